package snapshot

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

const (
	// examineEvery is the time between two examinations of a disk. A disk is also examined after each snapshot.
	examineEvery = 5 * time.Minute

	// A measurement reads the map of about sampledBytes of data, in sampleRanges ranges that are spread over the disk.
	sampledBytes = 1 << 30
	sampleRanges = 256
)

// autoLockItems lists an examination for each disk that has an automatic lock. If two nodes run the job for a
// moment, the cluster accepts only one of their results, because each names the revision that it is based on.
func autoLockItems(m *Manager) (items []job.Item) {
	s := m.c.State()
	for _, x := range s.AutoLocks() {
		d := s.DiskByID(x.Disk)
		items = append(items, job.Item{
			Subject: fmt.Sprintf("%x", d.ID), Name: "the automatic lock of disk " + d.Name, Lane: AutoLockJob, Version: d.Epoch, Idle: d.Trash != nil,
			Run: func(t *job.Task) error {
				return explain("the overwritten data could not be measured", examine(m, t, x.Disk))
			},
		})
	}
	return items
}

// examine measures how much of a disk has been overwritten, and records the result and any alarm.
func examine(m *Manager, t *job.Task, disk meta.ID) error {
	s, now := m.c.State(), m.c.Wall()
	auto, held := s.AutoLockOf(disk), s.AutoLockHeld(disk)
	if len(held) == 0 {
		t.Postpone(examineEvery)
		return nil
	}
	d, measured := s.DiskByID(disk), map[*disks.Snapshot]Share{}
	var shares Shares
	var bases [len(Windows)]*disks.Snapshot
	for w, window := range Windows {
		base := baseline(held, auto.Examined.Add(-window), now)
		// Discarded blocks take no space, so mayBeRewritten overlooks them. They are found once in each hour.
		if _, done := measured[base]; !done && (hourOf(now) != hourOf(auto.Examined) || mayBeRewritten(m, s, d, base)) {
			var err error
			if measured[base], err = measure(m, t, s, d, base); err != nil {
				return err
			}
		}
		shares[w], bases[w] = measured[base], base
	}
	before := DecodeHistory(auto.History)
	if after, found := before.Examine(now, shares); after != before {
		cmd := &metapb.RecordRewrites{Disk: disk[:], Revision: auto.Revision, History: after.Encode()}
		if found != nil {
			cmd.Alarm = alarmText(found, bases[found.Window], now)
		}
		if _, err := m.propose(t, meta.Command(cmd)); err != nil {
			return except(change.ErrStale, err)
		}
	}
	if latest := m.c.State().DiskByID(disk); latest != nil && latest.Epoch == d.Epoch {
		t.Postpone(examineEvery)
	}
	return nil
}

// baseline returns the newest of the held snapshots that is from the hour of the time "begin" or earlier, or else the
// oldest one. A snapshot that a wrong clock has dated after now counts as old.
func baseline(held []*disks.Snapshot, begin, now time.Time) *disks.Snapshot {
	base := held[0]
	for _, x := range held {
		if hourOf(x.Created) <= hourOf(begin) || x.Created.After(now.Add(time.Hour)) {
			base = x
		}
	}
	return base
}

func alarmText(x *Unusual, base *disks.Snapshot, now time.Time) string {
	text := fmt.Sprintf("%d%% of its data was overwritten or discarded since snapshot %s", x.Share/10, base.Name)
	if age := now.Sub(base.Created).Truncate(time.Minute); age > 0 {
		text += ", within " + phrase.Duration(age)
	}
	if x.Learning {
		return text
	}
	return fmt.Sprintf("%s (usual at this time of day: up to %d%%)", text, (x.Usual+9)/10)
}

// leastData returns the smallest amount of data that shares of a disk refer to. Without it, the metadata of an almost
// empty file system would be a large share.
func leastData(d *disks.Disk) uint64 { return min(d.Size/4, 4<<30) }

