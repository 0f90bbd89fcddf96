package sim

import (
	"slices"
	"time"
)

// heartbeat is a host that proves that it is alive as ESXi does on VMFS: it uses COMPARE AND WRITE to replace
// the last value in its own logical block by a new one.
//
//	beat --done--> beat
//	  | timeout: ABORT TASK, which is answered when the command has ended
//	  | that fails too: LOGICAL UNIT RESET through another node, or the path's replacement timeout
//	  v
//	beat again from the old value, or read first
//	  | miscompare: read
//	  v
//	if the block holds the value of an aborted command, continue from it; otherwise the datastore is lost
//
// An aborted command must not take effect after the host has read the block. If it did, the next beat would
// miscompare, and the host would conclude that another host had written the block.
type heartbeat struct {
	host
	off     uint64
	last    value   // the block holds either this value or one of those in the field "aborted"
	aborted []value // values of commands whose status the host did not receive
}

// abortAfter is how long ESXi waits for a heartbeat.
const abortAfter = 8 * time.Second

func (b *heartbeat) beat() {
	b.connected(func(m *machine, _ *fullNode) {
		// Half of the commands get a timeout within the few milliseconds that a healthy command takes. This finds
		// races between an abort and the command.
		timeout := []time.Duration{b.s.scaled(abortAfter), between(b.rng, 0, 2*time.Millisecond)}[b.rng.IntN(2)]
		b.issue(m, opCAW, b.off, b.last, func(a *attempt) {
			switch {
			case a.outcome == unknown:
				b.aborted = append(b.aborted, a.v)
				b.escalate(a)
			case a.until-a.at > timeout:
				b.s.report.Counts.Aborts++
				if a.outcome != never { // do not record a cancelled command as aborted, so that the run fails if it took effect anyway
					b.aborted = append(b.aborted, a.v)
				}
				b.retry()
			default:
				b.answered(a)
			}
		})
	})
}

// answered continues after a command has returned a status.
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

// escalate ends a command whose outcome is unknown. Its session is lost, so an abort would get no answer.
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

// retry continues after an abort, on any path.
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

// look reads the block to learn whether an aborted command took effect.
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
