package transfer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"strings"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// Receiver creates and updates disks from streams. It is safe for concurrent use. Its function fields are
// operations of package admin, and return errors of the API.
type Receiver struct {
	Node *cluster.Node
	Log  *slog.Logger

	// Publish takes the result of a change, and waits until all nodes serve the new state.
	Publish func(ctx context.Context, result error) error
	// Cut takes snapshots or rolls disks back in one atomic step, and publishes the change.
	Cut func(ctx context.Context, disks []cluster.CutDisk, labels []string) (*meta.State, error)
	// RollBack is Cut for the rollback of one disk. Without force, it fails if a host has logged in to the disk.
	RollBack func(ctx context.Context, d *disks.Disk, cut cluster.CutDisk, force bool) error
	// WithSnapshot calls use with a temporary snapshot of a disk.
	WithSnapshot func(ctx context.Context, disk, purpose string, use func(snapshot string) error) error
	// CheckUnused fails if a host may still have the disk mounted.
	CheckUnused func(context.Context, *disks.Disk) error
	// CheckRoom fails if a stream certainly does not fit, or if its last attempt has failed with as much room as there is now.
	CheckRoom func(context.Context, Demand) error
	// NoteFilled records for CheckRoom that a stream has filled a drive. The part must still exist.
	NoteFilled func(ctx context.Context, x Demand, part *disks.Disk)
	// Layout returns the scheme and the classes of a new disk, given the requested ones. The placement is nil.
	Layout func(ctx context.Context, from *placement.GMap, scheme, class, sealedClass string) (string, placement.Classes, error)
	// Home returns the home that a request selects for the disk d, which is nil if the disk is new.
	Home       func(s *meta.State, d *disks.Disk, class placement.Class, requested string) (placement.NodeID, error)
	DeleteDisk func(ctx context.Context, name string, o api.DeleteDisk) error
}

// Demand describes the space that a stream needs. It is comparable, and is the same for all attempts to update a replica
// until one succeeds, even if they send different snapshots.
type Demand struct {
	Disk    string
	Base    string // the contents on which the stream is based; empty for a full stream
	Bytes   uint64 // of data that it has at least; 0 if unknown
	Scheme  placement.Scheme
	Classes placement.Classes
}

// receiving is the state of an incoming stream. The data goes to a temporary disk, called the part. If the
// stream holds only the changes since a base snapshot, the part begins as a clone of that snapshot. The
// requested disk is created or changed only when the stream is complete. Each step detects whether it is
// already done, so after a crash the next Receive of the same contents continues where the last one stopped.
//
// A transfer that is cancelled and started again gets a new part of the same name. An attempt therefore looks the name up only
// once, and binds it to that disk for all later steps.
type receiving struct {
	*Receiver
	name string // name of the requested disk
	part string // name of the part
	h    stream.Header
	disk *disks.Disk     // the requested disk; nil until it exists
	base *disks.Snapshot // nil for a full stream
	ask  api.Receive
	id   meta.ID // ask.ID; zero if that is empty

	guard  *grant.Rules // access rules of the source, or nil
	sender string       // name of the caller's token if that has the role replica; otherwise empty
}

// completeName names the snapshot that marks a part as complete, if the stream supplies no snapshot name.
const completeName = "whole"

var validID = regexp.MustCompile(`^[0-9A-Za-z-]{1,64}$`)

// OpenStream reads and checks the header of a stream.
func OpenStream(from io.Reader) (*stream.Reader, error) {
	s, err := stream.NewReader(from)
	if err != nil {
		return nil, badStream(err)
	}
	return s, checkHeader(s.Header)
}

// Receive creates the named disk from a stream, or applies a stream of changes to it. A new disk gets the
// access rules in guard, which may be nil, and is not exported. It returns the disk, which is then durable.
//
// If sender is not empty, it names a token with the role replica. The stream may then change only that token's disks.
func (r *Receiver) Receive(ctx context.Context, name, sender string, ask api.Receive, guard *grant.Rules, s *stream.Reader) (*disks.Disk, error) {
	in := &receiving{Receiver: r, name: name, part: PartName(name, s.Header), h: s.Header, ask: ask, guard: guard, sender: sender}
	in.disk = r.Node.State().Disk(name)
	if err := in.receive(meta.BindNames(ctx, in.disk), s); err != nil {
		return nil, err
	}
	return in.disk, in.checkRestoring()
}

