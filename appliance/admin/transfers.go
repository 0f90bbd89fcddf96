package admin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"

	"petal/appliance/api"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta"
)

// transfers sends and receives the contents of disks.
type transfers struct{ *core }

// Send writes a stream of a snapshot, or of what has changed since another one. If no snapshot is named, it sends a
// temporary one. That needs release 4 on all nodes, because older ones would delete the snapshot while it is being sent.
func (a transfers) Send(ctx context.Context, disk string, of api.Contents, to io.Writer) error {
	if of == (api.Contents{}) && a.node.State().Supports(meta.TemporarySnapshots) {
		return a.withSnapshot(ctx, disk, forExport, func(snapshot string) error {
			return transfer.Send(ctx, a.node, disk, api.Contents{Snapshot: snapshot}, 0, false, to)
		})
	}
	if of.Snapshot == "" {
		return &api.Error{Kind: api.Invalid, Message: "disk " + disk + " as it is can't be sent, since it may change meanwhile", Advice: "make a snapshot and send that: `petal snapshot create " + disk + "`"}
	}
	return transfer.Send(ctx, a.node, disk, of, 0, false, to)
}

func (a transfers) Changes(ctx context.Context, disk string, of api.Contents, each func(api.Range) error) error {
	return transfer.Changes(ctx, a.node, disk, of, each)
}

func (a transfers) Reached(ctx context.Context, disk string, of api.Reached) (api.Offset, error) {
	return a.receiver.Reached(ctx, disk, of)
}

// Receive creates or updates a disk from a stream. It checks the requested export before the data arrives.
func (a transfers) Receive(ctx context.Context, name string, ask api.Receive, from io.Reader) (api.Disk, error) {
	s, err := transfer.OpenStream(from)
	if err != nil {
		return api.Disk{}, err
	}
	wish, err := a.receiveWish(ctx, ask)
	if err != nil {
		return api.Disk{}, err
	}
	g, err := guardIn(a.node, s.Header)
	if err != nil {
		return api.Disk{}, err
	}
	if err := a.receiver.Receive(ctx, name, ask, g, s); err != nil {
		return api.Disk{}, err
	}
	if err := storeGuard(ctx, a.node, name, g); err != nil {
		return api.Disk{}, err
	}
	if ask.Export && s.Header.Since == "" {
		if err := a.exportDisk(ctx, name, wish, cmp.Or(g, a.storedGuard(name))); err != nil {
			return api.Disk{}, err
		}
	}
	return a.api.Disk(ctx, name)
}

// receiveWish parses and checks the export that a request to receive a disk asks for.
func (a transfers) receiveWish(ctx context.Context, ask api.Receive) (w exportWish, err error) {
	w = exportWish{target: ask.Target, open: ask.Open}
	if ask.LUN != "" {
		n, err := strconv.ParseUint(ask.LUN, 10, 8)
		if err != nil {
			return w, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("LUN %q", ask.LUN), Advice: "use 0 to 255"}
		}
		w.lun = new(uint16(n))
	}
	w.initiators, err = a.hostList(ctx, ask.Initiators)
	return w, cmp.Or(err, checkOpen(ask.Open, false, w.initiators))
}

// storedGuard returns the stored access rules of a disk, or nil if it has none.
func (a transfers) storedGuard(disk string) *cluster.Guard {
	s := a.node.State()
	d := s.Disk(disk)
	if d == nil || len(s.Guards(d.ID)) == 0 {
		return nil
	}
	g, _, err := a.node.GuardOf(s, d)
	if err != nil { // --to and --open work even if the secrets cannot be read
		return &cluster.Guard{Closed: true}
	}
	return g
}
