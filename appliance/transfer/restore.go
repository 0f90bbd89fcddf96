package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
)

// Destination is the cluster that gets a restored disk. An *api.Client is one, and so is a node's own service.
type Destination interface {
	Disk(ctx context.Context, name string) (api.Disk, error)
	ChangeDisk(ctx context.Context, name string, c api.DiskChange) (api.Disk, error)
	DeleteDisk(ctx context.Context, name string, o api.DeleteDisk) error
	Snapshots(ctx context.Context, disk string) ([]api.Snapshot, error)
	DeleteSnapshot(ctx context.Context, disk, name string) error
	Changes(ctx context.Context, disk string, of api.Contents, each func(api.Range) error) error
	Reached(ctx context.Context, disk string, of api.Reached) (api.Offset, error)
	Receive(ctx context.Context, disk string, r api.Receive, from io.Reader) (api.Disk, error)
	Send(ctx context.Context, disk string, of api.Contents, to io.Writer) error
}

// Restore is one attempt to create a disk from a backup, in a command or in the job. It sends the backups of the chain, one after
// the other, to a temporary disk, which it then renames. The disk with the requested name therefore never has the contents of an
// earlier backup. All progress is in the destination, so any process can continue with a new Restore.
type Restore struct {
	Chain    *backup.Chain
	Salvage  bool // as in the options of Chain
	Disk     api.RestoredDisk
	Layout   *stream.Layout // from Inherit; may be nil
	Snapshot string         // names the snapshot of the new disk; the default is the name that it had

	// Progress, if not nil, is called as in backup.ReadOptions, and Skipped instead for whole backups that an earlier attempt has sent.
	Progress, Skipped func(bytes uint64)

	to      Destination
	lost    []api.Range
	losses  *backup.Losses // nil if the manifests show that no blocks are lost
	resumed bool           // an earlier attempt has sent a part of the data
}

func (r *Restore) last() backup.Backup { return r.Chain.Backups[len(r.Chain.Backups)-1] }

// Run returns the new disk, which is durable and not exported. A disk that already has both the requested name and ID counts as
// the result of an earlier attempt. If the data has filled a drive, Run deletes what has arrived.
func (r *Restore) Run(ctx context.Context, to Destination) (api.Disk, error) {
	r.to = to
	switch d, err := to.Disk(ctx, r.Disk.Name); {
	case api.IsKind(err, api.NotFound):
	case err != nil:
		return api.Disk{}, err
	case d.ID != r.Disk.ID:
		return api.Disk{}, NameTaken(d.Name)
	case !d.Stale: // the requested name may be a temporary one too
		r.resumed = true
		return d, nil
	default:
		if err := r.discard(ctx, d); err != nil {
			return api.Disk{}, err
		}
	}
	if slices.ContainsFunc(r.Chain.Backups, func(b backup.Backup) bool { return b.Loss == nil || b.Loss.Bytes > 0 }) {
		r.losses = new(backup.Losses)
	}
	temporary := TemporaryDisk(r.Disk.Name, r.last().ID, r.Salvage)
	if r.Salvage {
		if err := r.adopt(ctx, to, temporary); err != nil {
			return api.Disk{}, err
		}
	}
	d, err := to.Disk(ctx, temporary)
	if err == nil && d.Stale {
		d, err = api.Disk{}, r.discard(ctx, d)
	}
	if unlessNotFound(err) != nil {
		return api.Disk{}, err
	}
	d, err = r.sendChain(ctx, temporary, d)
	if refusal, ok := errors.AsType[*api.Error](err); ok && refusal.Kind == api.NoSpace && d.ID != "" {
		return api.Disk{}, r.lackOfSpace(ctx, d, *refusal)
	}
	if err != nil {
		return api.Disk{}, err
	}
	return to.ChangeDisk(api.IfVersion(bind(ctx, d), r.last().Contents), temporary, finalChange(r.Disk))
}

// lackOfSpace returns the error for an increment that does not fit. The temporary disk d stays, unless hosts need its space.
func (r *Restore) lackOfSpace(ctx context.Context, d api.Disk, refusal api.Error) error {
	if refusal.Code == api.DriveFilled {
		return cmp.Or(r.discard(ctx, d), error(&refusal))
	}
	refusal.Advice += fmt.Sprintf("; disk %s keeps what has arrived, so that the restore can resume; "+
		"to get that space back instead, run `petal disk delete %[1]s --snapshots`", d.Name)
	return &refusal
}

// sendChain sends the backups that the temporary disk lacks. d is that disk, or zero if it does not exist. sendChain returns it as
// it was last seen, also after an error.
func (r *Restore) sendChain(ctx context.Context, temporary string, d api.Disk) (api.Disk, error) {
	first, err := r.arrived(ctx, r.to, temporary)
	if err != nil {
		return d, err
	}
	for i, b := range r.Chain.Backups {
		if i < first {
			if r.Skipped != nil {
				r.Skipped(b.Bytes)
			}
			continue
		}
		now, err := r.send(bind(ctx, d), r.to, temporary, b) // sending the last one that has arrived completes its final steps
		if err != nil {
			return d, err
		}
		d = now
		if i > 0 {
			if err := unlessNotFound(r.to.DeleteSnapshot(bind(ctx, d), temporary, r.snapshotOf(r.Chain.Backups[i-1]))); err != nil {
				return d, err
			}
		}
	}
	return d, nil
}

