package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"petal/appliance/config"
)

const maxSecretFile = 4096

// readSecret reads the secret of a user from the file that a flag names. If the file is "-", it reads one line of
// standard input, and prompts for it at a terminal. The parameter fresh means that the secret is new. In that
// case the prompt is repeated for confirmation.
func (c *call) readSecret(flag, user string, fresh bool) (string, error) {
	path := c.String(flag)
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return "", c.misuse(fmt.Sprintf("--%s: %v", flag, err), "write the secret into a file that only you can read")
		}
		defer f.Close()
		return c.secretOf(flag, path, f)
	}
	if tty := c.terminal(); tty != nil {
		return c.promptSecret(tty, user, fresh)
	}
	return c.secretOf(flag, "standard input", oneLine{c.in})
}

// makePrivate lets only its owner use the file to which an output is redirected. It must be called before a secret is created,
// so that a failure loses none. Terminals and pipes stay as they are.
func makePrivate(output any) error {
	f, ok := output.(*os.File)
	if !ok {
		return nil
	}
	const others = 0o077
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Mode()&others == 0 {
		return nil
	}
	err = f.Chmod(info.Mode() &^ others)
	if now, failed := f.Stat(); err != nil || failed != nil || now.Mode()&others != 0 { // some file systems ignore the change
		return config.WithHint(errors.New("the output would contain a secret, but goes to a file that cannot be closed to other users"),
			"redirect it to a new file in your home directory")
	}
	return nil
}

func (c *call) terminal() *os.File {
	if isTerminal(c.in) {
		return c.in.(*os.File)
	}
	return nil
}

// secretOf reads a secret from a file in any of the encodings that editors commonly use. It removes
// surrounding white space, and refuses text that cannot be a valid secret.
func (c *call) secretOf(flag, name string, r io.Reader) (string, error) {
	refuse := func(problem, hint string) (string, error) {
		return "", c.misuse(fmt.Sprintf("--%s: %s %s", flag, name, problem), hint)
	}
	data, err := io.ReadAll(io.LimitReader(r, maxSecretFile))
	if err != nil {
		return "", err
	}
	if _, piped := r.(oneLine); piped && (bytes.HasPrefix(data, []byte("\xff\xfe")) || bytes.HasPrefix(data, []byte("\xfe\xff"))) {
		return refuse("is UTF-16, which cannot be read line by line", "name the file itself, or save it as UTF-8")
	}
	text, err := config.Text(data)
	if err != nil {
		return refuse("cannot be read: "+err.Error(), "a secret is one line of text")
	}
	line := strings.Trim(text, "\r\n")
	secret := strings.TrimSpace(line)
	switch {
	case secret == "":
		return refuse("holds no secret", "put the secret on the first line")
	case strings.ContainsAny(secret, "\r\n"):
		return refuse("has several lines", "a secret is one line; remove the other lines")
	case !utf8.ValidString(secret):
		return refuse("has characters in an encoding such as Windows-1252", "save it as UTF-8")
	case len(data) == maxSecretFile:
		return refuse("is too long for a secret", "check that this is the right file")
	case secret != line:
		c.say("petal: %s: the white space around the secret is ignored", name)
	}
	return secret, nil
}

// promptSecret reads a secret from a terminal, with echo turned off.
func (c *call) promptSecret(tty *os.File, user string, fresh bool) (string, error) {
	fd := int(tty.Fd())
	shown, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return "", err
	}
	hidden := *shown
	hidden.Lflag &^= unix.ECHO
	if err := unix.IoctlSetTermios(fd, unix.TCSETS, &hidden); err != nil {
		return "", err
	}
	defer unix.IoctlSetTermios(fd, unix.TCSETS, shown)
	ctx, cancel := c.untilSignal() // so that an interrupt restores the terminal
	defer cancel()
	secret, err := c.answer(ctx, tty, "secret of "+user+": ")
	if err != nil || !fresh {
		return secret, err
	}
	again, err := c.answer(ctx, tty, "once more: ")
	if err == nil && again != secret {
		return "", c.misuse("the two secrets differ", "nothing was changed; try again")
	}
	return secret, err
}

// answer returns the line that the user types after a prompt.
func (c *call) answer(ctx context.Context, tty *os.File, prompt string) (string, error) {
	fmt.Fprint(c.err, prompt)
	defer fmt.Fprintln(c.err)
	type line struct {
		text []byte
		err  error
	}
	typed := make(chan line, 1)
	go func() {
		text, err := io.ReadAll(io.LimitReader(oneLine{tty}, maxSecretFile))
		typed <- line{text, err}
	}()
	select {
	case l := <-typed:
		return strings.TrimRight(string(l.text), "\r\n"), l.err
	case <-ctx.Done():
		return "", config.WithHint(errors.New("interrupted"), "nothing was changed")
	}
}

// oneLine reads up to a newline. It reads one byte at a time, so that the next reader starts at the next line.
type oneLine struct{ r io.Reader }

func (l oneLine) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	n, err := l.r.Read(p[:1])
	if n == 1 && p[0] == '\n' {
		return 0, io.EOF
	}
	return n, err
}
