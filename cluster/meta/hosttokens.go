package meta

import (
	"fmt"

	"petal/cluster/meta/change"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
)

// A token is bound to a host by its name. It is removed with the host, so it never serves a later host of that name.

// createAccess adds a token. Only a token that can add its host may precede that host. Such a token must expire, because
// it would otherwise wait for any machine that gets the name one day.
func (n edit) createAccess(c *metapb.Access) error {
	thing := fmt.Sprintf("host %q", c.Host)
	switch {
	case c.Host == "" || n.HostNamed(c.Host) != nil:
	case c.Role != logins.CreatorRole || c.ExpiresMs == 0:
		return change.Refuse(change.ErrNotFound, thing, "",
			"see `petal host list`; to let the machine add itself, give the token the role creator and let it expire")
	case !exports.IsGroupName(c.Host):
		return change.Refuse(change.ErrInvalid, thing, "this is not a valid name for a host", change.AdviceName)
	}
	return n.logins().CreateAccess(c)
}

// removeTokensOfFormerHosts follows every command, so that no way of removing a host can forget its tokens.
func (n edit) removeTokensOfFormerHosts(before *State) {
	n.logins().RemoveHostTokens(func(host string) bool { return n.HostNamed(host) == nil && before.HostNamed(host) != nil })
}
