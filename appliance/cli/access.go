package cli

import (
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var accessCommand = group("access", "manage the tokens for administration over the network", accessCreateCommand, accessListCommand, accessRemoveCommand)

var accessCreateCommand = spec{
	name: "create", usage: "create an access token for a person or a program", args: "NAME", must: "--role ROLE",
	description: `Prints a new token. The token is a secret and is shown only once. Store it in the file
~/.config/petal/token, with mode 600, or in PETAL_ACCESS_TOKEN. Commands such as
"petal --node ADDRESS status" then work with every node that has "listen" under [admin]
in its petal.toml. The token also lets petal verify that the node belongs to this
cluster.

A viewer can see everything except secrets. An operator can also manage disks, targets,
sessions and maintenance. An admin can do everything.

Tokens stay valid when nodes are removed or replaced. "petal cluster revoke" revokes
all of them.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "role", Usage: "`ROLE`: viewer, operator or admin"},
		&cli.StringFlag{Name: "expires", Usage: "the token expires after `TIME`, such as 90d or 12h", DefaultText: "never"},
	),
	run: runAccessCreate,
}

var roles = []string{string(api.Viewer), string(api.Operator), string(api.Admin)}

func runAccessCreate(c *call) error {
	req := api.NewAccess{Name: c.arg(0), Role: api.Role(c.String("role"))}
	if req.Role == "" {
		return c.misuse("--role is missing", "one of: "+strings.Join(roles, ", "))
	}
	if err := c.oneOf("role", roles); err != nil {
		return err
	}
	if c.String("expires") != "" {
		life, err := c.seconds("expires", time.Second, "90d or 12h")
		if err != nil {
			return err
		}
		req.Seconds = int64(life)
	}
	a, err := c.node().CreateAccess(c.ctx(), req)
	if err == nil {
		c.say("keep this token secret; it is not shown again. Store it in ~/.config/petal/token (mode 600), then try: petal --node ADDRESS status")
	}
	return c.line(a, err, "%s", a.Token)
}

var accessListCommand = spec{name: "list", usage: "list the access tokens, without their secrets", flags: nodeFlags(),
	run: listing((*api.Client).AccessTokens, showAccessTokens)}

func showAccessTokens(w io.Writer, all []api.Access) {
	rows := make([][]string, len(all))
	for i, a := range all {
		expires := "never"
		if a.Expires != nil {
			expires = a.Expires.Local().Format(time.DateTime)
		}
		rows[i] = []string{a.Name, string(a.Role), a.State, a.Created.Local().Format(time.DateTime), expires}
	}
	columns(w, []string{"name", "role", "state", "made", "expires"}, rows)
}

var accessRemoveCommand = spec{name: "remove", usage: "revoke an access token, and end the transfers that use it", args: "NAME", flags: nodeFlags(),
	run: onName("removed", (*api.Client).RemoveAccess)}
