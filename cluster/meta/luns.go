package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
)

// MaxRemembered is how many LUNs the state remembers that were taken away in use: the
// latest ones.
const MaxRemembered = 4096

// remembered is a LUN that was taken away while hosts were logged in, or may have been.
// A host that was disconnected sends its writes again when it is back, to the same
// number of the same target, whatever disk is there.
type remembered struct {
	Export
	disk ID
}

// remember adds a LUN that is taken away, as the latest.
func (n *State) remember(r remembered) {
	n.remembered = slices.DeleteFunc(slices.Clone(n.remembered), func(x remembered) bool { return x == r })
	n.remembered = append(n.remembered[max(0, len(n.remembered)-MaxRemembered+1):], r)
}

// Mistaken reports whether hosts may take a disk, where it is exported, for another that
// was taken away there while they used it.
func (s *State) Mistaken(disk ID, at Export) bool {
	return slices.ContainsFunc(s.remembered, func(r remembered) bool { return r.Export == at && r.disk != disk })
}

// chooseLUN picks or checks the number. Initiators may take a disk for the one that
// had its number before, so such numbers are avoided, as far as the rule says.
func (n *State) chooseLUN(t *Target, disk ID, c *metapb.MapLun) (uint16, error) {
	never := c.LunRule == metapb.LunRule_NEVER_AGAIN
	if c.LunRule == metapb.LunRule_RESET_IF_EMPTY && len(t.LUNs) == 0 {
		n.forgetLUNs(t)
	}
	if !c.Auto {
		if c.Number > MaxLUN {
			return 0, refuse(ErrInvalid, fmt.Sprintf("LUN %d", c.Number), "", fmt.Sprintf("use 0 to %d", MaxLUN))
		}
		lun := uint16(c.Number)
		if never && n.hadOther(t, lun, disk) {
			return 0, refuse(ErrInUse, fmt.Sprintf("LUN %d of %s", lun, targetThing(t.Name)), "another disk had it, and initiators remember that",
				"leave --lun out to take the next one never used, or use another target")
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
	return 0, refuse(ErrInUse, targetThing(t.Name), "all LUNs have been used", "use another target")
}

// freeLUN is the lowest number that no other disk has or had; if there is none, the
// lowest that none was taken away from in use; if there is none either, the one where
// that was longest ago.
func (n *State) freeLUN(t *Target, disk ID) (uint16, error) {
	const had, taken = 1, 2 + MaxRemembered
	var against [MaxLUN + 1]int // the less, the better
	for lun := range against {
		if n.hadOther(t, uint16(lun), disk) {
			against[lun] = had
		}
	}
	for i, r := range n.remembered {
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
		return 0, refuse(ErrInUse, targetThing(t.Name), fmt.Sprintf("all its %d LUNs are in use", MaxLUN+1), "use another target")
	}
	return uint16(slices.Index(against[:], best)), nil
}

// hadOther reports whether the last disk that had a number was another one.
func (n *State) hadOther(t *Target, lun uint16, disk ID) bool {
	had, ok := n.retired.find(retiredKey{t.Name, lun})
	return ok && had != disk
}

// forgetLUNs forgets which disks had which numbers of a target, except those that were
// taken away in use.
func (n *State) forgetLUNs(t *Target) {
	for lun := uint16(0); lun <= MaxLUN; lun++ {
		n.retired.remove(retiredKey{t.Name, lun})
	}
}

// RetiredLUNs reports whether disks have had numbers of a target, or of an earlier
// one of that name.
func (s *State) RetiredLUNs(target string) bool {
	for lun := uint16(0); lun <= MaxLUN; lun++ {
		if _, had := s.retired.find(retiredKey{target, lun}); had {
			return true
		}
	}
	return false
}
