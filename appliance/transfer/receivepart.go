package transfer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/volume"
	"petal/placement"
)

// chunksAhead limits how many chunks may be written to a part, counting from the oldest write that is still
// incomplete. After a crash, only the last chunksAhead chunks that were written to the part can therefore be
// incomplete.
const chunksAhead = 512

// A snapshot whose stream names a time in lastYear or later, or before 1970, gets the time of its arrival instead. JSON
// cannot represent the year 10000, so one such snapshot would break every list of snapshots.
const lastYear = 9000

// fillPart returns a part that holds the whole stream in a snapshot. earlier is the part that an earlier attempt has left, or nil.
// After a failure the part stays for the next attempt, unless it is useless or takes the last free space.
func (in *receiving) fillPart(ctx context.Context, earlier *disks.Disk, s *stream.Reader) (*disks.Disk, error) {
	if in.ask.Replica || disks.IsRestoring(in.name) && in.base == nil {
		if err := in.DropParts(ctx, in.name, in.part); err != nil {
			return nil, err
		}
	}
	if earlier != nil && in.mustStartOver(in.Node.State(), earlier) {
		if err := in.DropParts(meta.BindNames(ctx, earlier), in.name, ""); err != nil {
			return nil, err
		}
		earlier = nil
	}
	if earlier == nil {
		if err := in.checkRoom(ctx); err != nil {
			return nil, err
		}
	} else if !in.isImport() && in.wholeOf(in.Node.State(), earlier) != nil {
		return earlier, nil
	}
	part, resumed, err := in.openPart(ctx, earlier)
	if err != nil {
		return nil, apierr.From(err)
	}
	err = in.writePart(meta.BindNames(ctx, part), part, resumed, s)
	now, unusable := in.presentPart(part)
	switch {
	case unusable != nil:
		err = unusable
	case errors.Is(err, syscall.ENOSPC):
		err = in.noRoom()
		if in.ask.Replica { // nobody decides whether a replication is repeated
			in.noteFilled(context.WithoutCancel(ctx), now)
		}
	case !errors.Is(err, errPartChanged):
		return now, badStream(err)
	}
	if now != nil {
		if failed := in.dropPart(context.WithoutCancel(ctx), now); failed != nil {
			in.Log.Warn("the part of a failed transfer could not be deleted", "disk", part.Name, "error", failed)
		}
	}
	return nil, err
}

// presentPart returns the current state of this attempt's part, or nil if it was deleted or renamed. It fails unless the
// attempt can continue with that part.
func (in *receiving) presentPart(part *disks.Disk) (*disks.Disk, error) {
	s := in.Node.State()
	now := s.DiskByID(part.ID)
	switch {
	case now == nil || now.Name != in.part:
		return nil, &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("disk %q was deleted or renamed while it was receiving the stream", in.part),
			Advice: "if no other command is creating the same disk, try again"}
	case s.Stale(now):
		return now, errPartChanged
	}
	return now, nil
}

// demand describes the stream, whose data is stored with the given scheme and classes.
func (in *receiving) demand(kind placement.Scheme, classes placement.Classes) Demand {
	return Demand{Disk: in.name, Base: in.h.SinceID, Bytes: in.ask.Needs, Scheme: kind, Classes: classes}
}

func (in *receiving) noteFilled(ctx context.Context, part *disks.Disk) {
	if s := in.Node.State(); s.Family(part.Family) != nil {
		g := s.PlacementOf(part.Family)
		in.NoteFilled(ctx, in.demand(g.Scheme, g.Classes), part)
	}
}

