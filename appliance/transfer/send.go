package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/volume"
	"petal/cluster/waits/cause"
)

// framesAhead is how many frames of a stream are processed concurrently. Each takes a few MiB.
const framesAhead = 4

// readingAhead has an element for each stream of a client that processes framesAhead frames. Further streams process one at a
// time, so that slow clients hold little memory and make nobody wait. The streams of jobs do not count.
var readingAhead = make(chan struct{}, 8)

// rangesInFlight is how many ranges of a frame are read concurrently. A read waits only briefly for its turn at a drive, so this also
// limits what a stream of scattered blocks takes from hosts that saturate the drives.
const rangesInFlight = 16

// ContentsID returns an identifier of a snapshot's contents that is the same in every cluster.
func ContentsID(x *disks.Snapshot) string {
	for _, l := range x.Labels {
		if id, ok := strings.CutPrefix(l, disks.ReceivedLabel); ok {
			return id
		}
	}
	return meta.UUID(x.AsDisk().ID)
}

// Send writes a stream of a snapshot, or of its changes since another one, beginning at the given offset. of.Snapshot
// must be set. If the argument secrets is true, the stream includes the disk's CHAP accounts. progress may be nil.
func Send(ctx context.Context, node *cluster.Node, disk string, of api.Contents, from uint64, secrets bool, to io.Writer, progress progressFunc) error {
	c, err := openContents(node, disk, of)
	if err != nil {
		return err
	}
	return c.send(ctx, from, secrets, to, progress)
}

// sendSince is Send for snapshots that the named job has chosen in an earlier state. It finds them by their cuts,
// because their names, and that of the disk, may mean others by now. base is nil for a full stream.
func sendSince(ctx context.Context, node *cluster.Node, job string, x, base *disks.Snapshot, from uint64, secrets bool, to io.Writer,
	progress progressFunc,
) error {
	s := node.State()
	d, now, since := s.DiskByID(x.Disk), health.SnapshotOfCut(s, x.Disk, x.Cut), base
	if base != nil {
		since = health.SnapshotOfCut(s, x.Disk, base.Cut)
	}
	if d == nil || now == nil || base != nil && since == nil {
		return apierr.From(fmt.Errorf("snapshot %s or its base: %w", x.Name, change.ErrStale))
	}
	of := api.Contents{Snapshot: now.Name}
	if since != nil {
		of.Since = since.Name
	}
	c, err := contentsOf(node, s, d, of)
	if err != nil {
		return err
	}
	c.job = job
	return c.send(ctx, from, secrets, to, progress)
}

func (c *contents) send(ctx context.Context, from uint64, secrets bool, to io.Writer, progress progressFunc) error {
	node, disk, name := c.node, c.disk.Name, c.snapshot.Name
	h := stream.Header{Disk: disk, Snapshot: name, ID: ContentsID(c.snapshot), Size: c.snapshot.Size,
		BlockSize: c.disk.BlockSize, Created: c.snapshot.Created, Cut: meta.UUID(c.snapshot.Cut), From: from}
	h.Access = accessOf(node, c.disk, secrets)
	if secrets {
		h.Replaced = node.State().ReplacedSecrets()
	}
	h.Loss = &stream.Loss{Since: c.snapshot.LostSince, LastWrites: c.snapshot.LastWrites, Unreadable: mayBeUnreadable(node.State(), c.snapshot)}
	if c.since != nil {
		h.Since, h.SinceID = c.since.Name, ContentsID(c.since)
		h.Loss.Cleared = followsLoss(node.State(), c.since, c.snapshot)
	}
	w, err := stream.NewWriter(to, h)
	if err != nil {
		return err
	}
	pack := func(batch []api.Range) (*packedFrame, error) {
		if progress != nil && len(batch) > 0 {
			progress(batch[0].Offset, lengthOf(batch))
		}
		if err := ownProcessors.await(ctx, lengthOf(batch), node.Waits.CommandRate); err != nil {
			return nil, err
		}
		return c.pack(ctx, batch)
	}
	ahead := framesAhead
	if c.job == "" {
		select {
		case readingAhead <- struct{}{}:
			defer func() { <-readingAhead }()
		default:
			ahead = 1
		}
	}
	err = stream.InOrder(ctx, ahead, batches(c.changed(ctx, from)), pack, func(p *packedFrame) error {
		if p == nil {
			return nil
		}
		defer p.memory.Release()
		return w.Add(p.Packed)
	})
	if errors.Is(err, volume.ErrClosed) && node.State().Snapshot(c.disk.ID, name) == nil {
		if _, temporary := c.snapshot.Owner(); temporary && node.State().DiskByID(c.disk.ID) != nil {
			return &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("the temporary snapshot of disk %q was deleted during the export", disk),
				Advice: "try again; this happens when the node loses contact with the other nodes"}
		}
		return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("snapshot %s@%s was deleted while it was being sent", disk, name),
			Advice: "send another snapshot"}
	}
	if bad, ok := errors.AsType[*volume.MediumError](err); ok {
		return unreadable(c, bad)
	}
	if err == nil {
		err = c.confirmLoss(ctx)
	}
	if err != nil {
		return apierr.From(err)
	}
	return w.End()
}