// bind is api.BindDisk for both kinds of Destination. It does nothing if d is zero.
func bind(ctx context.Context, d api.Disk) context.Context {
	id, err := ParseDiskID(d.ID)
	if err != nil {
		return ctx
	}
	return api.BindDisk(meta.BindNames(ctx, &disks.Disk{Name: d.Name, ID: id}), d.Name, d.ID)
}

// discard deletes a temporary disk, unless it may hold the writes of a host.
func (r *Restore) discard(ctx context.Context, d api.Disk) error {
	used, err := r.mayHaveWrites(ctx, d)
	if err != nil {
		return err
	}
	if used {
		return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("the restore cannot continue in disk %q, because hosts may have written to it", d.Name),
			Advice: fmt.Sprintf("rename that disk to keep it, or run `petal disk delete %s --snapshots`; then repeat the restore", d.Name)}
	}
	return r.to.DeleteDisk(bind(ctx, d), d.Name, api.DeleteDisk{Snapshots: true})
}

// mayHaveWrites reports whether a host may have written to a temporary disk. That is possible only without its label, as after a rename.
func (r *Restore) mayHaveWrites(ctx context.Context, d api.Disk) (bool, error) {
	if _, labelled := d.Labels[disks.TransferKey]; labelled {
		return false, nil
	}
	has, err := r.to.Snapshots(ctx, d.Name)
	foreign := func(x api.Snapshot) bool { return x.Labels["received"] == "" }
	if err != nil || len(d.Exports) > 0 || len(has) == 0 || slices.ContainsFunc(has, foreign) {
		return true, err
	}
	err = r.to.Changes(ctx, d.Name, api.Contents{Since: has[len(has)-1].Name}, func(api.Range) error { return errStopped })
	if errors.Is(err, errStopped) {
		return true, nil
	}
	return false, err
}

// NameTaken returns the error for a restore to the name of an existing disk.
func NameTaken(name string) error {
	return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("disk %q already exists", name), Advice: "restore the backup under another name"}
}

func unlessNotFound(err error) error {
	if api.IsKind(err, api.NotFound) {
		return nil
	}
	return err
}

// arrived returns the position of the last backup that a temporary disk has, or else 0.
func (r *Restore) arrived(ctx context.Context, to Destination, temporary string) (last int, _ error) {
	has, err := to.Snapshots(ctx, temporary)
	r.resumed = r.resumed || len(has) > 0
	for i, b := range r.Chain.Backups {
		if slices.ContainsFunc(has, func(x api.Snapshot) bool { return x.Name == r.snapshotOf(b) && x.Contents == b.Contents }) {
			last = i
		}
	}
	return last, unlessNotFound(err)
}

// adopt gives a salvage the data of an earlier attempt that has stopped at the damage.
func (r *Restore) adopt(ctx context.Context, to Destination, temporary string) error {
	plain := TemporaryDisk(r.Disk.Name, r.last().ID, false)
	take := func(old, name string) error {
		d, err := to.Disk(ctx, old)
		if err != nil {
			return unlessNotFound(err)
		}
		ctx := bind(ctx, d)
		_, err = to.ChangeDisk(ctx, old, api.DiskChange{Name: &name})
		if api.IsKind(err, api.Exists) || api.IsKind(err, api.Forbidden) { // a narrow token cannot rename a part
			return to.DeleteDisk(ctx, old, api.DeleteDisk{Snapshots: true})
		}
		return err
	}
	if err := take(plain, temporary); err != nil {
		return err
	}
	last, err := r.arrived(ctx, to, temporary)
	for _, b := range r.Chain.Backups[last:min(last+2, len(r.Chain.Backups))] {
		if h := (stream.Header{ID: b.Contents, SinceID: b.Since}); err == nil {
			err = take(PartName(plain, h), PartName(temporary, h))
		}
	}
	return err
}

// TemporaryDisk returns the name that a disk has while the backup with the given ID is being restored to it. A salvage has
// its own, because a plain restore must not adopt its lost ranges.
func TemporaryDisk(name, backup string, salvage bool) string {
	if salvage {
		backup += " salvage"
	}
	return disks.RestoringName(name, name+"@"+backup)
}

// snapshotOf returns the name of the snapshot that a backup of the chain becomes. The original names may repeat.
func (r *Restore) snapshotOf(b backup.Backup) string {
	if name := cmp.Or(r.Snapshot, b.Snapshot); b.ID == r.last().ID && disks.CheckSnapshotName(name) == nil {
		return name
	}
	return b.InterimSnapshot()
}

