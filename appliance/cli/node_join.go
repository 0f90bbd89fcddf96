package cli

import (
	"io"
	"strings"
	"time"
	"unicode"

	"github.com/urfave/cli/v2"

	"petal/appliance/config"
	"petal/appliance/offline"
)

// joinLimit is how long a join may take. It needs a few round trips and an agreement.
const joinLimit = 30 * time.Second

// startIt says how to start the node that a command was about. It names the service first, which
// starts the node again after each boot. A node without a petal.toml is the same one only with the
// same options.
func startIt(c *call) string {
	dir := c.String("dir")
	if dir == "" {
		return "start it with `systemctl start petal`, or `petal serve` where there is no service"
	}
	words := []string{"petal serve --dir", quoted(dir)}
	for _, name := range []string{"name", "listen"} {
		if c.IsSet(name) {
			words = append(words, "--"+name, quoted(c.String(name)))
		}
	}
	for _, portal := range c.list("portal") {
		words = append(words, "--portal", quoted(portal))
	}
	return "start it with `" + strings.Join(words, " ") + "`"
}

// quoted is a word as it has to be typed.
func quoted(word string) string {
	if strings.ContainsFunc(word, func(r rune) bool {
		return !strings.ContainsRune("/._:,@%+=-", r) && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	}) {
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return word
}

func (s streams) nodeJoin() *cli.Command {
	return s.command(spec{
		name: "join", usage: "make this node a member of a cluster", must: "--token TOKEN",
		description: `Sends the token to the node that made it, and writes the answer into this node's
directory: a number, a certificate and the addresses of the other nodes. The node must
not be running, and must hold no disks: it is new, or was only started. If root runs the
command, it acts as the user who owns that directory. Start the node after this.`,
		flags: setupFlags(tokenFlag),
		run:   func(c *call) error { return runJoin(c, false) },
	})
}

var tokenFlag = &cli.StringFlag{Name: "token", Usage: "`TOKEN` of petal cluster token; - reads it from standard input", EnvVars: []string{"PETAL_TOKEN"}}

func runJoin(c *call, witness bool) error {
	conf, err := nodeConfig(c)
	if err != nil {
		return err
	}
	if witness {
		conf.MakeWitness()
	}
	token, err := c.token()
	if err != nil {
		return err
	}
	ctx, cancel := c.within(joinLimit)
	defer cancel()
	if err := offline.JoinCluster(ctx, conf, token, c.err); err != nil {
		return err
	}
	c.say("joined; %s", startIt(c))
	return c.result(map[string]string{"joined": conf.Node.Name}, func(w io.Writer) {})
}

// token returns the value of --token.
func (c *call) token() (string, error) {
	token := c.String("token")
	if token == "-" {
		text, err := io.ReadAll(io.LimitReader(c.in, 1<<16))
		if err != nil {
			return "", err
		}
		if token, err = config.Token(text); err != nil {
			return "", usageError{c.Command.HelpName + ": --token: " + err.Error(), "`petal cluster token` on a node of the cluster prints a token"}
		}
	}
	if token = strings.TrimSpace(token); token == "" {
		return "", usageError{c.Command.HelpName + ": --token is missing", "`petal cluster token` on a node of the cluster makes one"}
	}
	return token, nil
}
