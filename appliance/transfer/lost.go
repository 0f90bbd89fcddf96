package transfer

import (
	"errors"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/cluster/meta"
	"petal/cluster/volume"
	"petal/placement"
)

// A stream marks the blocks that are permanently lost, so that one lost block does not prevent all others
// from being sent. The receiver makes the marked blocks unreadable too.

// extentsAround reads ranges that contain unreadable blocks, and marks those blocks as lost in the result. It fails
// if sendsAsLost does not allow one of those blocks to be marked.
func (c *contents) extentsAround(ranges ...api.Range) (list []stream.Extent, _ error) {
	for _, r := range ranges {
		for r.Length > 0 {
			data, err := c.read([]api.Range{r})
			if err == nil {
				list = slices.AppendSeq(list, stream.Split(r.Offset, data))
				break
			}
			bad, ok := errors.AsType[*volume.MediumError](err)
			if !ok || !c.sendsAsLost(bad) {
				return nil, err
			}
			before, err := c.extentsAround(api.Range{Offset: r.Offset, Length: bad.Off - r.Offset})
			if err != nil {
				return nil, err
			}
			end := min(bad.Off+bad.N, r.Offset+r.Length)
			list = append(append(list, before...), stream.Extent{Offset: bad.Off, Length: end - bad.Off, Lost: true})
			r = api.Range{Offset: end, Length: r.Offset + r.Length - end}
		}
	}
	return list, nil
}

// sendsAsLost reports whether a stream should mark an unreadable range as lost and continue. The range would then
// stay lost at the receiver, even if it was unreadable here only for a moment. The loss must therefore be certain:
// either it is recorded as final, or a scrub has confirmed it. If the loss is not final and a drive has failed to
// read the data, the failure may be temporary, so the scrub must also have ended at least Times.Replace ago.
//
// An incremental stream never marks a gap as lost, because the receiver may have the only good copy of that
// data.
func (c *contents) sendsAsLost(bad *volume.MediumError) bool {
	s := c.node.State()
	x := s.Snapshot(c.disk.ID, c.snapshot.Name)
	if bad.Offline || x == nil {
		return false
	}
	chunk := placement.Chunk(bad.Off / placement.ChunkSize)
	link := s.GMap(s.Family(x.Family).GMap).LinkOf(placement.BucketOf(x.Family, chunk))
	if bad.Final {
		return c.since == nil || !x.Gaps.In(link.Position).Covers(chunk)
	}
	last := s.Scrubbed(link)
	listed := slices.ContainsFunc(last.Findings, func(f meta.Finding) bool {
		return f.Kind == meta.FoundLost && f.Family == x.Family && f.Chunk == chunk
	})
	lasting := !bad.Drive || time.Since(last.Ended).Abs() >= c.node.Times().Current().Replace
	return lasting && last.Awaited == 0 && (listed || last.Lost > 0 && len(last.Findings) == meta.MaxFindings)
}

// errCannotLose refuses a stream with lost blocks if some node of this cluster is too old to mark blocks as
// lost.
var errCannotLose = &api.Error{Kind: api.Invalid, Message: "the snapshot has lost blocks, which only petal 0.3 can receive",
	Advice: "upgrade all nodes of the receiving cluster"}

// loseExtent makes a range of a part unreadable.
func loseExtent(v *volume.Volume, x stream.Extent) error {
	done := make(chan error, 1)
	for off, end := x.Offset, x.Offset+x.Length; off < end; {
		n := min(end-off, placement.ChunkSize-off%placement.ChunkSize)
		v.Lose(off, int(n), func(err error) { done <- err })
		if err := <-done; err != nil {
			return err
		}
		off += n
	}
	return nil
}