// send sends one backup to a disk, from the offset that an earlier attempt has reached.
func (r *Restore) send(ctx context.Context, to Destination, disk string, b backup.Backup) (api.Disk, error) {
	reached, err := to.Reached(ctx, disk, api.Reached{ID: b.Contents, Since: b.Since})
	if err != nil {
		return api.Disk{}, err
	}
	r.resumed = r.resumed || reached.Offset > 0
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	from, pipe := io.Pipe()
	read := make(chan error, 1)
	go func() {
		options := backup.ReadOptions{From: reached.Offset, Snapshot: r.snapshotOf(b), Layout: r.Layout, Losses: r.losses, Progress: r.Progress}
		read <- r.Chain.Stream(reading, b, options, pipe)
		pipe.Close() // even after an error, so that the node answers only when it has stopped writing
	}()
	ask := api.Receive{ID: r.Disk.ID, Scheme: r.Disk.Scheme, Home: r.Disk.Home, Class: r.Disk.Class, SealedClass: r.Disk.SealedClass, Needs: b.Bytes}
	d, err := to.Receive(ctx, disk, ask, struct{ io.Reader }{from})
	var failed error
	select {
	case failed = <-read:
	default: // the node has refused the stream, or already has its contents
		cancel()
		from.Close()
		<-read
	}
	switch {
	case err != nil:
		return d, cmp.Or(failed, err) // prefer the error of the store, because the node knows only that the stream has ended early
	case ask.ID != "" && d.ID != ask.ID:
		return d, api.ErrOlder
	}
	return d, nil
}

// finalChange gives the temporary disk its name and its settings in one step. Until then, no limit slows the restore down.
func finalChange(d api.RestoredDisk) api.DiskChange {
	c := api.DiskChange{Name: &d.Name, WriteBack: ifTrue(d.WriteBack), ReadOnly: ifTrue(d.ReadOnly), OffloadByMap: ifTrue(d.OffloadByMap)}
	if len(d.Labels) > 0 {
		c.Labels = &api.LabelsChange{Set: d.Labels}
	}
	if l := d.Limits; l != nil {
		c.Limits = &api.LimitsChange{IOPS: &l.IOPS, Bandwidth: &l.Bandwidth, Burst: &l.Burst}
	}
	return c
}

func ifTrue(b bool) *bool {
	if !b {
		return nil
	}
	return &b
}

// Rereads reports whether Loss has to read the whole disk. A resumed attempt has not seen all the data, and manifests record
// neither damage nor, if petal 0.3 has written them, lost blocks. Reading the backup again would not do, because a file that
// was damaged during an earlier attempt may have been repaired since.
func (r *Restore) Rereads() bool {
	return r.resumed && (r.Salvage || slices.ContainsFunc(r.Chain.Backups, func(b backup.Backup) bool { return b.Loss == nil }))
}

// Loss returns what the disk had lost before it was backed up. Call it after Run has succeeded. progress may be nil.
func (r *Restore) Loss(ctx context.Context, progress func(offset uint64)) (backup.Loss, error) {
	if !r.resumed {
		r.lost = r.Chain.Lost()
		return cmp.Or(r.losses, new(backup.Losses)).Of(r.last()), nil
	}
	loss := *cmp.Or(r.last().Loss, new(backup.Loss))
	if !r.Rereads() {
		return loss, nil
	}
	unreadable, err := unreadableRanges(ctx, r.to, r.Disk.Name, progress)
	if r.Salvage {
		r.lost = unreadable
		return loss, err
	}
	loss.Bytes = 0
	for _, x := range unreadable {
		loss.Bytes += x.Length
	}
	return loss, err
}

// Lost returns the ranges that a salvage has given up, in order. Call it after Loss. If the salvage was resumed, they include
// those that the disk had lost before.
func (r *Restore) Lost() []api.Range { return r.lost }

// maxUnreadable limits the result of unreadableRanges, whose last range then spans the rest.
const maxUnreadable = 1 << 19

// unreadableRanges reads a disk, and returns its lost blocks.
func unreadableRanges(ctx context.Context, from Destination, disk string, progress func(offset uint64)) (list []api.Range, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	var sending sync.WaitGroup
	defer sending.Wait()
	defer cancel()
	body, pipe := io.Pipe()
	defer body.Close()
	sending.Go(func() { pipe.CloseWithError(from.Send(ctx, disk, api.Contents{}, pipe)) })
	s, err := stream.NewReader(body)
	if err != nil {
		return nil, err
	}
	err = stream.InOrder(ctx, framesAhead, frames(s), stream.Frame.Extents, func(extents []stream.Extent) error {
		for _, x := range extents {
			switch n := len(list); {
			case !x.Lost:
			case n == maxUnreadable || n > 0 && list[n-1].Offset+list[n-1].Length == x.Offset:
				list[n-1].Length = x.Offset + x.Length - list[n-1].Offset
			default:
				list = append(list, api.Range{Offset: x.Offset, Length: x.Length})
			}
		}
		if progress != nil && len(extents) > 0 {
			progress(extents[0].Offset)
		}
		return nil
	})
	return list, err
}
