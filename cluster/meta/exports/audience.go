package exports

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
)

// Version identifies the access list, the LUNs and the masks of a target. It changes whenever one of them changes.
func (t *Target) Version() string {
	h := sha256.New()
	fmt.Fprintf(h, "%q", t.ACL)
	for _, l := range t.LUNs {
		fmt.Fprintf(h, " %d %x %q", l.Number, l.Disk, l.Mask)
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:12])
}

// CheckVersion returns ErrStale unless version is empty or the target's Version.
func (t *Target) CheckVersion(version string) error {
	if version == "" || version == t.Version() {
		return nil
	}
	return change.Refuse(change.ErrStale, targetThing(t.Name), "another request has changed its access list, its masks or its LUNs", "try again")
}

// AccountsOf returns the CHAP accounts with which an initiator may log in: its own, or else those of its groups, or else
// the target's. The result is empty if there are none.
func (s *Rules) AccountsOf(t *Target, initiator string) (out []CHAPUser) {
	if own := t.Account(initiator); own.Enabled() {
		return []CHAPUser{own}
	}
	for _, u := range t.Users {
		if g := s.groups.Get(u.Who); g != nil && g.covers(initiator) {
			out = append(out, u)
		}
	}
	if len(out) == 0 && t.CHAP.Enabled() {
		return []CHAPUser{{CHAP: t.CHAP}}
	}
	return out
}

// NewHosts returns the hosts that get a LUN when a target changes from old to t, and that have no account there.
func (s *Rules) NewHosts(t *Target, old *Target) (out []string) {
	for _, name := range t.Named() {
		gets := func(l LUN) bool {
			return t.gives(l, name) && !slices.ContainsFunc(old.LUNs, func(was LUN) bool { return was.Disk == l.Disk && old.gives(was, name) })
		}
		if s.HostNamed(name) != nil && !t.Account(name).Enabled() && slices.ContainsFunc(t.LUNs, gets) {
			out = append(out, name)
		}
	}
	return out
}

// Named returns the initiators and groups in the access list and the masks, sorted.
func (t *Target) Named() []string {
	names := slices.Clone(t.ACL)
	for _, l := range t.LUNs {
		names = append(names, l.Mask...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Reaches reports whether the access list and the masks admit an initiator, or a member of a group, to one of the LUNs.
func (s *Rules) Reaches(t *Target, who string, luns []LUN) bool {
	g := &InitiatorGroup{Initiators: s.Initiators(who)}
	return slices.ContainsFunc(luns, func(l LUN) bool { return s.reaches(g, t, l) })
}