// checkRoom refuses a stream whose sender has announced more data than fits, and a replication that would fail as before.
func (in *receiving) checkRoom(ctx context.Context) error {
	s := in.Node.State()
	if in.ask.Needs == 0 && !in.ask.Replica {
		return nil
	}
	if d := s.Disk(in.name); d != nil {
		g := s.PlacementOf(d.Family)
		return in.CheckRoom(ctx, in.demand(g.Scheme, g.Classes))
	}
	scheme, classes, err := in.Layout(context.Background(), nil, in.ask.Scheme, in.ask.Class, in.ask.SealedClass) // without its warnings
	if err != nil {
		return err
	}
	kind, err := placement.ParseScheme(cmp.Or(scheme, s.DefaultScheme()))
	if err != nil {
		return nil // the cluster refuses an invalid scheme
	}
	return in.CheckRoom(ctx, in.demand(kind, classes))
}

func (in *receiving) noRoom() error {
	return &api.Error{Kind: api.NoSpace, Code: api.DriveFilled,
		Message: fmt.Sprintf("there is not enough space for disk %q: a drive is nearly full, and its remaining space is reserved for hosts",
			disks.WithoutTemporarySuffix(in.name)),
		Advice: "the transfer has given its space back; add a drive, or delete unneeded snapshots or other data; then try again"}
}

// wholeOf returns the snapshot that marks a part as complete, or nil.
func (in *receiving) wholeOf(s *meta.State, part *disks.Disk) *disks.Snapshot {
	for _, x := range s.Snapshots(part.ID) {
		if ContentsID(x) == in.h.ID {
			return x
		}
	}
	return nil
}

