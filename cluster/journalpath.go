package cluster

import (
	"errors"
	"fmt"

	"petal/cluster/brick"
	"petal/cluster/meta/change"
)

// journalPathProblem returns the result of CheckJournalPath.
func (o *BrickOptions) journalPathProblem() error {
	if o.CheckJournalPath == nil {
		return nil
	}
	return o.CheckJournalPath()
}

// acceptJournalLoss decides to give up a missing journal, if the administrator has accepted the brick's loss and the
// journal's drive is not merely waiting to be mounted.
//
// Without its journal, the brick is an older copy of itself. It therefore reports an older incarnation, and the cluster
// treats it like a brick that was restored from a backup (R14): other members replace its copies and shards, and the disks
// without another copy are marked as having lost data. Nothing changes on the drive until the cluster has recorded that.
// A brick that was closed cleanly has lost nothing, and opens as usual.
func (x *openingBrick) acceptJournalLoss(o brick.Options) {
	node := x.n.State().Node(x.n.self)
	if !x.mayLoseJournal || node == nil || x.journalPathProblem() != nil {
		return
	}
	if b, _ := node.BrickWithID(x.super.Brick); b.Confirmed > 0 && brick.JournalMissing(o, x.JournalPath) {
		x.givesUpJournal, x.restored = true, b.Outdates(uint64(x.super.Incarnation), x.super.Sequence)
		if x.losesWrites = x.restored || !brick.ClosedCleanly(o); x.losesWrites {
			x.super.Incarnation = min(x.super.Incarnation, uint32(b.Confirmed-1))
		}
	}
}

// openWithJournal moves the journal of a closed brick to where the configuration wants it, and opens the brick. If the
// move fails, the brick opens with the journal that it has, and the node's status gives the reason.
func (x *openingBrick) openWithJournal(o brick.Options) (*brick.Brick, *brick.Recovery, error) {
	if x.givesUpJournal {
		outcome := "continues without its last writes"
		if !x.losesWrites {
			outcome = "lacks no writes, because the node had stopped cleanly"
		}
		x.n.opt.Log.Warn("the brick's journal is missing, and its loss was accepted; the brick "+outcome, "path", x.Path)
		if err := brick.GiveUpJournal(o, x.JournalPath); err != nil {
			return nil, nil, err
		}
		x.n.logEvent(change.JournalGivenUp, fmt.Sprintf("brick %s of node %s has lost its journal, and %s", x.Path, x.n.State().NameOf(x.n.self), outcome), nil)
	}
	problem := x.journalPathProblem()
	unmoved := problem
	if unmoved == nil {
		unmoved = x.moveJournal(o)
	}
	b, rec, err := brick.Open(o)
	if err != nil {
		if problem != nil && errors.As(err, new(*brick.JournalError)) {
			err = fmt.Errorf("%w: %w", err, problem)
		}
		return nil, nil, err
	}
	if unmoved != nil {
		where := "to " + x.JournalPath
		if x.JournalPath == "" {
			where = "back into the brick"
		}
		unmoved = fmt.Errorf("the journal of brick %s could not be moved %s: %w", x.Path, where, unmoved)
		x.n.opt.Log.Warn("a journal stays where it is", "error", unmoved)
	}
	x.n.bricks.mu.Lock()
	defer x.n.bricks.mu.Unlock()
	x.unmoved = unmoved
	return b, rec, nil
}

func (x *openingBrick) moveJournal(o brick.Options) error {
	if x.JournalPath != "" && x.env.isEncrypted() {
		if encrypted, _ := encryptionOf(x.JournalPath)(); !encrypted {
			return errors.New("the brick is encrypted, and the journal would hold its data in clear there")
		}
	}
	return brick.MoveJournal(o, x.JournalPath)
}
