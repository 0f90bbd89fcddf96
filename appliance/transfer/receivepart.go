package transfer

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"sync"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/volume"
	"petal/placement"
)

// chunksAhead is how many chunks a stream may be ahead of its first write that is not done. So if a
// part has data in more chunks than that, all but the last chunksAhead of them are there.
const chunksAhead = 512

// takePart writes the stream to its part and takes the part's snapshot, unless there is one.
func (in *receiving) takePart(ctx context.Context, s *stream.Reader) error {
	if in.ask.Replica {
		if err := in.DropParts(ctx, in.name, in.part); err != nil {
			return err
		}
	}
	part := in.Node.State().Disk(in.part)
	if part != nil && !in.isImport() && (in.Node.State().Snapshot(part.ID, in.snapshotName()) != nil || in.taken()) {
		return nil
	}
	part, resumed, err := in.openPart(ctx)
	if err != nil {
		return apierr.From(err)
	}
	if err := in.resizePart(ctx, in.h.Size); err != nil {
		return err
	}
	v, err := in.Node.Volume(part.ID)
	if err != nil {
		return apierr.From(err)
	}
	var earlier *contents
	if resumed {
		earlier = &contents{node: in.Node, disk: part, since: in.base, volume: v}
	}
	switch err := writeStream(ctx, v, s, earlier); {
	case errors.Is(err, errPartChanged):
		return cmp.Or(in.DropParts(ctx, in.name, ""), err)
	case errors.Is(err, volume.ErrClosed) && in.Node.State().DiskByID(part.ID) == nil:
		return in.partGone()
	case err != nil:
		return badStream(err)
	}
	if err := in.resizePart(ctx, s.Size()); err != nil {
		return err
	}
	whole := cluster.CutDisk{Disk: in.part, Snapshot: in.snapshotName()}
	if id, err := hex.DecodeString(strings.ReplaceAll(in.h.Cut, "-", "")); err == nil && len(id) == len(whole.OfCut) {
		whole.OfCut, whole.Created = meta.ID(id), in.h.Created
	}
	_, err = in.Cut(ctx, []cluster.CutDisk{whole}, []string{ReceivedLabel + in.h.ID})
	return err
}

// resizePart gives the part a size in bytes.
func (in *receiving) resizePart(ctx context.Context, size uint64) error {
	part := in.Node.State().Disk(in.part)
	if part == nil {
		return in.partGone()
	}
	if part.Size == size {
		return nil
	}
	_, err := in.Node.UpdateDisk(ctx, in.part, cluster.DiskChange{Size: &size, Shrink: true})
	return apierr.From(err)
}

// partGone returns the error for a part that was deleted while the stream was arriving.
func (in *receiving) partGone() error {
	return &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("disk %q, to which the stream went, was deleted", in.part),
		Advice: "if no other command is creating the same disk, try again"}
}

// Reached returns the offset before which a part has all of what is being sent.
func (r *Receiver) Reached(ctx context.Context, disk string, of api.Reached) (api.Offset, error) {
	h, state := stream.Header{ID: of.ID, SinceID: of.Since}, r.Node.State()
	in := &receiving{Receiver: r, name: disk, part: PartName(disk, h), h: h}
	part, d := state.Disk(in.part), state.Disk(disk)
	if of.Since != "" && d != nil {
		in.base = in.findBase(state, d)
	}
	if part == nil || of.Since != "" && in.base == nil {
		return api.Offset{}, nil
	}
	if len(state.Snapshots(part.ID)) > 0 {
		return api.Offset{Offset: part.Size}, nil
	}
	at, err := in.reached(ctx, part)
	return api.Offset{Offset: at}, apierr.From(err)
}

