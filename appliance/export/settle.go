package export

import (
	"context"
	"time"

	"petal/target/lun"
)

// settle reports to the other nodes that the state with the given index is served. It does so only when the hosts that
// have lost the right to write to one of the devices have no changes in flight any more, and after it has reported all
// earlier states. The caller holds mu.
func (e *Exporter) settle(index uint64, devices []*lun.Device) {
	earlier := e.settled
	if len(devices) == 0 && isClosed(earlier) {
		e.node.Sessions.Served(index)
		return
	}
	settled := make(chan struct{})
	e.settled = settled
	go func() {
		e.node.AwaitApplied() // a unit is write-protected only when its volume has the state too
		// No change starts from now on, and those that have started cannot take effect after this time
		// (R13 in docs/internals/protocol.md).
		ctx, cancel := context.WithTimeout(context.Background(), e.node.Times().Longest().HostTimeout())
		defer cancel()
		for _, d := range devices {
			for _, changes := range d.Unsettled() {
				select {
				case <-changes:
				case <-ctx.Done():
				}
			}
		}
		<-time.After(e.orphansLeft())
		<-earlier
		e.node.Sessions.Served(index)
		close(settled)
	}()
}

// orphansLeft returns for how long heads may still accept writes that were sent before the node last lost its lease. Their
// commands ended at that moment. Sessions.AwaitSettled waits for such writes only while the node is recorded as down.
func (e *Exporter) orphansLeft() time.Duration {
	if lapsed := e.lapsed.Load(); lapsed != nil {
		return e.node.Times().Longest().Admission - time.Since(*lapsed)
	}
	return 0
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// AwaitSettled waits until no command that the applied states forbid can take effect through this node.
func (e *Exporter) AwaitSettled(ctx context.Context) error {
	e.mu.Lock()
	settled := e.settled
	e.mu.Unlock()
	select {
	case <-settled:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// proofWindow is lun.PresenceConfig.Window.
func (e *Exporter) proofWindow() time.Duration { return e.node.Times().Current().Admission }