func (in *receiving) receive(ctx context.Context, s *stream.Reader) error {
	if err := cmp.Or(apierr.From(in.Node.State().CheckNames(ctx)), in.checkReplica(), in.checkParts(), in.checkID(), in.checkRestoring()); err != nil {
		return err
	}
	part := in.Node.State().Disk(in.part)
	if in.alreadyReceived() && part == nil {
		if in.disk != nil && !in.disk.Replica { // somebody may have deleted the part of an interrupted attempt
			return in.dropFormer(ctx, in.disk)
		}
		return in.rollBackReplica(ctx)
	}
	if !in.h.LostSince().IsZero() && !in.Node.State().Supports(change.TravellingLoss) {
		return errCannotMark
	}
	if err := in.checkDisk(ctx); err != nil {
		return err
	}
	if !in.wasTakenOver(part) {
		var err error
		if part, err = in.fillPart(ctx, part, s); err != nil {
			return err
		}
	}
	if err := in.finish(meta.BindNames(ctx, part), part); err != nil {
		return err
	}
	in.Log.Info("disk received", "disk", in.name, "contents", in.h.String())
	return nil
}

// PartName returns the name of the temporary disk that receives a stream.
func PartName(disk string, h stream.Header) string {
	id := sha256.Sum256(fmt.Append(nil, h.ID, "\n", h.SinceID))
	return fmt.Sprintf("%s%x", PartsOf(disk), id[:6])
}

// PartsOf returns the prefix of the names of a disk's parts.
func PartsOf(disk string) string {
	id := sha256.Sum256([]byte(disk))
	return fmt.Sprintf("%s.part-%x", disk[:min(len(disk), 40)], id[:2])
}

func isPartOf(d *disks.Disk, disk string) bool {
	return disks.IsPart(d.Name) && strings.HasPrefix(d.Name, PartsOf(disk))
}

