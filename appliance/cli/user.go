package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var userCommand = group("user", "manage the people who log in to the dashboard",
	userAddCommand, userListCommand, userSetCommand, userPasswdCommand, userRemoveCommand, userLinkCommand)

var (
	userRoles        = []string{string(api.Viewer), string(api.Creator), string(api.Operator), string(api.Admin)}
	userRoleFlag     = &cli.StringFlag{Name: "role", Usage: "`ROLE`: viewer, creator, operator or admin"}
	userPasswordFlag = &cli.StringFlag{Name: "password-file", Value: "-", Usage: "read the password from `FILE`; - reads standard input, or asks at a terminal"}
)

func userRole(c *call) (api.Role, error) {
	if c.String("role") == "" {
		return "", c.misuse("--role is missing", "one of: viewer, creator, operator, admin")
	}
	return api.Role(c.String("role")), c.oneOf("role", userRoles)
}

var userAddCommand = spec{
	name: "add", usage: "add a user with a password", args: "NAME", must: "--role ROLE",
	description: `The user can then log in to the dashboard of every node. A password has 12 to 256
characters. The roles are those of access tokens; see "petal auth token create --help".
Programs and "petal --node" need a token instead.`,
	flags: nodeFlags(userRoleFlag, userPasswordFlag),
	run: func(c *call) (err error) {
		u := api.NewUser{Name: c.arg(0)}
		if u.Role, err = userRole(c); err != nil {
			return err
		}
		if u.Password, err = c.readSecret("password-file", u.Name, true); err != nil {
			return err
		}
		added, err := c.node().Users().Add(c.ctx(), u)
		return show(c, added, err, showUser)
	},
}

var userListCommand = spec{name: "list", usage: "list the users", flags: nodeFlags(), run: func(c *call) error {
	all, err := c.node().Users().List(c.ctx())
	return show(c, all, err, showUsers)
}}

func showUser(w io.Writer, u api.User) { showUsers(w, []api.User{u}) }

func showUsers(w io.Writer, all []api.User) {
	rows := make([][]string, len(all))
	for i, u := range all {
		rows[i] = []string{u.Name, string(u.Role), u.Created.Local().Format(time.DateTime), u.Changed.Local().Format(time.DateTime)}
	}
	columns(w, []string{"name", "role", "added", "password set"}, rows)
}

var userSetCommand = spec{
	name: "set", usage: "change the role of a user, also in open logins", args: "NAME", must: "--role ROLE", flags: nodeFlags(userRoleFlag),
	run: func(c *call) error {
		role, err := userRole(c)
		if err != nil {
			return err
		}
		u, err := c.node().Users().Change(c.ctx(), c.arg(0), api.UserChange{Role: role})
		return show(c, u, err, showUser)
	},
}

var userPasswdCommand = spec{
	name: "passwd", usage: "give a user a new password, and end the user's logins", args: "NAME",
	description: `The command does not ask for the old password. Users change their own passwords in the
dashboard.`,
	flags: nodeFlags(userPasswordFlag),
	run: func(c *call) error {
		password, err := c.readSecret("password-file", c.arg(0), true)
		if err != nil {
			return err
		}
		u, err := c.node().Users().Change(c.ctx(), c.arg(0), api.UserChange{Password: password})
		return show(c, u, err, showUser)
	},
}

var userRemoveCommand = spec{
	name: "remove", usage: "remove a user, and end the user's logins", args: "NAME", flags: nodeFlags(madeTokensFlag),
	run: withRemoval(func(c *call, r api.Removal) error {
		return c.done("removed", c.arg(0), c.node().Users().RemoveWith(c.ctx(), c.arg(0), r))
	}),
}

var userLinkCommand = spec{
	name: "link", usage: "print a link that logs in to the dashboard once, as an admin", secret: true,
	description: `Run this command as root on a node. The link works once, within 15 minutes, and its
login lasts an hour. Use it to create the first user, or when no admin can log in.`,
	flags: nodeFlags(),
	run: func(c *call) error {
		link, err := c.node().Users().Link(c.ctx())
		if err == nil {
			c.say("keep this link secret; it logs in once, until %s", link.Expires.Local().Format(time.TimeOnly))
		}
		return show(c, link, err, func(w io.Writer, link api.LoginLink) { fmt.Fprintln(w, link.URL) })
	},
}