// mayBeRewritten reports whether enough was written to a disk since a snapshot that a measurement is worthwhile. It uses
// only the sizes of the epochs, which this node estimates without any I/O.
func mayBeRewritten(m *Manager, s *meta.State, d *disks.Disk, base *disks.Snapshot) bool {
	var written, largest uint64 // the snapshot has about as much data as the largest of its epochs, or more
	for _, epoch := range s.Family(d.Family).Lineage(d.Epoch) {
		if bytes := m.c.Volumes.Stored(d.Family, epoch); epoch > base.Epoch {
			written += bytes
		} else {
			largest = max(largest, bytes)
		}
	}
	unknown := largest == 0 // this node may hold no part of the disk
	return unknown || written >= max(largest, leastData(d))/1000*uint64(margin/2)
}

// measure returns the share of a snapshot's data that the disk has overwritten or discarded since. It compares the maps
// in a sample of ranges, and reads no data.
func measure(m *Manager, t *job.Task, s *meta.State, d *disks.Disk, base *disks.Snapshot) (Share, error) {
	current, err := m.c.Volumes.Volume(s, d.ID)
	if err != nil {
		return 0, err
	}
	earlier, err := m.c.Volumes.Snapshot(s, base)
	if err != nil {
		return 0, err
	}
	var stored uint64
	for _, epoch := range s.Family(base.Family).Lineage(base.Epoch) {
		stored += m.c.Volumes.Stored(base.Family, epoch)
	}
	var data, rewritten float64 // blocks
	for _, r := range sample(base.Size, stored, d.ID) {
		had := map[placement.Chunk]placement.Mask{}
		err := eachChanged(t, earlier, 0, r, func(c replica.MappedChunk) {
			had[c.Chunk] = c.Mask
			data += r.weight * float64(c.Mask.Len())
		})
		if err == nil && len(had) > 0 {
			err = eachChanged(t, current, base.Epoch, r, func(c replica.MappedChunk) { rewritten += r.weight * float64((c.Mask & had[c.Chunk]).Len()) })
		}
		if err != nil {
			return 0, err
		}
	}
	return Share(1000 * rewritten / max(data, float64(leastData(d)/placement.BlockSize), 1)), nil
}

// chunkRange is the range of chunks [from, to). In a sample, it stands for weight times as many chunks.
type chunkRange struct {
	from, to placement.Chunk
	weight   float64
}

// sample chooses the ranges to measure in a disk of the given size, which holds about "stored" bytes of data. The value 0
// means that the amount is unknown. The ranges are longer in a sparse disk, and cover the whole disk if it has little
// data. Their positions are the same in each measurement, so that chance does not make the results fluctuate.
func sample(size, stored uint64, disk meta.ID) (ranges []chunkRange) {
	chunks := placement.Chunk((size + placement.ChunkSize - 1) / placement.ChunkSize)
	if stored == 0 || stored > size {
		stored = size
	}
	if stored <= sampledBytes {
		return []chunkRange{{0, chunks, 1}}
	}
	random := rand.New(rand.NewPCG(binary.LittleEndian.Uint64(disk[:]), 0))
	for i := range placement.Chunk(sampleRanges) {
		from, to := chunks*i/sampleRanges, chunks*(i+1)/sampleRanges
		length := max(1, placement.Chunk(float64(to-from)*sampledBytes/float64(stored)))
		at := from + placement.Chunk(random.Float64()*float64(to-from-length+1))
		ranges = append(ranges, chunkRange{at, at + length, float64(to-from) / float64(length)})
	}
	return ranges
}

// eachChanged calls f for each chunk of a range that the function changed would list.
func eachChanged(t *job.Task, v *volume.Volume, since placement.Epoch, r chunkRange, f func(replica.MappedChunk)) error {
	for from := r.from; from < r.to; {
		p, err := job.Call(t, func(done func(page, error)) {
			v.ChangedBefore(since, from, r.to, func(found []replica.MappedChunk, next placement.Chunk, err error) { done(page{found, next}, err) })
		})
		if err != nil || p.next == from { // the disk may have shrunk
			return err
		}
		for _, c := range p.found {
			f(c)
		}
		from = p.next
	}
	return nil
}