// DropParts deletes the parts of a disk that earlier attempts have left, except the part named by the last
// argument.
func (r *Receiver) DropParts(ctx context.Context, disk, but string) error {
	for _, d := range r.Node.State().Disks() {
		if d.Name != but && isPartOf(d, disk) {
			if err := r.dropPart(ctx, d); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *Receiver) dropPart(ctx context.Context, part *disks.Disk) error {
	const inUse = true // petal 0.4 has let administrators map it
	return r.Publish(ctx, r.Node.DeleteDisk(meta.BindNames(ctx, part), part.Name, inUse, true))
}

func badStream(err error) error {
	switch damage, damaged := errors.AsType[*stream.Damage](err); {
	case damaged:
		return &api.Error{Kind: api.Invalid, Message: damage.Error(), Advice: damage.Hint()}
	case errors.Is(err, stream.ErrNewer), errors.Is(err, stream.ErrNoStream):
		return &api.Error{Kind: api.Invalid, Message: err.Error(), Advice: "`petal disk import` reads images in other formats"}
	}
	return apierr.From(err)
}

func checkHeader(h stream.Header) error {
	if h.Snapshot != "" {
		if err := disks.CheckSnapshotName(h.Snapshot); err != nil {
			return apierr.From(err)
		}
	}
	if !validID.MatchString(h.ID) || h.Since != "" && (h.Snapshot == "" || h.Unsized || !validID.MatchString(h.SinceID)) {
		return &api.Error{Kind: api.Invalid, Message: "the stream does not identify its contents", Advice: "create the stream with `petal snapshot send`"}
	}
	if since := h.LostSince(); !since.IsZero() && (since.Year() >= lastYear || since.Unix() < 0) {
		return &api.Error{Kind: api.Invalid, Message: "the stream has an invalid time of data loss", Advice: "create the stream with `petal snapshot send`"}
	}
	return nil
}

// alreadyReceived reports whether the disk has these contents as a snapshot.
func (in *receiving) alreadyReceived() bool {
	state := in.Node.State()
	d := state.Disk(in.name)
	if d == nil || in.h.Snapshot == "" {
		return false
	}
	x := state.Snapshot(d.ID, in.h.Snapshot)
	return x != nil && ContentsID(x) == in.h.ID
}

// wasTakenOver reports whether an earlier attempt has passed the contents of a part on to the disk. part may be nil.
func (in *receiving) wasTakenOver(part *disks.Disk) bool {
	return part != nil && (in.alreadyReceived() || in.h.Since == "" && in.disk != nil && in.disk.Family == part.Family)
}

// checkRestoring refuses to continue with the temporary disk of a restore if that disk is stale.
func (in *receiving) checkRestoring() error {
	s := in.Node.State()
	if in.disk == nil || !disks.IsRestoring(in.name) {
		return nil
	}
	if d := s.DiskByID(in.disk.ID); d == nil || !s.Stale(d) {
		return nil
	}
	return &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("disk %q has lost data or was changed during its restore", in.name),
		Advice: "the restore must start from the beginning; petal 0.5 does that when it is repeated, and older versions once that disk is deleted"}
}

// checkReplica refuses a replication stream for an ordinary disk, and an ordinary stream for a replica.
func (in *receiving) checkReplica() error {
	switch d := in.Node.State().Disk(in.name); {
	case d != nil && in.sender != "" && !d.SentBy(in.sender):
		return apierr.From(disks.RefuseTaken(in.name))
	case d == nil || d.Replica == in.ask.Replica:
		return nil
	case d.Replica:
		return apierr.From(disks.RefuseReplica(d))
	}
	return apierr.From(disks.RefuseTaken(in.name))
}

// checkParts refuses the stream of a sender if somebody else has begun a transfer to the same name, because receiving
// the stream would delete that transfer's data. A sender may replace the leftovers of earlier streams to its own replica.
func (in *receiving) checkParts() error {
	s := in.Node.State()
	if in.sender == "" {
		return nil
	}
	own := s.Disk(in.name)
	for _, d := range s.Disks() {
		if isPartOf(d, in.name) && d.Sender != in.sender && (own == nil || d.Family != own.Family) {
			return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("disk %q: another transfer to this name is incomplete", in.name),
				Advice: "choose another name, or delete the disk that `petal disk list` shows as NAME.part-... in the receiving cluster"}
		}
	}
	return nil
}

// checkID sets in.id, and refuses an ID that the disk cannot have.
func (in *receiving) checkID() (err error) {
	if in.ask.ID == "" {
		return nil
	}
	if err := in.Node.State().CheckSupported(change.RestoreJobs); err != nil { // a node of petal 0.3 assumes that no ID is used twice
		return apierr.From(err)
	}
	if in.id, err = ParseDiskID(in.ask.ID); err != nil {
		return err
	}
	return CheckDiskID(in.Node.State(), in.name, in.id)
}

// checkDisk checks that the stream applies to the disk in its current state, and sets in.base.
func (in *receiving) checkDisk(ctx context.Context) error {
	state := in.Node.State()
	d := state.Disk(in.name)
	switch {
	case in.alreadyReceived() || in.h.Since == "" && d == nil:
		return nil
	case in.isImport():
		return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("disk %q: exists already", in.name), Advice: "choose another name, or delete that disk first"}
	case in.h.Since == "":
		if unused, err := in.isUnusedClone(ctx, state, d); unused || err != nil {
			return err
		}
		return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("disk %q: exists already", in.name),
			Advice: "choose another name, or send only the changes since one of its snapshots: `petal snapshot send --base`"}
	case d == nil:
		return &api.Error{Kind: api.NotFound,
			Message: fmt.Sprintf("disk %q: not found, and the stream contains only the changes since %s", in.name, in.h.Since),
			Advice:  "receive that snapshot first"}
	}
	if err := state.CheckCut(d, in.h.Snapshot, ""); err != nil && !(errors.Is(err, change.ErrExists) && mayRename(state, d)) {
		return apierr.From(err)
	}
	if in.base = in.findBase(state, d); in.base == nil {
		return &api.Error{Kind: api.Invalid,
			Message: fmt.Sprintf("disk %q does not have snapshot %s, on which the stream is based", in.name, in.h.Since),
			Advice:  "receive that snapshot first, or send the whole snapshot: `petal snapshot send` without --base"}
	}
	if d.Replica { // skip the check for changes: hosts cannot write to a replica, and its contents are kept in a snapshot
		return in.checkReplica()
	}
	if former := in.formerName(); state.Snapshot(d.ID, former) != nil {
		return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("snapshot %s@%s keeps writes that this stream has replaced once before", in.name, former),
			Advice: "save them with `petal disk copy` if you need them, and then delete that snapshot"}
	}
	return in.checkUnchanged(ctx, d)
}

