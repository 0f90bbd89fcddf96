package config

import (
	"cmp"
	"fmt"
	"net"
	"strings"
)

// CheckWebhook checks the URL of a webhook that does not come from petal.toml. The error contains no part of it.
func CheckWebhook(url string) error {
	if webhook.set(&Config{}, url) != nil {
		return bad("copy the whole address, such as https://chat.example.com/hooks/SECRET", "the webhook is not an HTTP or HTTPS URL")
	}
	return nil
}

// MailPort returns the usual port for a value of notify.mail_tls.
func MailPort(mode string) string {
	return cmp.Or(map[string]string{MailTLS: "465", MailPlain: "25"}[mode], "587")
}

// CheckMail checks mail settings that do not come from petal.toml.
func CheckMail(n Notify) error {
	switch {
	case len(n.MailTo) == 0 || n.MailFrom == "" || n.MailServer == "":
		return bad("give all three", "mail needs recipients, a sender and a server")
	case len(n.MailTo) > MaxRecipients:
		return bad("use a mailing list", "there are more than %d recipients", MaxRecipients)
	case checkMailServer(n.MailServer) != nil:
		host, _, _ := net.SplitHostPort(n.MailServer)
		return bad("write HOST or HOST:PORT, such as mail.example.com:587", "%q is not a host with a valid port", cmp.Or(host, n.MailServer))
	case n.MailUser == "" && n.MailSecret != "":
		return bad("give the user too", "a password needs a user")
	case n.MailUser != "" && n.MailTLS == MailPlain:
		return bad("choose starttls or tls, or set no user", "the password would cross the network in the clear")
	case n.MailUser != "" && checkMailUser(n.MailUser) != nil, strings.ContainsRune(string(n.MailSecret), 0):
		return bad("check for invisible characters", "the user or the password has characters that cannot be sent")
	}
	for _, address := range append([]string{n.MailFrom}, n.MailTo...) {
		if err := checkMailbox(address); err != nil {
			return fmt.Errorf("%q: %w", address, err)
		}
	}
	return checkMailTLS(n.MailTLS)
}