// reached returns the offset up to which a part surely has what came before a crash.
func (in *receiving) reached(ctx context.Context, part *meta.Disk) (uint64, error) {
	v, err := in.Node.Volume(part.ID)
	if err != nil {
		return 0, err
	}
	c := &contents{node: in.Node, disk: part, since: in.base, volume: v}
	var last []api.Range // so many that they have chunksAhead chunks at least
	chunks := uint64(0)
	for r, err := range c.changed(ctx, 0) {
		if err != nil {
			return 0, err
		}
		last, chunks = append(last, r), chunks+chunksOf(r.Offset, r.Length)
		for first := chunksOf(last[0].Offset, last[0].Length); chunks-first >= chunksAhead; first = chunksOf(last[0].Offset, last[0].Length) {
			last, chunks = last[1:], chunks-first
		}
	}
	if chunks < chunksAhead {
		return 0, nil
	}
	return last[0].Offset, nil
}

// chunksOf is how many chunks a range touches.
func chunksOf(offset, length uint64) uint64 {
	return (offset+length-1)/placement.ChunkSize - offset/placement.ChunkSize + 1
}

// writeStream writes a stream to a part. earlier is what the part holds from an earlier attempt, or nil if it is new.
func writeStream(ctx context.Context, v *volume.Volume, s *stream.Reader, earlier *contents) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	w := &streamWriter{do: func(x stream.Extent) error { return writeExtent(v, x) }, fail: fail, ahead: make(chan struct{}, chunksAhead)}
	write := w.write
	if earlier != nil {
		check := newVerifier(ctx, earlier, s.Header.From, w)
		defer check.stop()
		write = check.write
	}
	err := inOrder(ctx, framesAhead, frames(s), stream.Frame.Extents, func(list []stream.Extent) error {
		for _, x := range list {
			if err := write(ctx, x); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil { // an empty extent, so that the verifier looks at the rest of the disk
		err = write(ctx, stream.Extent{Offset: s.Size()})
	}
	w.all.Wait()
	return cmp.Or(context.Cause(ctx), err)
}

func frames(s *stream.Reader) iter.Seq2[stream.Frame, error] {
	return func(yield func(stream.Frame, error) bool) {
		for {
			f, err := s.Next()
			if err == io.EOF || !yield(f, err) || err != nil {
				return
			}
		}
	}
}

// streamWriter begins writes in order, up to chunksAhead chunks of them at a time.
type streamWriter struct {
	do    func(stream.Extent) error
	fail  context.CancelCauseFunc // ends it all
	ahead chan struct{}           // has one for each chunk from the first write on that is not done
	last  chan struct{}           // closed when all writes are done that have begun; nil: none has
	all   sync.WaitGroup
}

// write begins to write an extent.
func (w *streamWriter) write(ctx context.Context, x stream.Extent) error {
	const most = chunksAhead / 4 * placement.ChunkSize // bytes of one write
	for x.Length > 0 {
		part := stream.Extent{Offset: x.Offset, Length: min(x.Length, most)}
		if x.Data != nil {
			part.Data, x.Data = x.Data[:part.Length], x.Data[part.Length:]
		}
		x.Offset, x.Length = x.Offset+part.Length, x.Length-part.Length
		n := chunksOf(part.Offset, part.Length)
		for range n {
			select {
			case w.ahead <- struct{}{}:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		before, done := w.last, make(chan struct{})
		w.last = done
		w.all.Go(func() {
			if err := patiently(ctx, streamPatience, func() error { return w.do(part) }); err != nil {
				w.fail(err) // and nothing begins any more
				return
			}
			if before != nil {
				select {
				case <-before:
				case <-ctx.Done():
					return
				}
			}
			for range n {
				<-w.ahead
			}
			close(done)
		})
	}
	return nil
}

func writeExtent(v *volume.Volume, x stream.Extent) error {
	done := make(chan error, 1)
	if x.Data == nil {
		v.Zero(x.Offset, x.Length, true, func(err error) { done <- err })
		return <-done
	}
	vec, loan, err := v.Reserve(x.Offset, len(x.Data))
	if err != nil {
		return err
	}
	for _, part := range vec {
		x.Data = x.Data[copy(part, x.Data):]
	}
	v.Write(loan, true, func(err error) { done <- err })
	return <-done
}
