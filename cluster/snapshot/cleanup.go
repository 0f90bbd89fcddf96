package snapshot

import (
	"fmt"
	"slices"

	"petal/cluster/job"
	"petal/cluster/meta/disks"
)

// Temporary is the name and label of a snapshot that this node needs only while it serves one request.
type Temporary struct {
	Name, Label string
	// Release lets the cluster delete the snapshot. It may be called from any goroutine.
	Release func()
}

// Reserve reserves a name for a temporary snapshot, which the caller then takes. The name begins with
// purpose.
//
// The cluster deletes the snapshot within about Times.Lease after the caller releases it, this node restarts,
// or this node is declared down. It postpones the deletion while a disk copy reads the snapshot. There is no
// limit on the snapshot's age, except while a node of petal 0.2 is in the cluster: that node may delete the
// snapshot after 10 seconds.
func (m *Manager) Reserve(purpose string) Temporary {
	id := m.c.NewID()
	name := fmt.Sprintf("%s-%x", purpose, id[:6])
	m.reserved.Store(name, true)
	return Temporary{Name: name, Label: disks.TemporaryLabel(m.c.Self), Release: func() { m.reserved.Delete(name) }}
}

// cleanupItems lists the temporary snapshots that this node has released, or took before it restarted. If
// this node leads, it adds the temporary snapshots of nodes that are down or removed, the snapshots that
// disk copies and references no longer need, and the disks that need a cut (see meta.State.AwaitsCut).
func (m *Manager) cleanupItems() (items []job.Item) {
	s, leads := m.c.State(), m.leads()
	needless := slices.DeleteFunc(s.TemporarySnapshots(), func(x *disks.Snapshot) bool {
		owner, _ := x.Owner()
		if owner == m.c.Self {
			_, reserved := m.reserved.Load(x.Name)
			return reserved
		}
		return !leads || s.Node(owner) != nil && s.Node(owner).Down.IsZero()
	})
	add := func(d *disks.Disk, snapshot string, run func(*job.Task) error) {
		name := "the cleanup of internal snapshots of disk " + d.Name
		items = append(items, job.Item{Subject: fmt.Sprintf("%x", d.ID), Name: name, Key: snapshot, Run: run})
	}
	if leads {
		needless = slices.Concat(needless, s.NeedlessSnapshots(m.c.Wall()), s.NeedlessSources(m.c.Wall()))
		for _, d := range s.AllDisks() {
			if s.AwaitsCut(d) {
				add(d, "", func(t *job.Task) error {
					return explain("the writes to the disk could not be paused", m.take(t, []CutDisk{{Disk: d.Name, ID: d.ID}}))
				})
			}
		}
	}
	for _, x := range needless {
		add(s.DiskByID(x.Disk), x.Name, func(t *job.Task) error { return explain("a snapshot could not be deleted", m.delete(t, s, x)) })
	}
	return items
}
