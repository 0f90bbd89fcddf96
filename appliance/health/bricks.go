package health

import (
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/placement"
)

// brickFixes returns the fixes for a brick that has failed or is missing.
func brickFixes(s *meta.State, brick api.Subject) []api.Fix {
	restart, node := reopenBrick(s, brick, "if the drive works again"), s.NodeByName(brick.Node)
	path := phrase.ShellWord(brick.Name)
	if node == nil || brick.Name == "" || !s.Supports(change.EqualBricks) {
		command := "petal node serve --accept-loss" // a node that runs petal 0.1 has only one brick, and does not report the brick's path
		if brick.Name != "" {
			command += "-of " + path
		}
		accept := lossyFix("if the drive is lost, stop "+brick.Node+", mount an empty drive in its place, and start the node once by hand", command)
		accept.Node = brick.Node
		return []api.Fix{restart, accept}
	}
	replace := fixOn(node.Name, "if the drive is lost, replace it", "petal drive replace "+path+" --drive DRIVE")
	replace.Needs = api.NeedsDrive
	b, known := node.BrickAt(brick.Name)
	remove := fixOn(node.Name, "the node needs no data from this brick, so it can be removed",
		fmt.Sprintf("petal drive remove %s %s", phrase.ShellWord(node.Name), path))
	switch {
	case b.Locked:
		return []api.Fix{unlock(node.Name)}
	case b.NoSpace:
		return []api.Fix{makeRoomToOpen(node.Name, b.Path)}
	case !known:
		return []api.Fix{restart, remove, replace}
	case b.JournalFailed:
		return journalFixes(s, brick, placement.Brick{Server: node.ID, Number: b.Number})
	case slices.Contains(s.AwayBricks(s.Needed()), placement.Brick{Server: node.ID, Number: b.Number}):
		return []api.Fix{restart, giveUpAway(s, placement.Brick{Server: node.ID, Number: b.Number}, "the drive can be removed or replaced")}
	case len(s.PartsOn(node.ID, b.Number))+len(s.WantedOn(placement.Brick{Server: node.ID, Number: b.Number})) > 0 || len(s.AllDisks()) == 0:
	case len(node.AllBricks()) > 1: // the brick's data was given up or rebuilt elsewhere, so a restart would bring nothing back
		replace.Description = "or replace its drive"
		return []api.Fix{remove, replace}
	default:
		replace.Description = "the node needs no data from this brick; replace its drive"
		return []api.Fix{replace}
	}
	if disks := s.OnlyOnBrick(placement.Brick{Server: node.ID, Number: b.Number}); len(disks) > 0 {
		// The cluster state does not say why the brick has failed. Only its node knows whether it can open with a smaller loss.
		replace.Description += ", and give up the data of " + phrase.Named("disk", disks) + " that has no other copy in service " +
			"(if the drive is only damaged, `petal status` on " + node.Name + " may show a way that loses less)"
		replace.Command, replace.LosesData = replace.Command+" --accept-loss", true
	}
	return []api.Fix{restart, replace}
}

// reopenBrick returns the fix that makes a node open a failed brick again. A reload suffices if the brick could not be
// opened. The parameter when is the beginning of the fix's description.
func reopenBrick(s *meta.State, brick api.Subject, when string) api.Fix {
	if node := s.NodeByName(brick.Node); node != nil {
		if b, known := node.BrickAt(brick.Name); known && !b.Failed.IsZero() && node.Absent(b.Number) {
			return fixOn(node.Name, when+", reload "+node.Name, "systemctl reload petal")
		}
	}
	return restartNode(brick.Node, when)
}

// makeRoomToOpen returns the only fix for a brick whose file system is too full to open it.
func makeRoomToOpen(node, path string) api.Fix {
	return fixOn(node, fmt.Sprintf("the data is intact: free some space or inodes in the file system of %s on %s, or raise its quota, "+
		"without deleting petal's files; the drive then returns by itself", path, node), "")
}

// lacksOnlySpace reports whether a brick of a running node is out of service because its file system is full.
func lacksOnlySpace(s *meta.State, at placement.Brick) bool {
	node := s.Node(at.Server)
	return node != nil && node.Down.IsZero() && node.Brick(at.Number).NoSpace
}

// onlyJournalFailed reports whether a brick of a running node is out of service because of its journal on another device.
func onlyJournalFailed(s *meta.State, at placement.Brick) bool {
	node := s.Node(at.Server)
	return node != nil && node.Down.IsZero() && node.Brick(at.Number).JournalFailed
}

const ifJournalLost = "if the journal's drive is lost, unmount it, and mount an empty one there or remove journal_path from petal.toml; then "

