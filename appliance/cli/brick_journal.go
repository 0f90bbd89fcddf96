package cli

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/cluster/phrase"
)

// checkJournal refuses an unsuitable directory for the journal of a new brick. It counts the sizes of the other
// journals only once the brick's path is known, because an interrupted command may have listed the brick already.
// The space of the journal that the new one replaces counts as free.
func (x *newBrick) checkJournal() error { return x.checkJournalWithout(x.former.dirs(x.Path)) }

// checkJournalWithout does the work of checkJournal as if the given directories had been deleted.
func (x *newBrick) checkJournalWithout(gone []string) error {
	if x.JournalPath == "" {
		return nil
	}
	st, err := x.node.Status(x.c.ctx())
	if err != nil {
		return err
	}
	others := offline.Journals{Dirs: gone}
	for _, b := range x.conf.Bricks {
		if x.Path != "" && b.Path != x.Path && b.Path != x.replaces {
			others.Bricks = append(others.Bricks, b)
		}
		// The status does not show the journal of a brick whose drive is missing.
		if known, err := findBrick(x.c.ctx(), x.node, st.Node, b.Path); err == nil && b.Path != x.replaces {
			others.Dirs = append(others.Dirs, offline.JournalsOf(b.JournalPath, known.ID)...)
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

// formerJournal describes the journal of the brick that is being replaced. It is zero unless that journal is on another device
// that works.
type formerJournal struct {
	path  string // the old brick's journal_path
	id    string // the old brick's; empty if an earlier run has removed it
	works bool   // the old brick has been in service at every step so far, so the node drains it
}

// inService reports whether the local node uses the brick at path. It returns false if the node does not tell.
func inService(ctx context.Context, node *api.Client, path string) bool {
	st, err := node.Status(ctx)
	return err == nil && slices.ContainsFunc(st.Bricks, func(b api.Brick) bool { return b.Path == path && b.State == "ok" })
}

// dirs returns the journal's directories, and those that an earlier run has reserved in the new brick, whose path may be empty.
func (f formerJournal) dirs(newBrick string) []string {
	dirs := offline.JournalsOf(f.path, f.id)
	if f.path != "" && newBrick != "" {
		dirs = append(dirs, offline.ReservedJournals(f.path, newBrick)...)
	}
	return slices.Compact(slices.Sorted(slices.Values(dirs)))
}

// oldGoesFirst reports whether the old brick must leave before the new one is opened. Normally it stays until the new one has proved
// to work. It cannot if the cluster has removed it already, or if it is out of service and the new journal needs the room of its own.
func (x *newBrick) oldGoesFirst() bool {
	return x.removed || x.former.path != "" && !x.former.works && x.checkJournalWithout(nil) != nil
}

// withoutFormerJournal calls remove, which makes the cluster remove the old brick, and then frees the space of that brick's
// journal. A journal that cannot be moved does not make the replacement fail.
func (x *newBrick) withoutFormerJournal(remove func() error) error {
	dirs, unreserved := x.former.dirs(x.Path), error(nil)
	for _, dir := range dirs { // even a drive that works may fail before it is drained
		unreserved = errors.Join(unreserved, offline.ReserveJournal(x.conf, dir, x.Path))
	}
	if err := remove(); err != nil || len(dirs) == 0 {
		return err
	}
	ctx, cancel := x.c.within(closeTimeout(x.c.ctx(), x.node))
	defer cancel()
	poll(ctx, pollInterval/5, func() (bool, error) { // open files keep their space; a drive that hangs is not waited for any longer
		st, err := x.node.Status(ctx)
		return err == nil && !slices.ContainsFunc(st.Bricks, func(b api.Brick) bool { return b.Path == x.replaces && b.Opening }), nil
	})
	for _, dir := range dirs {
		if err := x.freeJournal(x.c.ctx(), dir, unreserved); err != nil {
			x.c.say("petal: the old drive's journal still takes space in %s: %v", dir, err)
		}
	}
	return nil
}

// freeJournal deletes the journal of a drained brick, and moves that of any other to the new drive. It refuses a journal whose
// brick the cluster still has. The last argument is the error of ReserveJournal.
func (x *newBrick) freeJournal(ctx context.Context, dir string, unreserved error) error {
	nodes, err := brickNodes(ctx, x.node)
	if err != nil {
		return err
	}
	id := offline.BrickOfJournal(dir)
	for _, n := range nodes {
		if at := slices.IndexFunc(n.Bricks, func(b api.NodeBrick) bool { return b.ID == id }); at >= 0 {
			return fmt.Errorf("drive %s needs it", n.Bricks[at].Path)
		}
	}
	if x.former.works && id == x.former.id && !x.c.Bool("accept-loss") {
		return offline.DeleteJournal(dir, x.Path)
	} else if unreserved != nil {
		return unreserved
	}
	aside, err := offline.SetJournalAside(dir, x.Path, time.Minute)
	if err == nil {
		x.c.say("petal: moved the old drive's journal to %s; the node does not use it, but the old drive is incomplete without it", aside)
	}
	return err
}

// mentionJournal names the journal that a removed brick of the local node leaves on another device.
func (c *call) mentionJournal(node *api.Client, removed listedBrick) {
	f, err := configOf(c.ctx(), node)
	if err != nil {
		return // forgetBrick reports it
	}
	conf, err := config.Parse(f.name, f.text)
	if err != nil {
		return
	}
	for _, b := range conf.Bricks {
		if dirs := offline.JournalsOf(b.JournalPath, removed.ID); b.Path == removed.Path && len(dirs) > 0 {
			c.say("petal: the node no longer uses the journal %s; keep it only if you may need to read the removed drive", phrase.And(dirs))
		}
	}
}
