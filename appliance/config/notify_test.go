package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestWebhookIsSecret checks that neither a configuration nor its errors show the webhook URL.
func TestWebhookIsSecret(t *testing.T) {
	const url = "https://chat.example.com/hooks/hush"
	c, err := Parse("x", fmt.Sprintf("[notify]\nwebhook = %q", url))
	if err != nil || string(c.Notify.Webhook) != url {
		t.Fatal(c, err)
	}
	text, _ := json.Marshal(c)
	if shown := fmt.Sprintf("%s %+v", text, c); strings.Contains(shown, "hush") {
		t.Errorf("it is shown: %s", shown)
	}
	other := *c
	other.Notify.Webhook += "2"
	if got := Changes(c, &other); !slices.Equal(got, []string{"notify.webhook"}) {
		t.Errorf("another URL changes %v", got)
	}
	for _, form := range []string{"[notify]\nwebhook = [%q]", "[notify]\nwebhook = %s", "[notify]\nwebhook = \"%s",
		"[notify]\nwebhook = \"x%s\"", "[notify]\nwebhook = \"%s%%zz\"",
		"[notify]\nweb_hook = %q", "notify = %q", "[notify]\nmail_to = [%q]", "[notify]\nmail_server = %q", "[notify]\nmail_password_file = \"hush%.0s\""} {
		var errs Errors
		if _, err := Parse("x", fmt.Sprintf(form, url)); !errors.As(err, &errs) {
			t.Errorf("%q: %v", form, err)
		} else if text, _ := json.Marshal(errs); strings.Contains(string(text), "hush") {
			t.Errorf("%q: %s", form, text)
		}
	}
}

func TestMailKeys(t *testing.T) {
	const whole = "mail_to = ['a@example.com']\nmail_from = 'b@example.com'\nmail_server = 'example.com:25'\n"
	for keys, want := range map[string]string{
		whole:                                  "<nil>",
		"mail_to = ['a@example.com']":          "notify.mail_to: it needs notify.mail_from",
		"mail_server = 'example.com:25'":       "it needs notify.mail_to",
		"mail_server = 'example.com'":          "this is not a host with a port",
		`mail_from = "a@example.com\nBcc: c"`:  "this is not a mail address",
		"mail_to = ['a@example.com', 'A <b>']": "item 2: this is not a mail address",
		"mail_tls = 'ssl'":                     "unknown TLS mode",
		whole + "mail_user = 'u'":              "it needs notify.mail_password_file",
		whole + "mail_user = 'u'\nmail_password_file = '/p'\nmail_tls = 'none'": "in the clear",
	} {
		if _, err := Parse("x", "[notify]\n"+keys); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: %v, want %q", keys, err, want)
		}
	}
}
