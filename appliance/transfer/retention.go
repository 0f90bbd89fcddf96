package transfer

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
)

// RetentionJob returns the job that deletes the surplus snapshots of replicas whose senders have the role replica.
func RetentionJob(node *cluster.Node) job.Job {
	items := func() (items []job.Item) {
		s := node.State()
		for _, d := range s.Disks() {
			if len(surplus(s, d, node.Now())) > 0 {
				items = append(items, job.Item{Subject: meta.UUID(d.ID), Name: fmt.Sprintf("the deletion of old snapshots of replica %s", d.Name),
					Run: func(t *job.Task) error { return deleteSurplus(t, node, d.ID) }})
			}
		}
		return items
	}
	return job.Job{Name: "replica-retention", Items: items, Every: 2 * time.Second, Pause: 5 * time.Second, MaxPause: 10 * time.Minute, ReportAfter: time.Hour}
}

// surplus is State.Surplus, for any disk.
func surplus(s *meta.State, d *disks.Disk, now time.Time) []*disks.Snapshot {
	if d == nil || d.Trash != nil || d.Sender == "" || s.CopyOf(d.ID) != nil {
		return nil
	}
	return s.Surplus(d, now, neededBy(s, d))
}

// neededBy returns a function that reports whether a snapshot of a replica holds its current contents, is its last whole
// one, or is needed by a lock, a replication or a backup.
func neededBy(s *meta.State, d *disks.Disk) func(*disks.Snapshot) bool {
	current, pins := s.Family(d.Family).Epoch(d.Epoch).Parent, s.Pins(d.ID)
	received := slices.DeleteFunc(s.Snapshots(d.ID), func(x *disks.Snapshot) bool { return !isReceived(x) })
	whole := keptForLoss(received, hasLossLabel, func(x *disks.Snapshot) time.Duration { return time.Since(x.Created) })
	return func(x *disks.Snapshot) bool {
		return x.Family == d.Family && x.Epoch == current || slices.Contains(whole, x) || pins.Has(x, plans.AnyPin&^(plans.PinCopy|plans.PinWaitingCopy))
	}
}

// deleteSurplus deletes one snapshot at a time, each chosen from the latest state, so that it stops promptly after a
// takeover or the removal of the sender's token.
func deleteSurplus(t *job.Task, node *cluster.Node, disk meta.ID) error {
	for {
		s := node.State()
		d := s.DiskByID(disk)
		list := surplus(s, d, node.Now())
		if len(list) == 0 {
			return nil
		}
		if err := node.Snapshots().Delete(meta.BindSnapshot(t.Context(), d, list[0]), d.Name, list[0].Name); errors.Is(err, change.ErrNotFound) {
			return job.ErrInterrupted
		} else if err != nil {
			return err
		}
	}
}
