package health

import (
	"slices"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/placement"
)

// checkKept reports the bricks that keep an older copy of lost data.
func (c *checker) checkKept() {
	wanted := c.s.Wanted()
	for _, at := range c.s.KeptBricks(wanted) {
		node := c.s.Node(at.Server)
		name, fixes := brickName(node, at.Number), []api.Fix{}
		for _, x := range c.Lost {
			d := c.s.Disk(x.Disk)
			if x.Snapshot == "" && len(fixes) < mostNamed && slices.Contains(c.s.KeptBricks(c.s.NeededBy(d)), at) {
				fixes = union(fixes, []api.Fix{useOlderData(c.s, d)})
			}
		}
		if !c.s.Serves(at) {
			fixes = []api.Fix{fix("bring "+name+" back into service before you overwrite or delete the damaged data", "")}
		}
		fixes = append(fixes, look("for a damaged snapshot, clone it and clear the loss of the clone", "petal disk set CLONE --clear-loss"),
			look("the brick erases the copy when nothing is lost any more; to give the copy up earlier", "petal cluster accept-loss --older-copies "+node.Name))
		c.add(copyKept, brickSubject(c.s, node, at.Number), name+" keeps an older copy of lost data of "+c.s.DisksOn(linksOn(c.s, wanted, at))+
			", and meanwhile receives no new copy of that data", fixes...)
	}
}

// unchecked returns a condition for each brick whose kept copies wait for a scrub.
func unchecked(s *meta.State) (out []api.Condition) {
	wanted := s.KeptBricks(s.Wanted())
	for _, at := range s.KeptBricks(slices.DeleteFunc(s.Kept(), func(k layout.KeptCopy) bool { return k.Checked || !s.KeptReadable(k) })) {
		if node := s.Node(at.Server); !slices.Contains(wanted, at) {
			out = append(out, copyKept.of(brickSubject(s, node, at.Number), brickName(node, at.Number)+" keeps its older copies until a scrub "+
				"has verified the current ones, and receives no new copies of that data until then",
				look("wait; a higher rate of the scrub shortens that", "petal cluster scrub set --rate RATE")))
		}
	}
	return out
}

// linksOn returns the links of those copies that are on a brick.
func linksOn(s *meta.State, copies []layout.KeptCopy, brick placement.Brick) (links []placement.LinkID) {
	for _, k := range copies {
		if at, _ := s.KeptAt(k); at == brick {
			links = append(links, k.Link)
		}
	}
	return links
}

// useOlderData returns the fix that lets hosts read what is left in place of a disk's lost blocks.
func useOlderData(s *meta.State, d *disks.Disk) api.Fix {
	command, needed := "petal disk set "+d.Name+" --clear-loss", s.NeededBy(d)
	who, uncovers := phrase.And(s.BrickNames(s.KeptBricks(needed))), s.Uncovers(d)
	inexact := len(s.Inexact(d)) > 0
	if uncovers || inexact {
		command += " --force"
	}
	switch {
	case len(needed) == 0:
		return lossyFix("or let hosts read zeros or older data there, without an error", command)
	case slices.ContainsFunc(needed, func(k layout.KeptCopy) bool { return !s.KeptReadable(k) }):
		return fix("or bring "+who+" back into service, to use the older copy there", "")
	case slices.ContainsFunc(needed, func(k layout.KeptCopy) bool { return k.Salvaging(d.ID) }):
		return fix("wait: the lost blocks of disk "+d.Name+" are being filled from the older copy on "+who, "")
	case d.Replica:
		return fix("or take the replica over, and then clear its loss to use the older copy on "+who, "")
	case d.ReadOnly:
		return look("or make the disk writable, and then fill its lost blocks from the older copy on "+who, command)
	case uncovers:
		return lossyFix("or fill lost blocks of disk "+d.Name+" from the older copy on "+who+
			", and let hosts read zeros or older data in the others, without an error", command)
	case inexact:
		return lossyFix("or fill the lost blocks of disk "+d.Name+" from the outdated copy on "+who+
			"; hosts may then read data that was overwritten or discarded", command)
	}
	return lossyFix("or fill the lost blocks of disk "+d.Name+" from the older copy on "+who+"; hosts then read that data, which may be out of date", command)
}

// awaitOrGiveUp returns the fixes that must come before a disk's loss can be cleared, if bricks that can repair it are away.
func awaitOrGiveUp(s *meta.State, d *disks.Disk) []api.Fix {
	away := s.AwayBricks(s.CanRepair(d))
	if len(away) == 0 {
		return nil
	}
	return []api.Fix{fix("or bring "+s.BrickNames(away)[0]+" back into service, to fill the lost blocks from its copy", ""),
		giveUpAway(s, away[0], "the loss can be cleared")}
}

// giveUpAway returns the fix that gives up the copy of lost data on a brick that is away.
func giveUpAway(s *meta.State, away placement.Brick, purpose string) api.Fix {
	return lossyFix("or, if "+s.BrickNames([]placement.Brick{away})[0]+" will never return, give up its copy of lost data, so that "+purpose,
		"petal cluster accept-loss --away-copies "+s.NameOf(away.Server))
}