// journalFixes returns the fixes for a brick whose journal on another device is missing or has failed. None of them
// gives up the brick's own drive while that has the only copy of some data.
func journalFixes(s *meta.State, brick api.Subject, at placement.Brick) []api.Fix {
	reopen, path := reopenBrick(s, brick, "if the journal's drive is mounted and works again"), phrase.ShellWord(brick.Name)
	if len(s.OnlyOnBrick(at)) > 0 {
		return []api.Fix{reopen, giveUpJournal(s, at)}
	}
	replace := fixOn(brick.Node, "or move the brick to another drive, together with its journal", "petal drive replace "+path+" --drive DRIVE --journal-path=")
	replace.Needs = api.NeedsDrive
	return []api.Fix{reopen, giveUpJournal(s, at), replace}
}

// giveUpJournal returns the fix that opens a brick without its lost journal.
//
// Giving up a journal invalidates the brick's copy in each link that has another complete copy. If that other copy is on a node
// that never returns, the disks would get gaps, and the brick would count only as an older copy. In that case the fix gives
// up the other copy first.
func giveUpJournal(s *meta.State, at placement.Brick) api.Fix {
	var others []placement.Brick
	for _, id := range s.LinksOn(at.Server, at.Number) {
		awaited, l := s.AwaitedBy(id), s.LinkInfo(id)
		for m, b := range s.LinkBricks(id) {
			if b.Server != at.Server && (l.InSync &^ l.Filling).Has(placement.Member(m)) && !onlyJournalFailed(s, b) &&
				slices.Contains(awaited, b) && slices.Contains(awaited, at) && !slices.Contains(others, b) {
				others = append(others, b)
			}
		}
	}
	if len(others) > 0 {
		return acceptLoss(s, others)
	}
	node := s.Node(at.Server)
	keep := lossyFix(ifJournalLost+"stop "+node.Name+" and start it once by hand, which keeps the brick's data except for writes that were only in the journal",
		"petal node serve --accept-loss-of "+phrase.ShellWord(node.Brick(at.Number).Path))
	keep.Node = node.Name
	return keep
}

// addDrive returns the fix that gives a node one more brick.
func addDrive(node string) api.Fix {
	add := fixOn(node, "add a drive to "+node, "petal drive add --drive DRIVE")
	add.Needs = api.NeedsDrive
	return add
}

// BrickAddCommand returns the command that adds a drive to a class.
func BrickAddCommand(s *meta.State, class placement.Class) string {
	return ofClass(s, class, addDrive("")).Command
}

// spreadDisks returns the fix that relieves a brick, if any disk in the result of DisksToSpread has its class. There is none for a brick
// that is so full that copies wait.
func spreadDisks(s *meta.State, all []*disks.Disk, b layout.Brick) []api.Fix {
	some := slices.DeleteFunc(slices.Clone(all), func(d *disks.Disk) bool { return s.PlacementOf(d.Family).Classes.Shards != b.Class })
	if len(some) == 0 || b.Full >= layout.FullPercent {
		return nil
	}
	// The command is no Fix.Command, because the dashboard's form would find that it changes nothing.
	return []api.Fix{fix(fmt.Sprintf("older disks share too few links, so the drives fill unevenly: move %s to new links while in use, "+
		"beginning with `petal disk set %s --scheme %s`", phrase.Count(len(some), "disk"), some[0].Name, s.PlacementOf(some[0].Family).Scheme), "")}
}

// freeSpace returns the fix for a brick that is running out of space.
func freeSpace(s *meta.State, id placement.NodeID, brick uint32) api.Fix {
	add := addDrive(s.NameOf(id))
	if node := s.Node(id); node != nil {
		add = ofClass(s, node.Brick(brick).Class, add)
	}
	others := "delete disks or snapshots, discard unused blocks on hosts, "
	if len(s.Classes()) > 1 {
		others = "delete disks or snapshots of this class, discard their unused blocks on hosts, move a disk to another class (`petal disk set`), "
	}
	for range s.RemovableOn(placement.Brick{Server: id, Number: brick}) {
		others = "empty the trash, whose entries keep their space (`petal disk trash list`, `petal disk trash empty`), " + others
		break
	}
	add.Description = others + "or " + add.Description
	return add
}

// classNote returns a phrase such as " (class hdd)" that follows the name of a brick. It returns "" in a cluster that uses
// no classes, and if the node is unknown.
func classNote(s *meta.State, id placement.NodeID, brick uint32) string {
	node := s.Node(id)
	if node == nil || s.InClass(node.Brick(brick).Class) == "" {
		return ""
	}
	return " (class " + node.Brick(brick).Class.String() + ")"
}

// largerDrive returns the fix for a brick that stays full, for example because other programs use its file system.
func largerDrive(node, path string) api.Fix {
	return api.Fix{Description: "or move the brick to a larger drive", Command: "petal drive replace " + phrase.ShellWord(path) + " --drive DRIVE",
		Node: node, Needs: api.NeedsDrive}
}

// fasterDrive returns the fix that moves a slow brick to another drive.
func fasterDrive(node, path string) api.Fix {
	move := largerDrive(node, path)
	move.Description = "or move the brick to another drive"
	return move
}
