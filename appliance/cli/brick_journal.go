package cli

import (
	"path/filepath"
	"slices"

	"petal/appliance/api"
	"petal/appliance/offline"
)

// checkJournal refuses an unsuitable directory for the journal of a new brick. It counts the sizes of the other
// journals only once the brick's path is known, because an interrupted command may have listed the brick already.
func (x *newBrick) checkJournal() error {
	if x.JournalPath == "" {
		return nil
	}
	st, err := x.node.Status(x.c.ctx())
	if err != nil {
		return err
	}
	var others offline.Journals
	for _, b := range x.conf.Bricks {
		if x.Path != "" && b.Path != x.Path && b.Path != x.replaces {
			others.Bricks = append(others.Bricks, b)
		}
	}
	for _, b := range st.Bricks {
		if b.JournalDir != "" && b.Path != x.replaces {
			others.Dirs = append(others.Dirs, b.JournalDir)
		}
	}
	return offline.CheckJournalPath(x.conf, x.Brick, others)
}

// warnOfJournal tells the administrator if the journal of an open brick has not reached its directory, or if data
// without a second copy now depends on two drives.
func (x *newBrick) warnOfJournal() {
	st, err := x.node.Status(x.c.ctx())
	if err != nil {
		return
	}
	if slices.ContainsFunc(st.Bricks, func(b api.Brick) bool {
		return b.Path == x.Path && filepath.Dir(b.JournalDir) != filepath.Clean(x.JournalPath)
	}) {
		x.c.say("petal: the journal could not be moved to %s, and is in the brick; `petal status` gives the reason", x.JournalPath)
		return
	}
	disks, _ := x.node.Disks(x.c.ctx()) // without them, only a standalone node is warned
	if st.Cluster.Nodes == 1 || slices.ContainsFunc(disks, func(d api.Disk) bool { return d.Scheme == "stripe" }) {
		x.c.say("petal: disks with only one copy now depend on the drive of %s too: if it fails, they are unavailable, and lose their last writes",
			x.JournalPath)
	}
}