// unreadable returns the error for a block that prevents a disk from being exported, sent or replicated.
func unreadable(c *contents, bad *volume.MediumError) error {
	what := fmt.Sprintf("%d bytes at offset %d of disk %q cannot be read", bad.N, bad.Off, c.disk.Name)
	if bad.Offline {
		return &api.Error{Kind: api.Unavailable, Message: what + ": their only copy is on a drive that is out of service",
			Advice: "`petal status --cluster` names the drive; try again when it is back"}
	}
	if bad.Final {
		return &api.Error{Kind: api.Internal, Message: what + ": they are lost, and sending the snapshot could overwrite a good copy at the receiver",
			Advice: "`petal status` lists the lost ranges; overwrite them from a host, then send a new snapshot; " +
				"`petal backup now --full` backs up the rest"}
	}
	what += ": they are damaged, and no node that is up has a good copy"
	s := c.node.State()
	family, _ := c.location(s)
	if f := s.Family(family); f != nil && s.AwaitsCopies(f.GMap) {
		return &api.Error{Kind: api.Internal, Message: what,
			Advice: "a node or drive that is out of service may have one; `petal status --cluster` names it; bring it back, and try again. " +
				"If it will never return, give it up with `petal cluster accept-loss NODE`"}
	}
	return &api.Error{Kind: api.Internal, Message: what,
		Advice: "`petal cluster scrub now --wait` lists all damaged blocks; overwrite them from a host, " +
			"and repeat the command with the disk or a new snapshot. " +
			"Alternatively, try again after `petal status` lists the blocks as lost: petal then marks them as unreadable and sends the remaining data; " +
			"an export needs --zero-lost for that. " +
			"If that fails too, make a `petal disk copy`, and use the copy"}
}

// batches groups and splits ranges so that each batch fits into one frame.
func batches(in iter.Seq2[api.Range, error]) iter.Seq2[[]api.Range, error] {
	return func(yield func([]api.Range, error) bool) {
		var batch []api.Range
		free := uint64(stream.MaxData)
		for r, err := range in {
			if err != nil {
				yield(nil, err)
				return
			}
			for r.Length > 0 {
				part := api.Range{Offset: r.Offset, Length: min(r.Length, free)}
				r.Offset, r.Length, free = r.Offset+part.Length, r.Length-part.Length, free-part.Length
				batch = append(batch, part)
				if free == 0 {
					if !yield(batch, nil) {
						return
					}
					batch, free = nil, stream.MaxData
				}
			}
		}
		if batch != nil {
			yield(batch, nil)
		}
	}
}

// packedFrame is a frame with the buffer that holds it.
type packedFrame struct {
	stream.Packed
	memory *stream.Buffer
}

// pack reads ranges and packs them into a frame. A full stream omits zeros, so the ranges may contain nothing
// to send. In that case pack returns nil.
func (c *contents) pack(ctx context.Context, batch []api.Range) (*packedFrame, error) {
	plain := stream.Borrow()
	defer plain.Release()
	var list []stream.Extent
	err := c.query(ctx, streamTimeout, func() error {
		list = nil
		data, err := c.read(plain[:], batch...)
		if _, unreadable := errors.AsType[*volume.MediumError](err); unreadable {
			list, err = c.extentsAround(ctx, batch...)
			return err
		}
		if err != nil {
			return err
		}
		c.wasRead(batch...)
		for _, r := range batch {
			list, data = slices.AppendSeq(list, stream.Split(r.Offset, data[:r.Length])), data[r.Length:]
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(x stream.Extent) bool { return x.Data == nil && !x.Lost && c.since == nil })
	if len(list) == 0 {
		return nil, nil
	}
	memory := stream.Borrow()
	return &packedFrame{stream.PackInto(memory[:], list), memory}, nil
}

func lengthOf(batch []api.Range) (bytes int) {
	for _, r := range batch {
		bytes += int(r.Length)
	}
	return bytes
}

// read reads ranges concurrently, and returns their data in one slice. That uses the given memory if it is large enough.
func (c *contents) read(memory []byte, batch ...api.Range) ([]byte, error) {
	data := slices.Grow(memory[:0], lengthOf(batch))[:lengthOf(batch)]
	errs := make([]error, len(batch))
	var all sync.WaitGroup
	all.Add(len(batch))
	rest, from, slots := data, c.volume.ForJob(cmp.Or(c.job, cause.Transfer)), make(chan struct{}, rangesInFlight)
	for i, r := range batch {
		into := rest[:r.Length]
		rest = rest[r.Length:]
		slots <- struct{}{}
		from.Read(r.Offset, int(r.Length), func(vec [][]byte, loan any, err error) {
			defer all.Done()
			<-slots
			if errs[i] = err; err != nil {
				return
			}
			for _, part := range vec {
				into = into[copy(into, part):]
			}
			clear(into) // whatever the read has not filled holds the data of another disk
			c.volume.Release(loan)
		})
	}
	all.Wait()
	return data, errors.Join(errs...)
}

const (
	streamTimeout = time.Minute            // how long a stream waits for unavailable data
	listTimeout   = 10 * time.Second       // the same for a listing; long enough for a failover
	streamPause   = 200 * time.Millisecond // between two attempts
)

// retry calls a function, and calls it again as long as it fails for a reason that may be temporary. It gives up
// after the timeout. An *api.Error is never treated as temporary.
func retry(ctx context.Context, timeout time.Duration, do func() error) error {
	for end := time.Now().Add(timeout); ; {
		err := do()
		if errorKind(err) != "" || !job.Temporary(err) || time.Now().After(end) {
			return err
		}
		select {
		case <-time.After(streamPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// accessOf returns the access rules of a disk for the header of a stream, or nil if it has none. If the disk requires
// CHAP but the argument secrets is false, the rules admit nobody (Closed).
func accessOf(node *cluster.Node, d *disks.Disk, secrets bool) *grant.Rules {
	s := node.State()
	g, _, err := node.Targets.GuardOf(s, d)
	switch g = cluster.Portable(s, g); {
	case err != nil: // the data can be sent even if the secrets cannot be read
		return &grant.Rules{Closed: true}
	case g == nil:
		return nil
	case len(g.Accounts) > 0 && !secrets:
		return &grant.Rules{Closed: true}
	}
	return g
}
