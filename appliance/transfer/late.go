package transfer

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
)

// lateReplications records replications that are late as troubles, so that they cause an event.
type lateReplications struct {
	since map[string]time.Time // when this node first saw them late, by subject
}

// lateFor is how long a replication must be late to cause an event. It usually catches up sooner when
// the cluster has been off, or when its interval has been shortened.
const lateFor = 30 * time.Second

// report brings the troubles of replications up to date. A replication whose failure has caused an event
// already does not cause a second one by being late. After an error the next call tries again.
func (l *lateReplications) report(ctx context.Context, node *cluster.Node, now time.Time) (err error) {
	s, before, exists := node.State(), l.since, map[string]bool{}
	l.since = map[string]time.Time{}
	note := func(subject, text string, over bool) {
		cmd := s.EndTrouble(meta.ReplicationTrouble, subject, text)
		if !over {
			cmd = s.BeginTrouble(meta.ReplicationTrouble, subject, text)
		}
		if cmd != nil && err == nil {
			_, err = node.Propose(ctx, cmd)
		}
	}
	for _, x := range s.Replications() {
		d := health.Replication(s, x, now)
		subject := d.Disks[0]
		thing := fmt.Sprintf("the replication of disk %s to %s", subject, x.To[0])
		if exists[subject] = true; !d.Late {
			note(subject, thing+" is up to date again", true)
			continue
		}
		if l.since[subject] = cmp.Or(before[subject], now); now.Sub(l.since[subject]) >= lateFor && d.Failing == nil {
			note(subject, fmt.Sprintf("%s is late: %s; %s", thing, d.Error, d.Hint), false)
		}
	}
	for _, t := range s.Troubles(meta.ReplicationTrouble) {
		if !exists[t.Subject] {
			note(t.Subject, "the replication of disk "+t.Subject+" no longer exists", true)
		}
	}
	return err
}
