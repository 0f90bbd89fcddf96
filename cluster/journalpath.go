package cluster

import (
	"errors"
	"fmt"

	"petal/cluster/brick"
)

// placeJournal moves the journal of a closed brick to where the configuration wants it. A failure does not keep the
// brick from opening with the journal that it has, and is kept for the node's status.
func (x *openingBrick) placeJournal(o brick.Options) {
	var err error
	if x.JournalPath != "" && x.env.isEncrypted() {
		if encrypted, _ := encryptionOf(x.JournalPath)(); !encrypted {
			err = errors.New("the brick is encrypted, and the journal would hold its data in clear there")
		}
	}
	if err == nil && x.CheckJournalPath != nil {
		err = x.CheckJournalPath()
	}
	if err == nil {
		err = brick.MoveJournal(o, x.JournalPath)
	}
	if err != nil {
		where := "to " + x.JournalPath
		if x.JournalPath == "" {
			where = "back into the brick"
		}
		err = fmt.Errorf("the journal of brick %s could not be moved %s: %w", x.Path, where, err)
		x.n.opt.Log.Warn("a journal stays where it is", "error", err)
	}
	x.n.bricks.mu.Lock()
	defer x.n.bricks.mu.Unlock()
	x.unmoved = err
}
