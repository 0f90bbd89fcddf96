package cli

import (
	"cmp"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var accessCommand = group("token", "manage the access tokens for administration over the network",
	accessCreateCommand, accessListCommand, accessSetCommand, accessRemoveCommand)

var accessCreateCommand = spec{
	name: "create", usage: "create an access token for a person or a program", args: "NAME", must: "--role ROLE | --host HOST", secret: true,
	description: `Prints a new token. The token is a secret and is shown only once. Store it in the file
~/.config/petal/token, with mode 600, or in PETAL_ACCESS_TOKEN. Commands such as
"petal --node ADDRESS status" then work with every node that has "listen" under [admin]
in its petal.toml. The token also lets petal verify that the node belongs to this
cluster.

A viewer can see everything except secrets. A creator can also create, grow, snapshot and
restore disks, but can delete, export or unprotect nothing. An operator can also manage
disks, targets, sessions and maintenance. An admin can do everything. The role replica is
for another cluster that replicates to this one: it can add snapshots to its own replicas,
and can delete nothing.

A token with --host is for "petal attach" and "petal host script" on that host. It reaches
only the host's disks and secret, and is removed with the host. With --role creator, it can
also create, grow and snapshot disks of the host. If it also expires, the host need not
exist yet: "petal disk create --host localhost" then adds the machine under that name.

A token with --prefix can use only the disks, targets, schedules and groups whose names
begin with the prefix. Whatever its role, it cannot manage nodes or tokens, read events
or metrics, or log in to the dashboard.

A token that expires cannot create one that outlives it. Tokens stay valid when nodes are
removed or replaced. "petal cluster revoke" revokes all of them.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "role", Usage: "`ROLE`: viewer, creator, operator, admin or replica", DefaultText: "viewer with --host"},
		&cli.StringFlag{Name: "host", Usage: "limit the token to the disks and the secret of `HOST`"},
		&cli.StringFlag{Name: "prefix", Usage: "limit the token to names that begin with `TEXT`, such as pve."},
		quotaFlag, keepForFlag, followRulesFlag,
		&cli.StringFlag{Name: "expires", Usage: "the token expires after `TIME`, such as 90d or 12h", DefaultText: "never"},
	),
	run: runAccessCreate,
}

var roles = []string{string(api.Viewer), string(api.Creator), string(api.Operator), string(api.Admin), string(api.Replica)}

var (
	quotaFlag = &cli.StringFlag{Name: "quota",
		Usage: "limit the total size of the disks with the prefix and the snapshots that the token locks, or of the token's replicas, to `SIZE`, or none"}
	keepForFlag = &cli.StringFlag{Name: "keep-for",
		Usage: "role replica: keep each snapshot for `TIME` after the sender no longer wants it; a new token has 7d"}
	followRulesFlag = &cli.StringFlag{Name: "follow-rules",
		Usage: "role replica: let the sender change the access rules of existing replicas (`yes|no`); a new token has no"}
)

// accessChange parses the flags for the limits of a token that can change.
func accessChange(c *call) (change api.AccessChange, err error) {
	if c.IsSet("quota") {
		change.Quota = new(uint64)
		if c.String("quota") != "none" {
			if *change.Quota, err = c.diskSize("--quota", c.String("quota")); err != nil {
				return change, err
			} else if *change.Quota == 0 {
				return change, c.misuse("--quota cannot be 0", "write a size such as 20TiB, or none")
			}
		}
	}
	if c.IsSet("keep-for") {
		change.KeepFor = new(uint64)
		if *change.KeepFor, err = c.seconds("keep-for", time.Second, "7d or 12h"); err != nil {
			return change, err
		}
	}
	change.FollowRules, err = choice(c, "follow-rules", "no", "yes")
	return change, err
}

func runAccessCreate(c *call) error {
	req := api.NewAccess{Name: c.arg(0), Role: api.Role(c.String("role"))}
	switch req.Host = c.String("host"); {
	case c.IsSet("host") && req.Host == "": // an unset variable in a script must not create a wide token
		return c.misuse("--host is empty", "name a host, or omit the option")
	case req.Host == thisMachine:
		return c.misuse("--host needs the name of the host", "see `petal host list`")
	case req.Role == "" && req.Host != "":
		req.Role = api.Viewer
	case req.Role == "":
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
	if req.Prefix = c.String("prefix"); c.IsSet("prefix") && req.Prefix == "" { // an unset variable in a script must not create a wide token
		return c.misuse("--prefix is empty", "give the text with which the names begin, or omit the option")
	}
	limits, err := accessChange(c)
	if err != nil {
		return err
	}
	req.Quota, req.KeepFor = *cmp.Or(limits.Quota, new(uint64)), *cmp.Or(limits.KeepFor, new(uint64))
	req.FollowRules = *cmp.Or(limits.FollowRules, new(false))
	a, err := c.node().CreateAccess(c.ctx(), req)
	if err == nil && req.Role == api.Replica {
		c.say("keep this token secret; it is not shown again. Store it in a file in the sending cluster, for: petal replicate set --remote-token-file FILE")
	} else if err == nil && req.Host != "" {
		c.say("keep this token secret; it is not shown again. On host %s, put it into PETAL_ACCESS_TOKEN, or into ~/.config/petal/token (mode 600)", a.Host)
	} else if err == nil {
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
		rows[i] = []string{a.Name, string(a.Role), a.State, a.Created.Local().Format(time.DateTime), expires, limitsOfToken(a), orDash(api.OneLine(a.Maker))}
	}
	columns(w, []string{"name", "role", "state", "made", "expires", "limits", "maker"}, rows)
}

func limitsOfToken(a api.Access) string {
	var parts []string
	if a.Host != "" {
		parts = append(parts, "host "+a.Host)
	}
	if a.Prefix != "" {
		parts = append(parts, "prefix "+a.Prefix)
	}
	if a.Quota != 0 {
		parts = append(parts, "quota "+size(a.Quota)+" ("+size(a.Used)+" used)")
	}
	if a.KeepFor != 0 {
		parts = append(parts, "keep for "+formatSeconds(a.KeepFor))
	}
	if a.FollowRules {
		parts = append(parts, "follow rules")
	}
	return orDash(strings.Join(parts, ", "))
}

var accessSetCommand = spec{
	name: "set", usage: "change the limits of an access token", args: "NAME",
	description: `The role, the host and the prefix of a token cannot change. A new value of --keep-for
applies to the snapshots that the sender releases afterwards.`,
	flags: nodeFlags(quotaFlag, keepForFlag, followRulesFlag),
	run: func(c *call) error {
		change, err := accessChange(c)
		if err != nil {
			return err
		}
		if change == (api.AccessChange{}) {
			return c.misuse("nothing to set", "give --quota, --keep-for or --follow-rules")
		}
		a, err := c.node().ChangeAccess(c.ctx(), c.arg(0), change)
		return show(c, a, err, func(w io.Writer, a api.Access) { showAccessTokens(w, []api.Access{a}) })
	},
}

var accessRemoveCommand = spec{
	name: "remove", usage: "revoke an access token, and end the transfers that use it", args: "NAME", flags: nodeFlags(madeTokensFlag),
	run: withRemoval(func(c *call, r api.Removal) error {
		return c.done("removed", c.arg(0), c.node().RemoveAccessWith(c.ctx(), c.arg(0), r))
	}),
}

var madeTokensFlag = &cli.StringFlag{Name: "made-tokens",
	Usage: "`remove|keep` the access tokens that it has made, and those that they have made; needed if one of them is valid"}

// withRemoval returns the function of a command that has madeTokensFlag.
func withRemoval(run func(*call, api.Removal) error) func(*call) error {
	return func(c *call) error {
		if err := c.oneOf(madeTokensFlag.Name, []string{api.RemoveMade, api.KeepMade}); err != nil {
			return err
		}
		return run(c, api.Removal{MadeTokens: c.String(madeTokensFlag.Name)})
	}
}
