package layout

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/change"
)

// MaxNodeName limits the name of a node or a cluster, in bytes.
const MaxNodeName = 63

const (
	maxSite        = 63
	maxAddresses   = 16
	maxAddress     = 272  // a host name, a colon and a port, a comma and a portal group
	maxNodes       = 4095 // node numbers identify target port groups, and are never reused
	maxTokens      = 100
	maxTokenUses   = 1000
	maxCertificate = 16 << 10
)

// NamedNodeThing names a node for change.Error.Thing.
func NamedNodeThing(name string) string { return fmt.Sprintf("node %q", name) }

func checkNode(name, site string, addrs, portals []string) error {
	if !change.Printable(name, MaxNodeName) {
		return change.Refuse(change.ErrInvalid, fmt.Sprintf("node name %q", name), "", "use at most 63 printable characters without commas")
	}
	if !change.Printable(site, maxSite) {
		return change.Refuse(change.ErrInvalid, fmt.Sprintf("site %q", site), "", "use at most 63 printable characters without commas")
	}
	if len(addrs) > maxAddresses || len(portals) > maxAddresses {
		return change.Refuse(change.ErrInvalid, NamedNodeThing(name), fmt.Sprintf("it has too many addresses (%d) or portals (%d)", len(addrs), len(portals)),
			fmt.Sprintf("use at most %d of each", maxAddresses))
	}
	for _, a := range slices.Concat(addrs, portals) {
		if a == "" || !change.Printable(strings.ReplaceAll(a, ",", ""), maxAddress) {
			return change.Refuse(change.ErrInvalid, fmt.Sprintf("address %q", a), "", "use host:port")
		}
	}
	return nil
}