func (in *receiving) findBase(state *meta.State, d *disks.Disk) *disks.Snapshot {
	for _, x := range state.Snapshots(d.ID) {
		if ContentsID(x) == in.h.SinceID {
			return x
		}
	}
	return nil
}

// isUnusedClone reports whether an earlier attempt has created d from the part, and nobody has changed d since.
func (in *receiving) isUnusedClone(ctx context.Context, state *meta.State, d *disks.Disk) (bool, error) {
	part := state.Disk(in.part)
	if part == nil || part.Family != d.Family {
		return false, nil
	}
	whole := in.wholeOf(state, part)
	if whole == nil || whole.Size != d.Size {
		return false, nil
	}
	v, err := in.Node.Volume(d.ID)
	if err != nil {
		return false, apierr.From(err)
	}
	for _, err := range (&contents{node: in.Node, disk: d, since: whole, volume: v}).changed(ctx, 0) {
		return false, apierr.From(err)
	}
	return true, nil
}

// checkUnchanged refuses a disk that has changed since the base snapshot, or that hosts are using.
func (in *receiving) checkUnchanged(ctx context.Context, d *disks.Disk) error {
	written, err := in.writtenSince(ctx, in.base, "")
	if err != nil {
		return err
	}
	if written || d.Size != in.base.Size {
		return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("disk %q has changed since %s, on which the stream is based", in.name, in.base.Name),
			Advice: fmt.Sprintf("`petal snapshot rollback %s@%s` discards the changes", in.name, in.base.Name)}
	}
	if in.ask.Force {
		return nil
	}
	return in.CheckUnused(ctx, d)
}

// writtenSince reports whether a snapshot of the disk has writes that the base lacks. An empty name selects the disk itself.
func (in *receiving) writtenSince(ctx context.Context, base *disks.Snapshot, snapshot string) (bool, error) {
	c, err := openContents(in.Node, in.name, api.Contents{Snapshot: snapshot, Since: base.Name})
	if err != nil {
		return false, err
	}
	for _, err := range c.changed(ctx, 0) {
		return err == nil, apierr.From(err)
	}
	return false, nil
}

// adopt rolls the disk forward to a snapshot of the part. A host may have written since checkUnchanged, even if the disk is no longer
// exported, and a search for writes can outlast a hold. The disk therefore keeps its former contents in a snapshot.
func (in *receiving) adopt(ctx context.Context, d *disks.Disk, snapshot string) error {
	next := cluster.CutDisk{Disk: in.name, BackTo: snapshot, TakenFrom: in.part}
	if in.ask.Replica {
		next.Replica = cluster.NextOfReplica
	} else if in.base != nil {
		next.Snapshot = in.formerName()
	}
	return in.RollBack(ctx, d, next, in.ask.Force || d.Replica)
}

// formerName names the snapshot that keeps the disk's former contents. Each attempt to receive the stream uses the same name.
func (in *receiving) formerName() string {
	return "before-receive-" + strings.TrimPrefix(in.part, PartsOf(in.name))
}

// dropFormer deletes the snapshot of the disk's former contents, unless it may have writes that the base lacks.
func (in *receiving) dropFormer(ctx context.Context, d *disks.Disk) (err error) {
	state, name, written := in.Node.State(), in.formerName(), true
	if state.Snapshot(d.ID, name) == nil {
		return nil
	}
	if base := in.findBase(state, d); base != nil {
		written, err = in.writtenSince(ctx, base, name)
	}
	if !written && err == nil {
		err = in.Node.Snapshots().Delete(ctx, in.name, name)
	}
	if in.Node.State().Snapshot(d.ID, name) == nil { // a concurrent attempt may have deleted it first
		return nil
	}
	if !written {
		return apierr.From(err) // the part stays, so that the next attempt gets here again
	}
	in.Log.Warn("a snapshot keeps the contents that a stream has replaced", "disk", in.name, "snapshot", name)
	api.Warn(ctx, fmt.Sprintf("a host may have written to disk %s just before the stream replaced its contents; snapshot %s keeps those writes",
		in.name, name))
	return nil
}

