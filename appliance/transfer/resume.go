package transfer

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"
	"sync/atomic"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/meta"
)

// A stream that was cut short resumes over the part that the earlier attempt left. Nothing in that part is trusted
// where the new stream covers it: a verifier compares both, and writes what differs.
//
// A stream of a snapshot has the same contents every time, so its attempts share one part. The source of an import may
// have changed, and the earlier attempt may still be writing. So an import continues in a clone of the earlier part,
// and deletes that part, which ends the earlier attempt.

// isImport reports whether the stream comes from something else than a snapshot, whose contents could change.
func (in *receiving) isImport() bool { return in.h.Snapshot == "" && in.h.From == 0 }

// openPart returns the part to which the stream goes, and whether it holds data of an earlier attempt.
func (in *receiving) openPart(ctx context.Context) (part *meta.Disk, resumed bool, err error) {
	reached := uint64(0)
	if part = in.Node.State().Disk(in.part); part != nil && !in.isImport() {
		if reached, err = in.reached(ctx, part); err != nil {
			return nil, false, err
		}
	}
	switch {
	case in.h.From > reached:
		return nil, false, &api.Error{Kind: api.Unavailable, Advice: "send it again from there",
			Message: fmt.Sprintf("the stream begins at offset %d, and only what lies before %d has come", in.h.From, reached)}
	case part != nil && !in.isImport():
		in.Log.Info("a stream goes on", "disk", in.name, "offset", reached)
		return part, true, nil
	case in.base != nil:
		part, err = in.Node.CreateDisk(ctx, cluster.DiskSpec{Name: in.part, FromDisk: in.name, FromSnapshot: in.base.Name})
		return part, false, err
	}
	scheme := in.Scheme(ctx, in.ask.Scheme)
	if in.isImport() {
		if part = in.cloneEarlierPart(ctx, scheme); part != nil {
			in.Log.Info("an import resumes, and verifies the data of the earlier attempt", "disk", in.name)
			return part, true, in.DropParts(ctx, in.name, in.part)
		}
		if err := in.DropParts(ctx, in.name, ""); err != nil {
			return nil, false, err
		}
	}
	part, err = in.Node.CreateDisk(ctx, cluster.DiskSpec{Name: in.part, Size: in.h.Size, BlockSize: in.h.BlockSize, Scheme: scheme})
	return part, false, err
}

// cloneEarlierPart creates the part as a clone of one that an earlier attempt left, if that has the right size, block
// size and scheme. It returns nil if there is none or cloning fails: the import then starts with an empty part.
func (in *receiving) cloneEarlierPart(ctx context.Context, scheme string) (part *meta.Disk) {
	s := in.Node.State()
	scheme = cmp.Or(scheme, meta.DefaultScheme(s))
	for _, d := range s.Disks() {
		if !meta.IsPart(d.Name) || !strings.HasPrefix(d.Name, partsOf(in.name)) || d.Name == in.part {
			continue
		}
		if d.Size != in.h.Size || d.BlockSize != in.h.BlockSize || s.GMap(s.Family(d.Family).GMap).Scheme.String() != scheme || !d.LostSince.IsZero() {
			continue
		}
		err := in.WithSnapshot(ctx, d.Name, "resume", func(snapshot string) (err error) {
			part, err = in.Node.CreateDisk(ctx, cluster.DiskSpec{Name: in.part, FromDisk: d.Name, FromSnapshot: snapshot})
			return err
		})
		if err != nil {
			in.Log.Warn("an import cannot resume, and starts from the beginning", "disk", in.name, "error", err)
		}
		break
	}
	return part
}

// errPartChanged ends a stream of changes whose part has a change that the stream does not have.
var errPartChanged = &api.Error{Kind: api.Unavailable, Advice: "that data is deleted now: run the command again",
	Message: "the data that an earlier attempt left has been modified"}

// verifier writes a stream to a part that holds data already. It skips data that the part has, and erases data that
// the stream does not have.
type verifier struct {
	part *contents
	w    *streamWriter
	next func() (api.Range, error, bool) // lists what the part held before
	stop func()                          // ends that listing

	at      uint64        // all before this offset has been dealt with
	held    api.Range     // the last range that next has returned
	heldEnd atomic.Uint64 // its end, for the goroutines of w
}

// newVerifier returns a verifier of all that lies at or after from. It makes w compare before it writes.
func newVerifier(ctx context.Context, part *contents, from uint64, w *streamWriter) *verifier {
	v := &verifier{part: part, w: w, at: from}
	v.next, v.stop = iter.Pull2(part.changed(ctx, from))
	write := w.do
	w.do = func(x stream.Extent) error {
		if x.Data != nil && x.Offset < v.heldEnd.Load() {
			if has, err := part.read([]api.Range{{Offset: x.Offset, Length: x.Length}}); err == nil && bytes.Equal(has, x.Data) {
				return nil
			}
		}
		return write(x)
	}
	return v
}

// write erases what the part holds between the previous extent and x, and then begins to write x.
func (v *verifier) write(ctx context.Context, x stream.Extent) error {
	for {
		end := v.held.Offset + v.held.Length
		if from, to := max(v.held.Offset, v.at), min(end, x.Offset); from < to {
			if v.part.since != nil {
				return errPartChanged
			}
			if err := v.w.write(ctx, stream.Extent{Offset: from, Length: to - from}); err != nil {
				return err
			}
		}
		if end > x.Offset+x.Length {
			break
		}
		r, err, more := v.next()
		if err != nil {
			return err
		}
		if !more {
			break
		}
		v.held = r
		v.heldEnd.Store(r.Offset + r.Length)
	}
	v.at = max(v.at, x.Offset+x.Length)
	return v.w.write(ctx, x)
}
