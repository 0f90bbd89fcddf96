package disks

import (
	"fmt"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Loss records which links of a disk or snapshot have permanently lost acknowledged writes. If the data was
// received from a disk that had such a loss, LostSince is set although no link of this cluster has lost anything.
type Loss struct {
	Lost       placement.Positions // links in which reads succeed but may return old data, so hosts cannot detect the loss
	LostSince  time.Time           // zero unless reads may return old data
	LastWrites bool                // Lost lacks at most its last writes, such as those in a journal, and perhaps nothing
	Gaps       *Gaps               // parts in which reads fail
}

// MarkLost records that the given links have lost writes, in the Loss of every disk and snapshot that uses
// them. A disk keeps this record until an administrator clears it, or rolls the disk back to a snapshot
// without a loss. A snapshot keeps the record permanently, because its data cannot be rewritten.
// lastWrites sets Loss.LastWrites unless an earlier loss was larger.
func (n Edit) MarkLost(lastWrites bool, links ...placement.LinkID) {
	if !n.Supports(change.LossRecords) { // an older node would not record the loss
		return
	}
	with := func(old Loss, family placement.Family) Loss {
		now, gmap := old, n.families.Get(family).GMap
		for _, l := range links {
			if l.GMap == gmap {
				now.LastWrites = lastWrites && (old.LastWrites || old.LostSince.IsZero())
				now.Lost.Add(l.Position)
			}
		}
		if now.Lost != old.Lost && now.LostSince.IsZero() {
			now.LostSince = conv.Time(max(n.UnixMs, 1))
		}
		return now
	}
	for _, old := range n.AllDisks() {
		if now := with(old.Loss, old.Family); now != old.Loss {
			d := *old
			d.Loss = now
			n.disks.Set(d.ID, &d)
		}
		for _, old := range n.Snapshots(old.ID) {
			if now := with(old.Loss, old.Family); now != old.Loss {
				x := *old
				x.Loss = now
				n.snapshots.Set(snapshotKey{x.Disk, x.Name}, &x)
			}
		}
	}
}

// inheritLoss records a loss in disk d if it was copied from a snapshot that has lost data. The loss covers
// all links of d, because d distributes its blocks over links differently from the snapshot.
func (s *Catalog) inheritLoss(d *Disk, from *Snapshot) {
	if from == nil || from.LostSince.IsZero() {
		return
	}
	d.LostSince, d.LastWrites = from.LostSince, from.LastWrites
	for _, l := range s.LinksIn(s.families.Get(d.Family).GMap) {
		d.Lost.Add(l.Position)
	}
}

// LossReceived is the event for a snapshot that had lost data before it was received.
const LossReceived change.EventCode = "loss.received"

// followSource records when the source of received data has lost writes. The time is zero if the source has no such
// loss, or no longer has it. A loss in this cluster stays, because the source knows nothing of it.
func (l *Loss) followSource(since time.Time, lastWrites bool) {
	if l.Lost == (placement.Positions{}) {
		l.LostSince, l.LastWrites = since, lastWrites && !since.IsZero()
	} else if !since.IsZero() {
		l.LastWrites = l.LastWrites && lastWrites
	}
}

// MayBeOld reports whether reads in a link may return zeros or older data without an error.
func (l *Loss) MayBeOld(position uint32) bool {
	return l.Lost.Has(position) || !l.LostSince.IsZero() && l.Lost == placement.Positions{}
}

// ClearedSince returns the links that have a loss in base, an earlier snapshot of the same disk, but not in l. Their
// blocks can differ from base, or from a copy that was made of base before the loss, although no host has written them.
func (l *Loss) ClearedSince(base *Loss) (links placement.Positions) {
	for p := range uint32(len(links) * 8) {
		if base.Lost.Has(p) && !l.Lost.Has(p) || base.Gaps.In(p) != nil && l.Gaps.In(p) == nil {
			links.Add(p)
		}
	}
	return links
}

func (n Edit) clearLoss(d *Disk) {
	if d.Loss != (Loss{}) {
		d.Loss = Loss{}
		n.Log("disk.loss-cleared", AboutDisk(d), "cleared the record of data loss on disk %s", d.Name)
	}
}

func (l *Loss) encode() (lost []byte, ms int64, lastWrites bool) {
	if l.LostSince.IsZero() {
		return nil, 0, false
	}
	return l.Lost[:], conv.Millis(l.LostSince), l.LastWrites
}

func lossOf(lost []byte, ms int64, lastWrites bool, gaps []*metapb.Gap) (l Loss, err error) {
	if len(lost) > len(l.Lost) {
		return l, fmt.Errorf("meta: the list of lost links has an invalid length (%d bytes)", len(lost))
	}
	copy(l.Lost[:], lost)
	l.LostSince, l.LastWrites = conv.Time(ms), lastWrites && ms != 0
	l.Gaps, err = gapsOf(gaps)
	return l, err
}