// writePart writes the stream to a part, and takes a snapshot of the part. resumed is the result of openPart.
func (in *receiving) writePart(ctx context.Context, part *disks.Disk, resumed bool, s *stream.Reader) error {
	if err := in.resizePart(ctx, part, in.h.Size); err != nil {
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
	usable := func() error {
		_, err := in.presentPart(part)
		return err
	}
	lossy, err := writeStream(ctx, v, s, earlier, in.Node.State().Supports(change.MovingMerges), usable)
	if err != nil {
		return err
	}
	if err := in.resizePart(ctx, part, s.Size()); err != nil {
		return err
	}
	whole := cluster.CutDisk{Disk: in.part, Snapshot: cmp.Or(in.h.Snapshot, completeName)}
	if id, err := hex.DecodeString(strings.ReplaceAll(in.h.Cut, "-", "")); err == nil && len(id) == len(whole.OfCut) {
		whole.OfCut = meta.ID(id)
		if in.h.Created.Year() < lastYear && in.h.Created.Unix() > 0 {
			whole.Created = in.h.Created
		}
	}
	labels := []string{disks.ReceivedLabel + in.h.ID}
	if loss := cmp.Or(in.h.Loss, &stream.Loss{}); lossy || loss.Unreadable || !loss.Since.IsZero() {
		labels = append(labels, lossLabel)
	} else if loss.Cleared {
		labels = append(labels, clearedLabel)
	}
	if in.h.Loss != nil && in.Node.State().Supports(change.TravellingLoss) {
		whole.SourceLost, whole.SourceLastWrites = &in.h.Loss.Since, in.h.Loss.LastWrites
	}
	_, err = in.Cut(ctx, []cluster.CutDisk{whole}, labels)
	return err
}

// mustStartOver reports whether the part that an earlier attempt has left is unusable. There are five possible reasons:
//   - Another sender has written the part, and its data cannot be trusted.
//   - The base snapshot has moved to another family since the part was cloned from it. The requested disk can
//     only take over a snapshot from its own family.
//   - The part has lost data or was changed since its creation; see disks.TransferKey.
//   - An administrator has given a snapshot of the part the name that the stream needs.
//   - The part would become a replica in another class than the sender now requests. A replica cannot change its class.
func (in *receiving) mustStartOver(s *meta.State, part *disks.Disk) bool {
	now := s.DiskByID(part.ID)
	if now == nil {
		return true
	}
	nameTaken := s.Snapshot(now.ID, in.h.Snapshot) != nil && in.wholeOf(s, now) == nil
	return now.Sender != in.sender || in.base != nil && now.Family != in.base.Family || s.Stale(now) || nameTaken || in.hasOtherClass(now)
}

// hasOtherClass reports whether the part of a new replica is outside the requested classes.
func (in *receiving) hasOtherClass(part *disks.Disk) bool {
	s := in.Node.State()
	family := s.Family(part.Family)
	if !in.ask.Replica || family == nil || s.Disk(in.name) != nil {
		return false
	}
	has := s.GMap(family.GMap).Classes
	return !isIn(api.Disk{Class: has.Copies.String(), SealedClass: has.Shards.String()}, in.ask)
}

// isIn reports whether a disk is in the classes that a request names. Without a sealed class, the class applies to all data.
func isIn(d api.Disk, ask api.Receive) bool {
	return d.HasClasses(ask.Class, cmp.Or(ask.SealedClass, ask.Class))
}

func (in *receiving) resizePart(ctx context.Context, part *disks.Disk, size uint64) error {
	part, err := in.presentPart(part)
	if err != nil || part.Size == size {
		return err
	}
	_, err = in.Node.UpdateDisk(ctx, in.part, cluster.DiskChange{Size: &size, Shrink: true})
	return err
}

// Reached returns the offset at which the sender of an interrupted stream can resume.
func (r *Receiver) Reached(ctx context.Context, disk, sender string, of api.Reached) (api.Offset, error) {
	h, state := stream.Header{ID: of.ID, SinceID: of.Since}, r.Node.State()
	in := &receiving{Receiver: r, name: disk, sender: sender, part: PartName(disk, h), h: h,
		ask: api.Receive{Replica: true, Class: of.Class, SealedClass: of.SealedClass}}
	part, d := state.Disk(in.part), state.Disk(disk)
	if of.Since != "" && d != nil {
		in.base = in.findBase(state, d)
	}
	if part == nil || of.Since != "" && in.base == nil || in.mustStartOver(state, part) {
		return api.Offset{}, nil
	}
	if in.wholeOf(state, part) != nil {
		return api.Offset{Offset: part.Size}, nil
	}
	at, err := in.reached(ctx, part)
	return api.Offset{Offset: at}, apierr.From(err)
}

// reached returns the offset below which a part is certainly complete, even after a crash.
func (in *receiving) reached(ctx context.Context, part *disks.Disk) (uint64, error) {
	v, err := in.Node.Volume(part.ID)
	if err != nil {
		return 0, err
	}
	c := &contents{node: in.Node, disk: part, since: in.base, volume: v}
	var last []api.Range // the fewest trailing ranges that cover chunksAhead chunks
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
	at := last[0].Offset
	for _, x := range in.Node.State().ListLost() { // unreadable blocks are listed like data
		if x.Disk.ID == part.ID && x.Snapshot == nil {
			at = min(at, firstLostChunk(x))
		}
	}
	return at, nil
}

// firstLostChunk returns an offset below which a disk has no lost blocks.
func firstLostChunk(x disks.LostData) uint64 {
	if len(x.Runs) == 0 {
		return 0
	}
	return x.Runs[0].First / placement.BlocksPerChunk * placement.ChunkSize
}

// chunksOf returns the number of chunks that a range touches.
func chunksOf(offset, length uint64) uint64 {
	return (offset+length-1)/placement.ChunkSize - offset/placement.ChunkSize + 1
}

// writeStream writes a stream to a part. If an earlier attempt has written to the part, the argument earlier
// selects that data; otherwise it is nil. marksLost is true if the cluster can mark blocks as lost. The result
// lossy reports whether the stream has marked any. An error of usable, which is called for each frame, ends the stream.
func writeStream(ctx context.Context, v *volume.Volume, s *stream.Reader, earlier *contents, marksLost bool, usable func() error) (lossy bool, _ error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	w := &streamWriter{do: func(x stream.Extent) error { return writeExtent(v, x) }, fail: fail, ahead: make(chan struct{}, chunksAhead)}
	write := w.write
	if earlier != nil {
		check := newVerifier(ctx, earlier, s.Header.From, w)
		defer check.stop()
		write = check.write
	}
	err := stream.InOrder(ctx, framesAhead, frames(s), stream.Frame.Extents, func(list []stream.Extent) error {
		for _, x := range list {
			if lossy = lossy || x.Lost; x.Lost && !marksLost {
				return errCannotLose
			}
			if err := write(ctx, x); err != nil {
				return err
			}
		}
		return usable()
	})
	if err == nil { // if the stream is resumed, an empty extent at the end makes the verifier check the rest of the disk
		err = write(ctx, stream.Extent{Offset: s.Size()})
	}
	w.all.Wait()
	return lossy, cmp.Or(context.Cause(ctx), err)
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

// streamWriter starts writes in order, and keeps up to chunksAhead chunks in flight.
type streamWriter struct {
	do    func(stream.Extent) error
	fail  context.CancelCauseFunc // cancels the stream
	ahead chan struct{}           // holds one element for each chunk since the oldest incomplete write
	last  chan struct{}           // closed when all started writes are complete; nil before the first
	all   sync.WaitGroup
}

// write starts to write an extent. It blocks while the window is full.
func (w *streamWriter) write(ctx context.Context, x stream.Extent) error {
	const most = chunksAhead / 4 * placement.ChunkSize // bytes of one write
	for x.Length > 0 {
		part := stream.Extent{Offset: x.Offset, Length: min(x.Length, most), Lost: x.Lost}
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
			if err := retry(ctx, streamTimeout, func() error { return w.do(part) }); err != nil {
				w.fail(err) // no further write starts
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
	if x.Lost {
		return loseExtent(v, x)
	}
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

// An interrupted stream resumes in the part that the earlier attempt has left. Where the new stream overlaps
// the data in that part, a verifier compares the two and writes only the differences.
//
// A stream of a snapshot always has the same contents, so all its attempts can share one part. An import is
// different: its source may have changed, and the earlier attempt may still be writing. An import therefore
// continues in a clone of the earlier part. It deletes the earlier part, which stops the earlier attempt.

// isImport reports whether the source of the stream is not a snapshot, and so may change between attempts.
func (in *receiving) isImport() bool { return in.h.Snapshot == "" && in.h.From == 0 }

// openPart creates the part, unless the stream can continue in that of an earlier attempt, which may be nil. The second result
// is true if the part holds data of an earlier attempt.
func (in *receiving) openPart(ctx context.Context, earlier *disks.Disk) (part *disks.Disk, resumed bool, err error) {
	state, reached := in.Node.State(), uint64(0)
	if part = earlier; part != nil && !in.isImport() {
		if reached, err = in.reached(ctx, part); err != nil {
			return nil, false, err
		}
	}
	switch {
	case in.h.From > reached:
		return nil, false, &api.Error{Kind: api.Unavailable, Advice: "send the stream again from that point",
			Message: fmt.Sprintf("the stream begins at offset %d, but data has arrived only up to offset %d", in.h.From, reached)}
	case part != nil && !in.isImport():
		in.Log.Info("resuming a stream", "disk", in.name, "offset", reached)
		return part, true, nil
	case in.base != nil:
		part, err = in.Node.CreateDisk(meta.BindSnapshot(ctx, &disks.Disk{Name: in.name, ID: in.base.Disk}, in.base), cluster.DiskSpec{
			Name: in.part, FromDisk: in.name, FromSnapshot: in.base.Name, Sender: in.sender, Labels: state.TransferLabels(state.Family(in.base.Family))})
		return part, false, err
	}
	scheme, classes, err := in.Layout(ctx, nil, in.ask.Scheme, in.ask.Class, in.ask.SealedClass)
	if err != nil {
		return nil, false, err
	}
	if in.isImport() {
		if part = in.cloneEarlierPart(ctx, scheme, classes); part != nil {
			in.Log.Info("resuming an import; verifying the data of the earlier attempt", "disk", in.name)
			return part, true, in.DropParts(ctx, in.name, in.part)
		}
		if err := in.DropParts(ctx, in.name, ""); err != nil {
			return nil, false, err
		}
	}
	home, err := in.Home(in.Node.State(), nil, classes.Copies, in.ask.Home)
	if err != nil {
		return nil, false, err
	}
	part, err = in.Node.CreateDisk(ctx, cluster.DiskSpec{Name: in.part, Size: in.h.Size, BlockSize: in.h.BlockSize, Scheme: scheme, Classes: &classes,
		Home: home, Sender: in.sender, Labels: state.TransferLabels(nil)})
	return part, false, err
}

// cloneEarlierPart creates the part as a clone of an earlier attempt's part, which must have the same size,
// block size, scheme, classes and home. It returns nil if there is no such part or cloning fails; the import then
// starts from the beginning.
func (in *receiving) cloneEarlierPart(ctx context.Context, scheme string, classes placement.Classes) (part *disks.Disk) {
	s := in.Node.State()
	scheme = cmp.Or(scheme, s.DefaultScheme())
	for _, d := range s.Disks() {
		if !isPartOf(d, in.name) || d.Name == in.part || d.Sender != in.sender {
			continue
		}
		g := s.PlacementOf(d.Family)
		if d.Size != in.h.Size || d.BlockSize != in.h.BlockSize || g.Scheme.String() != scheme || g.Classes != classes || d.Loss != (disks.Loss{}) {
			continue
		}
		if home, err := in.Home(s, d, classes.Copies, in.ask.Home); err != nil || home != s.HomeOf(d) {
			continue
		}
		ctx := meta.BindNames(ctx, d)
		err := in.WithSnapshot(ctx, d.Name, "resume", func(snapshot string) (err error) {
			part, err = in.Node.CreateDisk(ctx, cluster.DiskSpec{Name: in.part, FromDisk: d.Name, FromSnapshot: snapshot,
				Labels: s.TransferLabels(s.Family(d.Family))})
			return err
		})
		if err != nil {
			in.Log.Warn("an import cannot resume, and starts from the beginning", "disk", in.name, "error", err)
		}
		break
	}
	return part
}

// errPartChanged is the error for a part that is stale, or has changed in a place where an incremental stream has no change.
var errPartChanged = &api.Error{Kind: api.Unavailable, Advice: "run the command again; it starts from the beginning",
	Message: "the transfer cannot continue, because its temporary disk has lost data or was changed"}

// verifier writes a stream to a part that already holds data. It skips matching data, and erases data that is
// not in the stream.
type verifier struct {
	part *contents
	w    *streamWriter
	next func() (api.Range, error, bool) // lists the ranges that the part held before
	stop func()                          // ends that listing

	at      uint64        // everything below this offset is done
	held    api.Range     // the last range that v.next has returned
	heldEnd atomic.Uint64 // end of v.held, for the writer's goroutines
}

// newVerifier returns a verifier that starts at offset from. It makes w compare data before writing it.
func newVerifier(ctx context.Context, part *contents, from uint64, w *streamWriter) *verifier {
	v := &verifier{part: part, w: w, at: from}
	v.next, v.stop = iter.Pull2(part.changed(ctx, from))
	write := w.do
	w.do = func(x stream.Extent) error {
		if x.Data != nil && x.Offset < v.heldEnd.Load() {
			if has, err := part.read(nil, api.Range{Offset: x.Offset, Length: x.Length}); err == nil && bytes.Equal(has, x.Data) {
				return nil
			}
		}
		return write(x)
	}
	return v
}

// write erases the part's data between the previous extent and x, and then starts to write x.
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
