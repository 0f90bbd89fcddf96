package notify

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"net/textproto"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"petal/appliance/api"
	"petal/appliance/config"
)

// odd contains markup and control characters that must remain plain text.
const odd = "<script>alert(\"x\")</script> <!channel> \\ ' =1+1 \x1b[2J ü\r\nBcc: other@example.com\r\n.\r\nQUIT"

func messageOf(text string) *Message {
	st := api.Status{Node: "n1", ClusterID: "c1", Conditions: []api.Condition{{Message: text}}}
	return newMessage(st, []api.Event{{Number: 7, Kind: "brick", Text: text, Attention: true}}, 0)
}

func TestMessage(t *testing.T) {
	at, sick := time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC), api.Health{State: "degraded", Conditions: []api.Condition{
		{Code: "node-down", Severity: "warning", Message: "n3 is down", Fixes: []api.Fix{{Description: "start n3", Command: "systemctl start petal"}}}}}
	m := newMessage(api.Status{Node: "n1", ClusterID: "c1", Cluster: api.Cluster{Name: "lab"},
		Unhealthy: []api.Unwell{{Disk: "a", Health: sick}, {Disk: "b", Health: sick}}}, []api.Event{
		{Number: 7, Time: at, Text: "n2 is off", Attention: true, Subject: "down 2"},
		{Number: 8, Time: at, Text: "n3 is off", Condition: "node-down", Attention: true, Subject: "down 3"},
		{Number: 9, Time: at, Text: "n2 is back", Resolved: true, Subject: "down 2"}}, 0)
	const want = `c1.7-9
petal lab: ATTENTION: n3 is off (and 2 more)
2027-01-02 03:04:05 UTC  ATTENTION: n2 is off (event 7)
2027-01-02 03:04:05 UTC  ATTENTION: [node-down] n3 is off (event 8)
2027-01-02 03:04:05 UTC  resolved: n2 is back (event 9)

At present:
- warning: [node-down] n3 is down
  fix: start n3: ` + "`systemctl start petal`" + `

Sent by node n1 of cluster c1.
`
	if got := m.ID + "\n" + m.Title + "\n" + m.text(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestWebhook(t *testing.T) {
	bodies, hanging := make(chan []byte, 1), make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch r.URL.Path {
		case "/hush":
			bodies <- body
		case "/hush/moved":
			http.Redirect(w, r, "/hush", http.StatusFound)
		case "/hush/hangs":
			close(hanging)
			<-r.Context().Done()
		default:
			http.Error(w, r.URL.Path, http.StatusNotFound)
		}
	}))
	defer server.Close()
	untrusted := httptest.NewUnstartedServer(nil)
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	for url, want := range map[string]string{
		server.URL + "/hush":            "<nil>",
		server.URL + "/hush/moved":      "the server answered 302 Found",
		server.URL + "/hush/none":       "the server answered 404 Not Found",
		untrusted.URL + "/hush":         "the certificate of the server",
		"https" + server.URL[4:] + "/x": "does not use TLS",
	} {
		got := fmt.Sprint(post(t.Context(), config.Notify{Webhook: config.Secret(url)}, messageOf(odd)))
		if !strings.Contains(got, want) || strings.Contains(got, "hush") || strings.Contains(got, "127.0.0.1") {
			t.Errorf("%s: %s, want %q and nothing of the URL", url, got, want)
		}
	}
	var got struct {
		Message
		Text string
	}
	if err := json.Unmarshal(<-bodies, &got); err != nil || got.Events[0].Text != odd || got.Events[0].Number != 7 || got.ClusterID != "c1" {
		t.Errorf("%+v, %v", got, err)
	}
	if strings.ContainsAny(got.Text, "<>\x1b\r") || strings.Contains(got.Text, "\nBcc") || !strings.Contains(got.Text, "&lt;script&gt;") {
		t.Errorf("the text for a chat is %q", got.Text)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-hanging; cancel() }()
	err := post(ctx, config.Notify{Webhook: config.Secret(server.URL + "/hush/hangs")}, messageOf(""))
	if !strings.Contains(fmt.Sprint(err), "did not answer") {
		t.Error(err)
	}
}

// mailServer serves one SMTP dialogue.
type mailServer struct {
	tls, offers string // as in notify.mail_tls; the mechanisms of AUTH
	secure      *tls.Config
	login       string
	letter      []byte
}

