package cli

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"
)

// secretCall is a run of `petal target chap --secret-file FILE`.
func secretCall(t *testing.T, file string, in io.Reader, err io.Writer) *call {
	t.Helper()
	set := flag.NewFlagSet("chap", flag.ContinueOnError)
	set.String("secret-file", file, "")
	ctx := cli.NewContext(nil, set, nil)
	ctx.Command = &cli.Command{HelpName: "petal target chap"}
	return &call{ctx, in, io.Discard, err}
}

// TestSecretFiles checks that a secret file in any common encoding yields the intended secret or is refused.
func TestSecretFiles(t *testing.T) {
	const secret = "open sesame 1234"
	wide := func(s string, order int) string {
		var b strings.Builder
		for _, r := range "\ufeff" + s {
			pair := []byte{byte(r), byte(r >> 8)}
			b.Write([]byte{pair[order], pair[1-order]})
		}
		return b.String()
	}
	for name, c := range map[string]struct{ text, wantErr string }{
		"clean":                 {text: secret},
		"newline":               {text: secret + "\n"},
		"CRLF":                  {text: secret + "\r\n"},
		"blank":                 {text: secret + " \n"},
		"tab and empty lines":   {text: "\n\t" + secret + "\n\n\n"},
		"byte-order mark":       {text: "\ufeff" + secret + "\r\n"},
		"UTF-16 LE":             {text: wide(secret+"\r\n", 0)},
		"UTF-16 BE":             {text: wide(secret+"\r\n", 1)},
		"second line":           {text: secret + "\nof host1\n", wantErr: "has several lines"},
		"second line, CR":       {text: secret + "\rof host1", wantErr: "has several lines"},
		"empty":                 {text: "\r\n", wantErr: "holds no secret"},
		"UTF-16 without a mark": {text: wide(secret, 0)[2:], wantErr: "save it as UTF-8"},
	} {
		file := t.TempDir() + "/secret"
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := secretCall(t, file, nil, io.Discard).readSecret("secret-file", "alice", true)
		if c.wantErr == "" && (got != secret || err != nil) {
			t.Errorf("%s: %q, %v", name, got, err)
		} else if c.wantErr != "" && (err == nil || !strings.Contains(err.Error(), c.wantErr) || !strings.Contains(err.Error(), file)) {
			t.Errorf("%s: %q, %v, want %q", name, got, err, c.wantErr)
		}
	}
}

// TestSecretAtATerminal checks that a new secret must be typed twice and is not shown.
func TestSecretAtATerminal(t *testing.T) {
	for name, c := range map[string]struct{ again, wantErr string }{
		"twice the same": {"open sesame 1234", ""}, "a slip": {"open sesame 1235", "the two secrets differ"},
	} {
		t.Run(name, func(t *testing.T) {
			keys, tty := terminal(t)
			screen := &screen{keys: keys}
			type result struct {
				secret string
				err    error
			}
			done := make(chan result, 1)
			go func() {
				secret, err := secretCall(t, "-", tty, tty).readSecret("secret-file", "alice", true)
				done <- result{secret, err}
			}()
			screen.until(t, "secret of alice: ")
			fmt.Fprintln(keys, "open sesame 1234")
			screen.until(t, "once more: ")
			fmt.Fprintln(keys, c.again)
			r := <-done
			if c.wantErr == "" && (r.secret != c.again || r.err != nil) || c.wantErr != "" && !strings.Contains(fmt.Sprint(r.err), c.wantErr) {
				t.Errorf("%q, %v", r.secret, r.err)
			}
			if bytes.Contains(screen.text, []byte("sesame")) {
				t.Errorf("the terminal shows %q", screen.text)
			}
			if modes, err := unix.IoctlGetTermios(int(tty.Fd()), unix.TCGETS); err != nil || modes.Lflag&unix.ECHO == 0 {
				t.Errorf("the terminal was left without echo: %v", err)
			}
		})
	}
}

// terminal returns the two ends of a pseudo-terminal.
func terminal(t *testing.T) (keys, tty *os.File) {
	t.Helper()
	keys, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { keys.Close() })
	if err := unix.IoctlSetPointerInt(int(keys.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(keys.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if tty, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tty.Close() })
	return keys, tty
}

// screen collects what a terminal has shown.
type screen struct {
	keys *os.File
	text []byte
}

// until reads until the terminal shows text.
func (s *screen) until(t *testing.T, text string) {
	t.Helper()
	for part := make([]byte, 256); !bytes.HasSuffix(s.text, []byte(text)); {
		n, err := s.keys.Read(part)
		if err != nil {
			t.Fatalf("%v after %q", err, s.text)
		}
		s.text = append(s.text, part[:n]...)
	}
}
