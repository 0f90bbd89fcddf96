package consensus

import (
	"errors"
	"time"

	"petal/journal"
)

// The drive of the node's directory may be full, or refuse writes for a while. What the group does depends on the file:
//
//   - A write of the state file is repeated, whatever the error. Each attempt writes all its bytes again and syncs them, so
//     nothing relies on the sync that has failed. The log is not trimmed meanwhile, and the group works until the log is full.
//   - If there is no room for another segment of the log, the records wait. Nothing that depends on them is sent.
//   - If a write to the log fails, the group fails with journal.ErrFailed. The log must be opened again to find out what it holds.

// fileRetry is the pause between attempts to write the state file.
const fileRetry = time.Second

// retryFile records that the state file could not be written, and calls again under the lock after a pause.
func (g *Group) retryFile(err error, again func()) {
	if g.wal.fileErr == nil {
		g.cfg.Log.Error("cannot save the cluster state; trying again", "error", err)
	}
	g.wal.fileErr = err
	g.cfg.Clock.AfterFunc(fileRetry, func() { g.enter(again) })
}

func (g *Group) fileWritten() {
	if g.wal.fileErr != nil {
		g.cfg.Log.Info("the cluster state is saved again")
	}
	g.wal.writing, g.wal.fileErr = false, nil
}

// unsaved returns why the drive does not take the state file or the log, or nil.
func (g *Group) unsaved() error {
	switch {
	case errors.Is(g.failed, journal.ErrFailed):
		return g.failed
	case g.failed != nil:
		return nil
	case g.wal.fileErr != nil:
		return g.wal.fileErr
	}
	return g.log.NoSpace()
}

// blocked reports whether raft waits for writes that the drive does not take.
func (g *Group) blocked() bool {
	return (len(g.wal.held) > 0 || g.writeAge() >= g.cfg.Times.Election) && g.unsaved() != nil
}

// tickLog lets a full log continue. Only a durable mark can trim the log, and the mark itself needs room, so the log must
// grow once the state file is written. A blocked leader hands over, because it could not apply the controller's commands.
func (g *Group) tickLog() {
	if !g.wal.writing {
		g.log.Extend()
	}
	if l := &g.leader; g.leads() && g.blocked() && g.now()-l.handedOver >= g.cfg.Times.Lease {
		l.handedOver = g.now()
		g.handOver()
	}
}
