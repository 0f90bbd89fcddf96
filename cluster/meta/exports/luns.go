package exports

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// MaxRemembered limits the list of LUNs that were unmapped while in use. The oldest entries are forgotten
// first.
const MaxRemembered = 4096

// remembered is a LUN that was unmapped while hosts may have been logged in. Such a LUN is dangerous to
// reuse: a host that reconnects resends its writes to the same target and LUN, even if another disk is mapped
// there by then.
type remembered struct {
	Export
	disk uuid.ID
}

// remember adds r as the newest entry.
func (n Edit) remember(r remembered) {
	n.remembered = slices.DeleteFunc(slices.Clone(n.remembered), func(x remembered) bool { return x == r })
	n.remembered = append(n.remembered[max(0, len(n.remembered)-MaxRemembered+1):], r)
}

// Mistaken reports whether hosts could mistake a disk at this export for another disk that was unmapped from
// the same export while in use.
func (s *Rules) Mistaken(disk uuid.ID, at Export) bool {
	return slices.ContainsFunc(s.remembered, func(r remembered) bool { return r.Export == at && r.disk != disk })
}

// HasLUNSetAside reports whether a disk has been unmapped from a LUN that hosts may have been using.
func (s *Rules) HasLUNSetAside(disk uuid.ID) bool {
	return slices.ContainsFunc(s.remembered, func(r remembered) bool { return r.disk == disk })
}

// chooseLUN picks or validates a LUN. Initiators may mistake a disk for the one that had its LUN before, so
// used LUNs are avoided as far as the command's LunRule requires.
func (n Edit) chooseLUN(t *Target, disk uuid.ID, c *metapb.MapLun) (uint16, error) {
	never := c.LunRule == metapb.LunRule_NEVER_AGAIN
	if c.LunRule == metapb.LunRule_RESET_IF_EMPTY && len(t.LUNs) == 0 {
		n.forgetLUNs(t)
	}
	if !c.Auto {
		if c.Number > MaxLUN {
			return 0, change.Refuse(change.ErrInvalid, fmt.Sprintf("LUN %d", c.Number), "", fmt.Sprintf("use 0 to %d", MaxLUN))
		}
		lun := uint16(c.Number)
		if never && n.hadOther(t, lun, disk) {
			return 0, change.Refuse(change.ErrInUse, fmt.Sprintf("LUN %d of %s", lun, targetThing(t.Name)),
				"it belonged to another disk, and hosts could mistake the new disk for the old disk",
				"omit --lun to get an unused LUN, or use another target")
		}
		return lun, nil
	}
	if !never {
		return n.freeLUN(t, disk)
	}
	for lun := uint16(0); lun <= MaxLUN; lun++ {
		if !n.hadOther(t, lun, disk) {
			return lun, nil
		}
	}
	return 0, change.Refuse(change.ErrInUse, targetThing(t.Name),
		"every free LUN belonged to another disk before, and hosts could mistake the new disk for an old disk",
		"use another target")
}

// freeLUN chooses a LUN for a disk from those that are not mapped to another disk. In order of preference, it
// returns:
//  1. the lowest LUN that no other disk has ever had;
//  2. the lowest LUN that was not unmapped while in use;
//  3. the LUN that was unmapped longest ago.
func (s *Rules) freeLUN(t *Target, disk uuid.ID) (uint16, error) {
	const had, taken = 1, 2 + MaxRemembered
	var against [MaxLUN + 1]int // lower is better
	for lun := range against {
		if s.hadOther(t, uint16(lun), disk) {
			against[lun] = had
		}
	}
	for i, r := range s.remembered {
		if r.Target == t.Name && r.disk != disk {
			against[r.LUN] = had + 1 + i
		}
	}
	for _, l := range t.LUNs {
		if l.Disk != disk {
			against[l.Number] = taken
		}
	}
	best := slices.Min(against[:])
	if best == taken {
		return 0, change.Refuse(change.ErrInUse, targetThing(t.Name), fmt.Sprintf("all its %d LUNs are in use", MaxLUN+1), "use another target")
	}
	return uint16(slices.Index(against[:], best)), nil
}

// hadOther reports whether a LUN was last mapped to a different disk.
func (s *Rules) hadOther(t *Target, lun uint16, disk uuid.ID) bool {
	had, ok := s.retired.Find(retiredKey{t.Name, lun})
	return ok && had != disk
}

// forgetLUNs forgets which disks had which LUNs of a target, except for LUNs that were unmapped while in use.
func (n Edit) forgetLUNs(t *Target) {
	for lun := uint16(0); lun <= MaxLUN; lun++ {
		n.retired.Remove(retiredKey{t.Name, lun})
	}
}

// RetiredLUNs reports whether any LUN of a target, or of a deleted target of that name, is recorded as used.
func (s *Rules) RetiredLUNs(target string) bool {
	for lun := uint16(0); lun <= MaxLUN; lun++ {
		if _, had := s.retired.Find(retiredKey{target, lun}); had {
			return true
		}
	}
	return false
}

type retiredKey struct {
	target string
	lun    uint16
}

type byTargetLUN struct{}

func (byTargetLUN) Compare(a, b retiredKey) int {
	return cmp.Or(strings.Compare(a.target, b.target), cmp.Compare(a.lun, b.lun))
}