func (s *mailServer) serve(conn net.Conn) {
	defer conn.Close()
	if s.tls == config.MailTLS {
		conn = tls.Server(conn, s.secure)
	}
	c := textproto.NewConn(conn)
	ask := func(text string) string {
		c.PrintfLine("%s", text)
		line, _ := c.ReadLine()
		return line
	}
	decode := func(text string) string {
		b, _ := base64.StdEncoding.DecodeString(text)
		return string(b)
	}
	for line := ask("220 hello"); line != ""; {
		answer := "250 ok"
		switch verb, rest, _ := strings.Cut(line, " "); {
		case verb == "EHLO" && s.tls == config.MailStartTLS:
			answer = "250-hello\r\n250-STARTTLS\r\n250 AUTH " + s.offers
		case verb == "EHLO":
			answer = "250-hello\r\n250 AUTH " + s.offers
		case verb == "STARTTLS":
			c.PrintfLine("220 go on")
			c = textproto.NewConn(tls.Server(conn, s.secure))
			line, _ = c.ReadLine()
			continue
		case verb == "AUTH":
			if s.login = decode(strings.TrimPrefix(rest, "PLAIN ")); rest == "LOGIN" {
				s.login = "\x00" + decode(ask("334 VXNlcm5hbWU6")) + "\x00" + decode(ask("334 UGFzc3dvcmQ6"))
			}
			if answer = "235 ok"; s.login != "\x00user\x00hush" {
				answer = "535 not " + s.login
			}
		case strings.Contains(rest, "gone@"):
			answer = "550 unknown"
		case strings.Contains(rest, "later@"):
			answer = "451 not now"
		case verb == "DATA":
			c.PrintfLine("354 go on")
			s.letter, _ = c.ReadDotBytes()
		}
		line = ask(answer)
	}
}

func TestMail(t *testing.T) {
	web := httptest.NewTLSServer(nil) // for its certificate
	web.Close()
	trusting, password := mailer{x509.NewCertPool()}, filepath.Join(t.TempDir(), "password")
	trusting.roots.AddCert(web.Certificate())
	if err := os.WriteFile(password, []byte("hush\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		server, offers, client, user, to string
		untrusted, arrives               bool
		want                             string
	}{
		{server: "starttls", offers: "LOGIN PLAIN", client: "starttls", user: "user", arrives: true, want: "<nil>"},
		{server: "tls", offers: "LOGIN", client: "tls", user: "user", arrives: true, want: "<nil>"},
		{server: "none", client: "none", arrives: true, want: "<nil>"},
		{server: "none", offers: "PLAIN", client: "starttls", user: "user", want: "does not offer STARTTLS"},
		{server: "none", offers: "PLAIN", client: "none", user: "user", want: "does not offer password authentication"},
		{server: "none", client: "tls", want: "does not use TLS"},
		{server: "starttls", offers: "PLAIN", client: "starttls", user: "user", untrusted: true, want: "the certificate"},
		{server: "tls", offers: "PLAIN", client: "tls", user: "other", want: "refused the login (535)"},
		{server: "none", client: "none", to: "gone@example.com", arrives: true, want: "delivered, but the server refused gone@example.com"},
		{server: "none", client: "none", to: "later@example.com", arrives: true, want: "delivered, but the server refused later@example.com"},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s, ended := &mailServer{tls: c.server, offers: c.offers, secure: &tls.Config{Certificates: web.TLS.Certificates}}, make(chan struct{})
		go func() {
			defer close(ended)
			if conn, err := l.Accept(); err == nil {
				s.serve(conn)
			}
		}()
		x := trusting
		if c.untrusted {
			x = mailer{x509.NewCertPool()}
		}
		got := fmt.Sprint(x.send(t.Context(), config.Notify{MailTo: strings.Fields("a@example.com " + c.to), MailFrom: "petal@example.com",
			MailServer: l.Addr().String(),
			MailTLS:    c.client, MailUser: c.user, MailPasswordFile: password}, messageOf(odd)))
		l.Close()
		<-ended
		if !strings.Contains(got, c.want) || strings.Contains(got, "hush") || c.arrives != (s.letter != nil) ||
			s.login != "" && (c.server == "none" || c.untrusted) {
			t.Errorf("%+v: %s; the server has the login %q and %d bytes", c, got, s.login, len(s.letter))
		} else if c.arrives {
			checkLetter(t, s.letter, messageOf(odd))
		}
	}
}

// checkLetter reads a mail as its recipient does.
func checkLetter(t *testing.T, letter []byte, m *Message) {
	t.Helper()
	read, err := mail.ReadMessage(bytes.NewReader(letter))
	if err != nil {
		t.Fatal(err)
	}
	subject, err := new(mime.WordDecoder).DecodeHeader(read.Header.Get("Subject"))
	if want := strings.ReplaceAll(m.Title, "=?", "= ?"); err != nil || strings.TrimSpace(subject) != strings.TrimSpace(want) || len(read.Header) != 9 {
		t.Errorf("the subject is %q (%v), want %q; headers %q", subject, err, want, read.Header)
	}
	body, err := io.ReadAll(quotedprintable.NewReader(read.Body))
	if text := strings.ReplaceAll(string(body), "\r\n", "\n"); err != nil || text != m.text() || strings.Count(text, "\n") != 6 || !utf8.Valid(body) {
		t.Errorf("the body is %q (%v)", body, err)
	}
	for line := range bytes.Lines(letter) {
		if len(line) > 998 {
			t.Errorf("a line of %d bytes", len(line))
		}
	}
}

// FuzzLetter checks that no text of an event adds a header or a line to a mail.
func FuzzLetter(f *testing.F) {
	for _, text := range []string{odd, "=?utf-8?q?a=0Ab?=", strings.Repeat("日", 500), "\xff\u2028\u202e"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		m := messageOf(text)
		checkLetter(t, compose(config.Notify{MailTo: []string{"a@example.com"}, MailFrom: "b@example.com"}, m), m)
	})
}
