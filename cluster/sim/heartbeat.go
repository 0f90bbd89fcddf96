package sim

import (
	"slices"
	"time"
)

// heartbeat is a host that shows that it lives as ESXi does on VMFS: by COMPARE AND WRITE of a
// logical block of its own, from the value that it wrote last to a new one.
//
//	beat --done--> beat
//	  | no answer in time: ABORT TASK, which is answered when the command has ended
//	  | that fails too: LOGICAL UNIT RESET through another node, or the path's replacement timeout
//	  v
//	beat again from the old value, or read first
//	  | miscompare: read
//	  v
//	the block holds what an aborted command wrote: go on from that; else the datastore is lost
//
// After the host has read the block, no aborted command may take effect any more. The next beat
// would miscompare, and the host would take that for the work of another one.
type heartbeat struct {
	host
	off     uint64
	last    value   // the block holds it, or one of aborted
	aborted []value // of commands whose status the host has not got
}

// abortAfter is how long ESXi waits for a heartbeat.
const abortAfter = 8 * time.Second

func (b *heartbeat) beat() {
	b.connected(func(m *machine, _ *fullNode) {
		// Only aborts during the few milliseconds of a healthy command find what goes wrong there.
		patience := []time.Duration{b.s.scaled(abortAfter), between(b.rng, 0, 2*time.Millisecond)}[b.rng.IntN(2)]
		b.issue(m, opCAW, b.off, b.last, func(a *attempt) {
			switch {
			case a.outcome == unknown:
				b.aborted = append(b.aborted, a.v)
				b.escalate(a)
			case a.until-a.at > patience:
				b.s.report.Counts.Aborts++
				if a.outcome != never { // so a command that was cancelled and is there loses the datastore
					b.aborted = append(b.aborted, a.v)
				}
				b.retry()
			default:
				b.answered(a)
			}
		})
	})
}

// answered goes on after a command that has a status.
func (b *heartbeat) answered(a *attempt) {
	switch {
	case a.outcome == done:
		b.s.report.Counts.Heartbeats++
		b.last, b.aborted = a.v, nil
		b.later(between(b.rng, 0, b.s.scaled(300*time.Millisecond)), b.beat)
	case a.outcome == never:
		b.later(busyWait, b.beat)
	case len(b.aborted) == 0:
		b.s.failf("host %d loses its datastore: its heartbeat miscompares, and nobody else writes it\n%s", b.id, describe(b.s.history.blocks[a.block]))
	default:
		b.look()
	}
}

// escalate ends a command whose outcome is open. Its session is lost, so its abort has no answer.
func (b *heartbeat) escalate(a *attempt) {
	b.failOver()
	ended := false
	end := func() {
		if !ended {
			ended, a.ret = true, b.s.history.now()
			b.retry()
		}
	}
	b.later(b.s.scaled(replacement), end)
	if b.rng.IntN(2) == 0 {
		return
	}
	b.connected(func(_ *machine, w *fullNode) {
		w.node.ResetAsync(w.state().Disk(diskName).ID, false, func(err error) {
			if err == nil && !w.life.over {
				b.later(0, end)
			}
		})
	})
}

// retry goes on after an abort, on any path.
func (b *heartbeat) retry() {
	if b.rng.IntN(2) == 0 {
		b.failOver()
	}
	if b.rng.IntN(2) == 0 {
		b.look()
		return
	}
	b.beat()
}

// look finds out what has become of the aborted commands.
func (b *heartbeat) look() {
	b.read(b.off, func(v value) {
		switch {
		case slices.Contains(b.aborted, v):
			b.s.report.Counts.Recovered++
		case v != b.last:
			b.s.failf("host %d loses its datastore: its heartbeat is %d, not %d or one of %v", b.id, v, b.last, b.aborted)
		}
		b.last, b.aborted = v, nil
		b.beat()
	})
}
