package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

var clusterRevokeCommand = spec{
	name: "revoke", usage: "revoke all tokens and keys, after a theft",
	description: `Use this command if a machine, its system drive or a backup of its directory was stolen.
Remove or replace that node first, because every member receives the new keys.

The cluster gets a new certificate authority and a new key for its secrets, and all
access tokens and join tokens stop working. All users and the OpenID provider are removed.
Hosts notice nothing. Kubernetes, clusters that replicate to this one, and other remote
clients stop until they get new tokens.

Run the command on a node. It lists what must be created again and which secrets must be
changed, and changes nothing until you confirm.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "yes", Usage: "do not ask for confirmation"}),
	run:   runClusterRevoke,
}

func runClusterRevoke(c *call) error {
	node := c.node()
	if !c.Bool("yes") {
		plan, err := node.Revoke(c.ctx(), api.Revoke{})
		if err := show(c, plan, err, showRevocation); err != nil {
			return err
		}
		if c.Bool("json") || !c.confirm("\nType yes to revoke all tokens and keys: ") {
			return config.WithHint(errors.New("petal cluster revoke: nothing was changed"), "to confirm in a script, use --yes")
		}
	}
	done, err := node.Revoke(c.ctx(), api.Revoke{Confirm: true})
	return show(c, done, err, showRevocation)
}

func showRevocation(w io.Writer, r api.Revocation) {
	tokens := phrase.Count(len(r.AccessTokens), "access token") + " and " + phrase.Count(r.JoinTokens, "join token")
	if r.Revoked {
		fmt.Fprintf(w, "Revoked %s, and replaced the certificate authority and the key that encrypts secrets.\n", tokens)
	} else {
		fmt.Fprintf(w, "This revokes %s, and replaces the certificate authority and the key that encrypts secrets.\n", tokens)
	}
	if len(r.Absent) > 0 {
		fmt.Fprintf(w, "\nWARNING: members that are not up get the new keys when they return: %s.\n"+
			"If one of them was stolen, remove or replace it, and then revoke again.\n", phrase.And(r.Absent))
	}
	if len(r.AccessTokens) > 0 {
		fmt.Fprintln(w, "\nRecreate the tokens that you recognize, and give them to their users, such as Kubernetes and other clusters:")
		for _, t := range r.AccessTokens {
			limit := ""
			if t.Host != "" {
				limit = " --host " + t.Host
			} else if t.Prefix != "" {
				limit = " --prefix " + t.Prefix
			}
			fmt.Fprintf(w, "  petal auth token create %s --role %s%s\n", t.Name, t.Role, limit)
		}
	}
	if len(r.Users) > 0 {
		fmt.Fprintln(w, "\nThe revocation removes all users. Add those that you recognize again, with new passwords:")
		for _, u := range r.Users {
			fmt.Fprintf(w, "  petal auth user add %s --role %s\n", u.Name, u.Role)
		}
	}
	if r.OIDCIssuer != "" {
		fmt.Fprintf(w, "\nThe revocation removes the OpenID provider %s.\nGet a new client secret there, and repeat `petal auth oidc set`.\n", r.OIDCIssuer)
	}
	fmt.Fprintln(w, "\nChange these secrets yourself, because a thief can read them:")
	list := func(format string, names []string) {
		if len(names) > 0 {
			fmt.Fprintf(w, "  "+format+"\n", strings.Join(names, ", "))
		}
	}
	list("the CHAP secrets of %s, both in petal (`petal target chap`) and on the hosts", r.CHAPTargets)
	list("the CHAP secrets that these unexported disks have kept from their last target: %s", r.CHAPDisks)
	if r.Discovery {
		fmt.Fprintln(w, "  the CHAP secret of discovery (`petal target chap --discovery`)")
	}
	list("the tokens for the replication of %s: replace them in the other cluster, and repeat `petal replicate set`", r.Replications)
	list("the credentials and signing keys of the backup stores %s: get new credentials, remove each store, and add it again", r.BackupStores)
	list("the secrets of the cluster's notifications (%s), after you have checked `petal cluster notify show`", r.Notify)
	fmt.Fprintln(w, "  the webhook URL, the mail password and the key of admin.certificate, if petal.toml has them")
	fmt.Fprintln(w, "\nThen check `petal node list`, `petal auth token list` and `petal replicate list` for entries that you do not recognize,\n"+
		"and make a new backup of each node's directory.")
}
