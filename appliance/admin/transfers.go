package admin

import (
	"cmp"
	"context"
	"io"
	"reflect"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/stream"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
)

// transfers sends and receives the contents of disks.
type transfers struct{ *core }

// Send writes a stream of a snapshot, or of its changes since an earlier snapshot. If no snapshot is named,
// Send takes a temporary snapshot and sends that. Sending a temporary snapshot needs petal 0.3 on all nodes,
// because older nodes would delete it too early.
func (a transfers) Send(ctx context.Context, disk string, of api.Contents, to io.Writer) error {
	if err := checkComplete(a.node.State(), disk); err != nil {
		return err
	}
	if of == (api.Contents{}) && a.node.State().Supports(change.TemporarySnapshots) {
		return a.withSnapshot(ctx, disk, forExport, func(snapshot string) error {
			return transfer.Send(ctx, a.node, disk, api.Contents{Snapshot: snapshot}, 0, false, to, nil)
		})
	}
	if of.Snapshot == "" {
		return &api.Error{Kind: api.Invalid,
			Message: "disk " + disk + " cannot be sent without a snapshot, because it may change during the transfer",
			Advice:  "create a snapshot and send it: `petal snapshot create " + disk + "`"}
	}
	return transfer.Send(ctx, a.node, disk, of, 0, false, to, nil)
}

// checkComplete refuses to pass on the data of a temporary disk, because nothing would show that the result is incomplete.
func checkComplete(s *meta.State, disk string) error {
	if d := s.Disk(disk); d != nil && d.InTransfer() {
		return apierr.From(disks.RefuseInTransfer(d))
	}
	return nil
}

func (a transfers) Changes(ctx context.Context, disk string, of api.Contents, each func(api.Range) error) error {
	return transfer.Changes(ctx, a.node, disk, of, each)
}

func (a transfers) Reached(ctx context.Context, disk string, of api.Reached) (api.Offset, error) {
	// Check that the classes exist. Parity permits any two, and the empty context discards the warnings about that scheme.
	if _, _, err := a.layout(context.Background(), nil, api.AnyParity, of.Class, of.SealedClass); err != nil {
		return api.Offset{}, err
	}
	sender := ""
	if who := server.CallerOf(ctx); who.Role == api.Replica {
		sender = who.Access
	}
	return a.receiver.Reached(ctx, disk, sender, of)
}

// Receive creates or updates a disk from a stream. It validates the options for exporting the disk before it
// reads the disk's data.
func (a transfers) Receive(ctx context.Context, name string, ask api.Receive, from io.Reader) (api.Disk, error) {
	s, err := transfer.OpenStream(from)
	if err != nil {
		return api.Disk{}, err
	}
	request, err := access.RequestOfReceive(ask)
	if err == nil {
		err = a.admit.Check(ctx, &request, &disks.Disk{Name: name, Size: s.Header.Size, BlockSize: s.Header.BlockSize})
	}
	if err != nil {
		return api.Disk{}, err
	}
	if s.Header.Since == "" && a.node.State().Disk(name) == nil {
		asked := stream.Layout{Scheme: ask.Scheme, Class: ask.Class, SealedClass: ask.SealedClass, Home: ask.Home}
		l := a.api.diskService.inheritLayout(ctx, name, asked, s.Header.Layout)
		ask.Scheme, ask.Class, ask.SealedClass, ask.Home = l.Scheme, l.Class, l.SealedClass, l.Home
	}
	// Check the home and the classes before the data of an earlier attempt is deleted. The empty context
	// discards the warnings, which would otherwise be repeated when the disk is created.
	if err := a.api.diskService.setLayout(context.Background(), &cluster.DiskSpec{}, nil,
		api.NewDisk{Scheme: ask.Scheme, Class: ask.Class, SealedClass: ask.SealedClass, Home: ask.Home}); err != nil {
		return api.Disk{}, err
	}
	who := server.CallerOf(ctx)
	if ask.ID != "" && who.Narrow() { // the ID decides which disk hosts take it for
		return api.Disk{}, server.NeedsWideToken("choosing the ID of a disk", who)
	}
	g, err := access.RulesOfStream(a.node, s.Header, a.mayUseDisk(ctx, s.Header.Disk))
	if err != nil {
		return api.Disk{}, err
	}
	if who.Role == api.Replica {
		return a.receiveFromSender(ctx, name, who.Access, ask, g, s)
	}
	exported := s.Header.Since == "" && ask.Export || ask.Host != ""
	if exported && a.node.State().Disk(name) == nil {
		if err := a.admit.CheckPlace(request, name, g); err != nil {
			return api.Disk{}, err
		}
	}
	d, err := a.receiver.Receive(ctx, name, "", ask, g, s)
	if err != nil {
		return api.Disk{}, err
	}
	ctx = meta.BindNames(ctx, d)
	if err := access.StoreRules(ctx, a.node, name, cmp.Or(g, a.admit.StoredGuard(name).Renewed(s.Header.Replaced, nil))); err != nil {
		return api.Disk{}, err
	}
	if s.Header.Since == "" {
		a.warnOneCopy(ctx, name)
		warnUncached(ctx, a.node.State(), d.ID)
	}
	if exported {
		if err := a.admit.Give(ctx, request, d, a.admit.StoredGuard(name)); err != nil {
			return api.Disk{}, err
		}
	}
	return a.api.diskNow(ctx, d)
}

// receiveFromSender is Receive for a token with the role replica. The stream may add a snapshot to a replica. It
// changes the access rules of an existing replica only if the token's settings allow that, except that it always replaces renewed secrets.
func (a transfers) receiveFromSender(ctx context.Context, name, sender string, ask api.Receive, g *grant.Rules, s *stream.Reader) (api.Disk, error) {
	allowed := api.Receive{Replica: true, Scheme: ask.Scheme, Class: ask.Class, SealedClass: ask.SealedClass, Keep: ask.Keep, Needs: ask.Needs}
	if !reflect.DeepEqual(ask, allowed) || s.Header.Snapshot == "" {
		return api.Disk{}, &api.Error{Kind: api.Forbidden, Message: "a token with the role replica can only send snapshots to replicas",
			Advice: "use the token with `petal replicate set`, or use a token with the role operator"}
	}
	d, err := a.receiver.Receive(ctx, name, sender, ask, g, s)
	if err != nil {
		return api.Disk{}, err
	}
	ctx = meta.BindNames(ctx, d)
	ctx = context.WithoutCancel(ctx) // the sender must not be able to skip the record of the arrival
	next := g
	if token, _ := a.node.State().AccessNamed(sender); !token.FollowRules || g == nil {
		next = a.admit.StoredGuard(name).Renewed(s.Header.Replaced, g)
	}
	if err := access.StoreRules(ctx, a.node, name, next); err != nil {
		return api.Disk{}, err
	}
	err = a.node.Submit(ctx, &metapb.NoteArrival{Disk: name, Snapshot: s.Header.Snapshot, Sender: sender,
		Keep: uint32(cmp.Or(ask.Keep, disks.MaxKeep)), OtherRules: access.WithOtherRules(a.node, name, g) != nil})
	if err != nil {
		return api.Disk{}, apierr.From(err)
	}
	return a.api.diskNow(ctx, d)
}
