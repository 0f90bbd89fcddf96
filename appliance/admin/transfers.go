package admin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strconv"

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
	"petal/cluster/meta/exports"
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
	request, err := requestedExport(ask)
	if err == nil {
		err = a.admit.check(ctx, &request, &disks.Disk{Name: name, Size: s.Header.Size, BlockSize: s.Header.BlockSize})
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
	g, err := guardOfStream(a.node, s.Header, a.mayUseDisk(ctx, s.Header.Disk))
	if err != nil {
		return api.Disk{}, err
	}
	if who.Role == api.Replica {
		return a.receiveFromSender(ctx, name, who.Access, ask, g, s)
	}
	exported := s.Header.Since == "" && ask.Export || ask.Host != ""
	if exported && a.node.State().Disk(name) == nil {
		if _, err := a.admit.place(request, name, nil, g); err != nil {
			return api.Disk{}, err
		}
	}
	d, err := a.receiver.Receive(ctx, name, "", ask, g, s)
	if err != nil {
		return api.Disk{}, err
	}
	ctx = meta.BindNames(ctx, d)
	if err := storeGuard(ctx, a.node, name, g); err != nil {
		return api.Disk{}, err
	}
	if s.Header.Since == "" {
		a.warnOneCopy(ctx, name)
		warnUncached(ctx, a.node.State(), d.ID)
	}
	if exported {
		if err := a.admit.give(ctx, request, d, a.storedGuard(name)); err != nil {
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
	if token, _ := a.node.State().AccessNamed(sender); !token.FollowRules && g != nil {
		next = cmp.Or(a.storedGuard(name), &grant.Rules{}).Renewed(g)
	}
	if err := storeGuard(ctx, a.node, name, next); err != nil {
		return api.Disk{}, err
	}
	err = a.node.Submit(ctx, &metapb.NoteArrival{Disk: name, Snapshot: s.Header.Snapshot, Sender: sender,
		Keep: uint32(cmp.Or(ask.Keep, disks.MaxKeep)), OtherRules: withOtherGuard(a.node, name, g) != nil})
	if err != nil {
		return api.Disk{}, apierr.From(err)
	}
	return a.api.diskNow(ctx, d)
}

// requestedExport returns the export that a request to receive a disk asks for.
func requestedExport(ask api.Receive) (exportRequest, error) {
	w := exportRequest{host: ask.Host, target: ask.Target, initiators: ask.Initiators, open: ask.Open, noExport: ask.Replica && ask.Host != ""}
	if ask.LUN != "" {
		n, err := strconv.ParseUint(ask.LUN, 10, 8)
		if err != nil {
			return w, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("LUN %q: invalid", ask.LUN), Advice: "use 0 to 255"}
		}
		w.lun = new(uint16(n))
	}
	return w, nil
}

// storedGuard returns the stored access rules of a disk, or nil if it has none.
func (a transfers) storedGuard(disk string) *grant.Rules {
	s := a.node.State()
	d := s.Disk(disk)
	if d == nil || len(s.Guards(d.ID)) == 0 {
		return nil
	}
	g, _, err := a.node.Targets.GuardOf(s, d)
	// The secrets in the rules are unreadable. Return rules that admit nobody instead of failing, because a
	// request with --allow or --open does not need the secrets.
	if err != nil {
		return &grant.Rules{Closed: true}
	}
	return g
}

// guardOfStream returns the access rules for the disk that a stream creates, or nil. If the stream was made
// from a snapshot in this cluster, the result is the rules of that snapshot's disk, including its CHAP
// accounts, provided that mayUseSource is true.
func guardOfStream(node *cluster.Node, h stream.Header, mayUseSource bool) (*grant.Rules, error) {
	x, s := h.Access, node.State()
	if d := s.Disk(h.Disk); d != nil && mayUseSource {
		if snap := s.Snapshot(d.ID, h.Snapshot); snap != nil && meta.UUID(snap.AsDisk().ID) == h.ID && !d.Replica {
			if g, _, err := node.Targets.GuardOf(s, d); g != nil && err == nil {
				return g, nil
			}
		}
	}
	if x == nil {
		return nil, nil
	}
	if !validAccess(x) {
		return nil, &api.Error{Kind: api.Invalid, Message: "the stream has invalid access rules", Advice: "create the stream again with `petal snapshot send`"}
	}
	return x, nil
}

// validAccess reports whether the access rules in a stream are valid. It makes the same checks as the
// commands that set such rules for a target.
func validAccess(x *grant.Rules) bool {
	if len(x.Initiators) > exports.MaxACL || len(x.Accounts) > exports.MaxUsers+1 || len(x.Subnets) > exports.MaxSubnets || len(x.Replaced) > grant.MaxReplaced {
		return false
	}
	for _, names := range [][]string{x.Initiators, slices.DeleteFunc(slices.Collect(maps.Keys(x.Accounts)), func(who string) bool { return who == "" })} {
		if normal, err := accessList(names); err != nil || !slices.Equal(normal, names) || slices.ContainsFunc(names, exports.IsGroupName) {
			return false
		}
	}
	for _, account := range x.Accounts {
		if account.User == "" || checkAccount(api.CHAPAccount(account)) != nil {
			return false
		}
	}
	for _, p := range x.Subnets {
		if _, err := parseSubnet(p.String()); err != nil {
			return false
		}
	}
	return true
}

// storeGuard updates the access rules of an unexported disk that has received a stream. If the stream has no
// rules, the disk keeps its old ones, so that it never becomes less restricted than its source once was.
func storeGuard(ctx context.Context, node *cluster.Node, disk string, g *grant.Rules) error {
	d := withOtherGuard(node, disk, g)
	if d == nil {
		return nil
	}
	if err := node.Targets.StoreGuard(ctx, d.ID, g); err != nil {
		return apierr.From(fmt.Errorf("cannot store the access rules of disk %q: %w", disk, err))
	}
	return nil
}

// withOtherGuard returns the named disk if it is unexported and its access rules differ from g. It returns nil
// otherwise, and if g is nil.
func withOtherGuard(node *cluster.Node, disk string, g *grant.Rules) *disks.Disk {
	s := node.State()
	d := s.Disk(disk)
	if g == nil || d == nil || len(s.Exports(d.ID)) > 0 {
		return nil
	}
	// Equivalent rules do not differ. If the disk was once an ordinary disk of this cluster, its old rules may name
	// groups and portals. A stream cannot express those, so storing its rules would lose them.
	if old, _, err := node.Targets.GuardOf(s, d); err == nil && len(s.Guards(d.ID)) > 0 && (old.Equal(g) || cluster.Portable(s, old).Equal(g)) {
		return nil
	}
	return d
}
