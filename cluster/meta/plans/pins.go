package plans

import (
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// PinKind is a reason why a snapshot must stay. Kinds can be combined with |.
type PinKind uint8

// The cluster refuses to delete a snapshot that has a pin of any kind but PinBaseline and PinPaused, which stop only retention.
const (
	PinLock        PinKind = 1 << iota // the snapshot is locked
	PinReplication                     // a replication is sending it, or needs it as the base of the next increment
	PinBackup                          // a backup plan does the same, or will begin a new chain with it
	PinCopy                            // a running copy of its disk reads it, or it belongs to an unfinished copy
	PinWaitingCopy                     // a copy of its disk will read it when that copy can continue
	PinBaseline                        // an automatic lock compares the disk with it
	PinPaused                          // it has only just come under the retention of a policy; see Member.Paused

	AnyPin = ^PinKind(0)
)

// Pin is one reason why a snapshot must stay.
type Pin struct {
	Kind        PinKind
	Release     string       // the command that ends the replication or the backup plan; empty for the other kinds
	Replication *Replication // set for PinReplication
	Plan        *BackupPlan  // set for PinBackup
}

// Pins finds the pins on the snapshots of one disk. It is the only list of the reasons why a snapshot must stay.
type Pins struct {
	s           *Plans
	replication *Replication
	backups     []*BackupPlan
	baselines   []*disks.Snapshot
}

// Pins returns the pins of a disk. It visits all replications and may visit all snapshots of the disk, so use one result for
// all these snapshots.
func (s *Plans) Pins(disk uuid.ID) Pins {
	return Pins{s, s.Replication(disk), s.BackupPlansOf(disk), s.AutoLockHeld(disk)}
}

// Has reports whether a snapshot of the disk has a pin of one of the kinds.
func (p Pins) Has(x *disks.Snapshot, kinds PinKind) bool { return len(p.On(x, kinds)) > 0 }

// On returns the pins of the given kinds on a snapshot of the disk, in the order of their kinds.
func (p Pins) On(x *disks.Snapshot, kinds PinKind) (pins []Pin) {
	disk := p.s.DiskByID(x.Disk).Name
	if x.Locked() {
		pins = append(pins, Pin{Kind: PinLock})
	}
	if r := p.replication; r != nil && (r.holds(x) || slices.Contains(r.Bases, x.Cut)) {
		pins = append(pins, Pin{Kind: PinReplication, Release: "petal replicate delete " + disk, Replication: r})
	}
	for _, plan := range p.backups {
		if plan.holds(x) || p.s.AwaitsFull(plan, x) || plan.Policy != "" && p.s.BackupsIn(plan, x.Disk).Last == x.Cut {
			pins = append(pins, Pin{Kind: PinBackup, Release: plan.releaseCommand(disk), Plan: plan})
		}
	}
	switch to := p.s.CopyOf(x.Disk); {
	case !p.s.BeingCopied(x):
	case to != nil && to.Copy.Waits != "":
		pins = append(pins, Pin{Kind: PinWaitingCopy})
	default:
		pins = append(pins, Pin{Kind: PinCopy})
	}
	if slices.Contains(p.baselines, x) {
		pins = append(pins, Pin{Kind: PinBaseline})
	}
	if m := p.s.Member(x.Disk, policyIn(scheduleNameOf(x))); m != nil && !m.Paused.IsZero() && !x.Created.After(m.Paused.At.Add(-disks.WeakeningDelay)) {
		pins = append(pins, Pin{Kind: PinPaused})
	}
	return slices.DeleteFunc(pins, func(pin Pin) bool { return pin.Kind&kinds == 0 })
}

// checkNotBeingSent refuses to delete a snapshot of d that a replication or a backup plan needs.
func (s *Plans) checkNotBeingSent(d *disks.Disk, x *disks.Snapshot) error {
	pins := s.Pins(d.ID).On(x, PinReplication|PinBackup)
	if len(pins) == 0 {
		return nil
	}
	pin, thing := pins[0], disks.SnapshotThing(d.Name, x.Name)
	if pin.Kind == PinReplication {
		return change.Refuse(change.ErrInUse, thing, "the replication to "+pin.Replication.To[0]+" needs it as the base for sending the next snapshot",
			"wait until a later snapshot has been replicated, or run `"+pin.Release+"`")
	}
	return change.Refuse(change.ErrInUse, thing, "the next backup to store "+pin.Plan.Store+" needs it",
		"wait until a later snapshot has been backed up, or run `"+pin.Release+"`")
}

func (n Edit) deleteSnapshot(c *metapb.DeleteSnapshot) error {
	d, x, err := n.SnapshotToDelete(c)
	if err != nil {
		return err
	}
	if err := n.checkNotBeingSent(d, x); err != nil {
		return err
	}
	return n.disks().DeleteSnapshot(d, x)
}
