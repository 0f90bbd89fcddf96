package exports

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/placement"
)

// Target is an iSCSI target.
type Target struct {
	Name string
	LUNs []LUN    // by number
	ACL  []string // initiators and groups that may log in; empty means all
	CHAP CHAP     // shared by the initiators that have no account in Users

	Users        []CHAPUser         // sorted by Who
	Subnets      []netip.Prefix     // subnets from which initiators may log in; empty means all
	Nodes        []placement.NodeID // nodes that offer it; empty means all; a removed node stays in the list
	PortalGroups []uint16           // portal groups of these nodes that offer it; empty means all

	// WithDisk is set if the command that exported a disk also created this target and its access rules. Such a
	// target is deleted together with its last disk.
	WithDisk bool
}

// LUN maps a number of a target to a disk.
type LUN struct {
	Number uint16
	Disk   uuid.ID
	Mask   []string // initiators and groups that see it; empty means all that may log in
}

// CHAP is an account for one-way or, with MutualUser, mutual authentication. The secrets are encrypted with
// Cipher. The zero value requires no authentication.
type CHAP struct {
	User         string
	Secret       []byte
	MutualUser   string
	MutualSecret []byte
}

// Export is a LUN of a target, through which hosts reach a disk.
type Export struct {
	Target string
	LUN    uint16
}

// same reports whether two LUNs have the same number and disk.
func (l LUN) same(o LUN) bool { return l.Number == o.Number && l.Disk == o.Disk }

// Enabled reports whether the account exists, so that initiators must authenticate.
func (c CHAP) Enabled() bool { return c.User != "" }

// Targets returns all targets, sorted by name.
func (s *Rules) Targets() []*Target { return s.targets.Values() }

// Target returns the target of that name, or nil.
func (s *Rules) Target(name string) *Target { return s.targets.Get(name) }

// TargetsSince is like DisksSince, but reports changed targets.
func (s *Rules) TargetsSince(old *Rules, f func(then, now *Target)) {
	table.Changes(&old.targets, &s.targets, f)
}

// Exports returns where a disk is mapped, by target and LUN. The caller must not
// change the slice.
func (s *Rules) Exports(disk uuid.ID) []Export { return s.exports.Get(disk) }

// Discovery returns the CHAP account of discovery sessions.
func (s *Rules) Discovery() CHAP { return s.discovery }

func (n Edit) setTarget(t *Target) {
	var had []LUN
	if old := n.targets.Get(t.Name); old != nil {
		had = old.LUNs
	}
	n.targets.Set(t.Name, t)
	n.updateExports(t.Name, had, t.LUNs)
}

func (n Edit) dropTarget(t *Target) {
	n.targets.Remove(t.Name)
	n.updateExports(t.Name, t.LUNs, nil)
}

// updateExports updates the index of exports after a change of a target's LUNs.
func (n Edit) updateExports(target string, then, now []LUN) {
	for _, l := range then {
		if slices.ContainsFunc(now, l.same) {
			continue
		}
		rest := slices.DeleteFunc(slices.Clone(n.exports.Get(l.Disk)), func(x Export) bool { return x == Export{target, l.Number} })
		if len(rest) > 0 {
			n.exports.Set(l.Disk, rest)
		} else {
			n.exports.Remove(l.Disk)
		}
	}
	for _, l := range now {
		if !slices.ContainsFunc(then, l.same) {
			x, list := Export{target, l.Number}, n.exports.Get(l.Disk)
			at, _ := slices.BinarySearchFunc(list, x, compareExports)
			n.exports.Set(l.Disk, slices.Insert(slices.Clone(list), at, x))
		}
	}
}

func compareExports(a, b Export) int {
	return cmp.Or(strings.Compare(a.Target, b.Target), cmp.Compare(a.LUN, b.LUN))
}
