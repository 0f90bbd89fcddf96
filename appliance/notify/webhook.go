package notify

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"

	"petal/appliance/config"
)

// web is the HTTP client for webhooks. It follows no redirect, because that would turn the POST into a GET
// without the message.
var web = &http.Client{
	Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// chat escapes the characters that Slack and similar services interpret as mentions and links.
var chat = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// post sends a message to the webhook. The error contains no part of the URL or of the response body.
func post(ctx context.Context, conf config.Notify, m *Message) error {
	body, err := json.Marshal(struct {
		*Message
		Text string `json:"text"`
	}{m, chat.Replace(m.Title + "\n" + m.text())})
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, string(conf.Webhook), bytes.NewReader(body))
	if err != nil {
		return errors.New("notify.webhook is not a URL")
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "petal")
	resp, err := web.Do(req)
	if err != nil {
		return errors.New(whyUnreached(ctx, err))
	}
	resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the server answered %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	return nil
}

// whyUnreached describes why a connection failed. It does not quote the error, which names the server.
func whyUnreached(ctx context.Context, err error) string {
	var (
		name   *net.DNSError
		trust  *tls.CertificateVerificationError
		record tls.RecordHeaderError
		errno  syscall.Errno
	)
	switch {
	case errors.As(err, &name):
		return "the name of the server could not be resolved"
	case ctx.Err() != nil, errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Sprintf("the server did not answer within %v", sendLimit)
	case errors.As(err, &trust):
		return "the certificate of the server has expired, is for another name, or is from an authority that this machine does not trust"
	case errors.As(err, &record), errors.Is(err, http.ErrSchemeMismatch):
		return "the server does not use TLS on this port"
	case errors.As(err, &errno):
		return "the server could not be reached: " + errno.Error()
	}
	return "the server closed the connection, or uses another protocol"
}
