package cli

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) targetCHAP() *cli.Command {
	return s.command(spec{
		name: "chap", usage: "show or set CHAP of a target, or of discovery", args: "[IQN]",
		description: `Without flags the command shows the users. It reads secrets from files or, with "-", from
standard input, one per line; at a terminal it asks for them. It never takes them from the
command line, where every user of the machine could see them.
Both directions are always set together: without --mutual-user, targets do not
authenticate themselves to initiators any more.

With --for, the account is that of one initiator or group. An initiator must use its own
account if it has one, else that of one of its groups, else the target's. If the target
has accounts and none is for the initiator, it is refused. Removing an account ends the
sessions that logged in with it, unless it was the last; nothing else here ends any.`,
		flags: nodeFlags(
			&cli.BoolFlag{Name: "discovery", Usage: "of discovery sessions, instead of a target"},
			&cli.StringFlag{Name: "user", Usage: "the initiator's `USER`"},
			&cli.StringFlag{Name: "secret-file", Usage: "`FILE` with the initiator's secret, 12 to 255 bytes; - for standard input"},
			&cli.StringFlag{Name: "mutual-user", Usage: "the target's `USER`, for mutual authentication"},
			&cli.StringFlag{Name: "mutual-secret-file", Usage: "`FILE` with the target's secret"},
			&cli.BoolFlag{Name: "off", Usage: "remove the account; if the target has no other, initiators log in without authentication"},
			&cli.StringFlag{Name: "for", Usage: "the account of `INITIATOR|GROUP`, instead of the target's own"},
			&cli.BoolFlag{Name: "clear", Usage: "remove all accounts, and let initiators in without authentication"},
		),
		run: runTargetCHAP,
	})
}

func runTargetCHAP(c *call) error {
	name, discovery := c.Args().First(), c.Bool("discovery")
	if (name == "") != discovery {
		return usageError{"petal target chap: either a target or --discovery", "usage: petal target chap IQN, or petal target chap --discovery"}
	}
	if discovery && (c.IsSet("for") || c.Bool("clear")) {
		return usageError{"petal target chap: discovery has only one account", "leave --for and --clear out; --off removes it"}
	}
	if c.Bool("clear") {
		return clearCHAP(c, name)
	}
	account, change, err := chapAccount(c)
	if err != nil {
		return err
	}
	node, ctx := c.node(), c.Context.Context
	if discovery {
		now, err := c.changeCHAP(change, account.User != "", func() (api.CHAP, error) { return node.DiscoveryCHAP(ctx) },
			func() error { return node.SetDiscoveryCHAP(ctx, account) })
		if err != nil {
			return err
		}
		return c.result(now, func(w io.Writer) { facts(w, "discovery chap", chapText(now)) })
	}
	who := c.String("for")
	if c.IsSet("for") && who == "" { // a variable of a script, perhaps: all would get the account
		return usageError{"petal target chap: --for names nobody", "give the name of an initiator or a group"}
	}
	var t api.Target
	_, err = c.changeCHAP(change, account.User != "", func() (api.CHAP, error) { t, err = node.Target(ctx, name); return accountFor(t, who), err },
		func() (err error) {
			if who == "" {
				_, err = node.SetCHAP(ctx, name, account)
			} else {
				_, err = node.SetCHAPUser(ctx, name, who, account)
			}
			return err
		})
	return c.targetResult(t, err)
}

// accountFor returns the account of an initiator or a group, or, without one, the target's own.
func accountFor(t api.Target, who string) api.CHAP {
	if who == "" {
		return t.CHAP
	}
	for _, u := range t.Users {
		if sameName(who)(u.For) {
			return u.CHAP
		}
	}
	return api.CHAP{}
}

func clearCHAP(c *call, target string) error {
	for _, flag := range []string{"for", "user", "secret-file", "mutual-user", "mutual-secret-file"} {
		if c.IsSet(flag) {
			return usageError{"petal target chap: --clear contradicts --" + flag, "--clear removes all accounts, and --off one"}
		}
	}
	return c.targetResult(c.node().ClearCHAP(c.Context.Context, target))
}

// changeCHAP changes an account if the flags require it, and returns the account that applies
// afterwards. An account is always set as a whole. If that ends the authentication of the target,
// while initiators still authenticate themselves, the user is told.
func (c *call) changeCHAP(change, on bool, get func() (api.CHAP, error), set func() error) (api.CHAP, error) {
	before, err := get()
	if err != nil || !change {
		return before, err
	}
	if err := set(); err != nil {
		return before, err
	}
	now, err := get()
	if err == nil && on && before.MutualUser != "" && now.MutualUser == "" {
		c.say("petal: mutual authentication is off now: user %s was removed; --mutual-user and --mutual-secret-file set it again", before.MutualUser)
	}
	return now, err
}

// chapAccount returns the account that the flags describe. change is false if there are no such
// flags.
func chapAccount(c *call) (a api.CHAPAccount, change bool, err error) {
	user, mutual := c.String("user"), c.String("mutual-user")
	if c.Bool("off") {
		if user != "" || mutual != "" {
			return a, false, usageError{"petal target chap: --off contradicts --user", "leave one of them out"}
		}
		return a, true, nil
	}
	for _, pair := range [][2]string{{"user", "secret-file"}, {"mutual-user", "mutual-secret-file"}} {
		if (c.String(pair[0]) == "") != (c.String(pair[1]) == "") {
			return a, false, usageError{fmt.Sprintf("petal target chap: --%s and --%s go together", pair[0], pair[1]), "give both"}
		}
	}
	if user == "" {
		if mutual != "" {
			return a, false, usageError{"petal target chap: mutual authentication needs the one-way one too", "give --user and --secret-file"}
		}
		return a, false, nil
	}
	a.User, a.MutualUser = user, mutual
	if a.Secret, err = c.readSecret("secret-file", user, true); err == nil && mutual != "" {
		a.MutualSecret, err = c.readSecret("mutual-secret-file", mutual, true)
	}
	return a, true, err
}
