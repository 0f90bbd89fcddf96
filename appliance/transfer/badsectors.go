package transfer

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster/badsector"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/volume"
	"petal/placement"
)

// A stream skips a block after read errors only if its own reads have kept failing. A scrub's finding does not prove that the
// block lies in a bad sector, because a host may have rewritten it since.

// sectorPatience returns how long a drive must fail to read a block before a stream skips it. That is longer than a drive that reads
// nothing at all takes to fail its brick. With the default times, it is shorter than a receiver waits for a silent stream.
func (c *contents) sectorPatience() time.Duration { return c.node.Times().Current().GiveUp() * 3 / 5 }

// snapshotErrors holds the read errors of the snapshots that have had some. They outlive a stream, so that the next attempt continues
// the wait if the receiver has lost patience.
var snapshotErrors = struct {
	sync.Mutex
	of    map[snapshotID]*badsector.Errors
	began time.Time // the zero of their clock
}{of: map[snapshotID]*badsector.Errors{}, began: time.Now()}

type snapshotID struct{ disk, cut meta.ID }

// readErrors returns the read errors of the selected snapshot, and forgets those of deleted snapshots.
func (c *contents) readErrors() *badsector.Errors {
	s, id, all := c.node.State(), snapshotID{c.disk.ID, c.snapshot.Cut}, &snapshotErrors
	all.Lock()
	defer all.Unlock()
	maps.DeleteFunc(all.of, func(x snapshotID, _ *badsector.Errors) bool { return health.SnapshotOfCut(s, x.disk, x.cut) == nil })
	if all.of[id] == nil {
		all.of[id] = new(badsector.Errors)
	}
	return all.of[id]
}

// lasts records a read error, and reports whether all its blocks have been failing for sectorPatience.
func (c *contents) lasts(bad *volume.MediumError) bool {
	chunk, failed := bad.Blocks()
	return c.readErrors().Lasting(placement.Key{Chunk: chunk}, c.volume.Family(), failed, time.Since(snapshotErrors.began), c.sectorPatience()) == failed
}

// awaitSector waits between two attempts to read a range that has been failing for the given time. Meanwhile it reads the later blocks
// that the scrubs list as lost, so that their times run concurrently, and the stream does not wait for each in turn. It also reads those
// of the same chunk that have failed before, because a scrub's list can be incomplete, and their times must end if they have recovered.
func (c *contents) awaitSector(ctx context.Context, bad *volume.MediumError, waited time.Duration) error {
	pause, cancel := context.WithTimeout(ctx, badsector.Pause(waited, c.sectorPatience()))
	defer cancel()
	size, others := c.volume.Size(), listedLost(c.node.State(), c.volume.Family())
	chunk, _ := bad.Blocks()
	others = appendOffsets(others, chunk, c.readErrors().Failing(placement.Key{Chunk: chunk}))
	slices.Sort(others)
	for _, at := range slices.Compact(others) {
		if at < bad.Off+bad.N || at >= size || pause.Err() != nil {
			continue
		}
		_, err := c.read(nil, api.Range{Offset: at, Length: min(placement.BlockSize, size-at)})
		if later, ok := errors.AsType[*volume.MediumError](err); ok && later.Drive {
			c.lasts(later)
		} else if err == nil {
			c.wasRead(api.Range{Offset: at, Length: 1})
		}
	}
	<-pause.Done()
	return ctx.Err()
}

// wasRead forgets the read errors of some ranges.
func (c *contents) wasRead(ranges ...api.Range) {
	snapshotErrors.Lock()
	errs := snapshotErrors.of[snapshotID{c.disk.ID, c.snapshot.Cut}]
	snapshotErrors.Unlock()
	if errs == nil {
		return
	}
	for _, r := range ranges {
		for at := r.Offset; at < r.Offset+r.Length; at += placement.BlockSize {
			errs.End(placement.Key{Chunk: placement.Chunk(at / placement.ChunkSize)}, 1<<(at%placement.ChunkSize/placement.BlockSize))
		}
	}
}

// listedLost returns the offsets of the blocks that the last scrubs list as lost in any epoch of a family.
func listedLost(s *meta.State, family placement.Family) (offsets []uint64) {
	f := s.Family(family)
	if f == nil {
		return nil
	}
	for _, link := range s.LinksIn(f.GMap) {
		for _, x := range s.Scrubbed(link).Findings {
			if x.Kind == layout.FoundLost && x.Family == family {
				offsets = appendOffsets(offsets, x.Chunk, x.Mask)
			}
		}
	}
	return offsets
}

// appendOffsets appends the offsets, in bytes, of some blocks of a chunk.
func appendOffsets(offsets []uint64, chunk placement.Chunk, blocks placement.Mask) []uint64 {
	for i := range blocks.All() {
		offsets = append(offsets, uint64(chunk)*placement.ChunkSize+uint64(i)*placement.BlockSize)
	}
	return offsets
}