// finish gives the requested disk the contents of the part, and deletes the part.
func (in *receiving) finish(ctx context.Context, part *disks.Disk) error {
	snapshot := cmp.Or(in.h.Snapshot, completeName)
	if in.base == nil && in.disk == nil && in.Node.State().Disk(in.name) == nil {
		var labels []string
		if disks.IsRestoring(in.name) {
			labels = part.Labels // see disks.TransferKey
		}
		_, err := in.Node.CreateDisk(ctx,
			cluster.DiskSpec{ID: in.id, Name: in.name, FromDisk: in.part, FromSnapshot: snapshot, Labels: labels, WriteBack: in.ask.WriteBack,
				ReadOnly: in.ask.ReadOnly, Replica: in.ask.Replica, Guard: in.guard, Sender: in.sender})
		if err := in.Publish(ctx, err); err != nil {
			return err
		}
	}
	d := in.Node.State().Disk(in.name)
	if d == nil {
		return apierr.NoDisk(in.name)
	}
	if in.base == nil && d.Family != part.Family && !in.alreadyReceived() {
		return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("disk %q was created by another request while the data was arriving", in.name),
			Advice: fmt.Sprintf("rename that disk and run the command again, or cancel the transfer with `petal disk delete %s --snapshots`", in.part)}
	}
	in.disk, ctx = d, meta.BindNames(ctx, d)
	if err := in.reportLoss(ctx, d, part); err != nil {
		return err
	}
	if err := freeSnapshotName(ctx, in.Node, in.name, snapshot, in.h.ID); err != nil {
		return err
	}
	if in.h.Snapshot != "" && !in.alreadyReceived() {
		if in.base != nil { // the disk may have changed while the stream arrived
			if err := in.checkDisk(ctx); err != nil {
				return err
			}
		}
		if err := in.adopt(ctx, d, snapshot); err != nil {
			return err
		}
	}
	if err := in.dropFormer(ctx, d); err != nil {
		return err
	}
	if in.base == nil { // the disk exists, so the parts of other full streams are useless
		if err := in.DropParts(ctx, in.name, in.part); err != nil {
			return err
		}
	}
	return in.DeleteDisk(ctx, in.part, api.DeleteDisk{Snapshots: true})
}

// reportLoss records an event if the part brings a loss that the base did not have.
func (in *receiving) reportLoss(ctx context.Context, d, part *disks.Disk) error {
	if part.LostSince.IsZero() || in.base != nil && !in.base.LostSince.IsZero() && in.base.LastWrites == part.LastWrites {
		return nil
	}
	text := fmt.Sprintf("disk %s has received a snapshot that had lost data: hosts read zeros or older data there, without an error", d.Name)
	if part.LastWrites {
		text = fmt.Sprintf("disk %s has received a snapshot that may lack the last writes before the loss of a journal or of most nodes", d.Name)
	}
	_, err := in.Node.Propose(ctx, change.Note(disks.LossReceived, disks.AboutDisk(d), text))
	return apierr.From(err)
}

// rollBackReplica handles a stream whose snapshot the replica already has. It rolls the replica back to that
// snapshot, unless the replica is already there.
func (in *receiving) rollBackReplica(ctx context.Context) error {
	state := in.Node.State()
	d := state.Disk(in.name)
	if d == nil || !d.Replica {
		return nil
	}
	if past := history(state, d.ID); len(past) > 0 && ContentsID(past[0]) == in.h.ID {
		return nil
	}
	_, err := in.Cut(ctx, []cluster.CutDisk{{Disk: in.name, BackTo: in.h.Snapshot, Replica: cluster.NextOfReplica}}, nil)
	return err
}
