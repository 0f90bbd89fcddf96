package admin

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/times"
	"petal/tools/testenv"
)

const (
	mib = 1 << 20
	// A resume repeats the last 32 MiB, so it trusts the first 4 MiB of a transfer that has ended at cutShort.
	largeDisk, cutShort = 38 * mib, 36 * mib
)

// sample is the contents of a snapshot. All its blocks differ from those of other samples.
type sample struct {
	id, since string
	size      uint64
	random    bool // the data cannot be compressed
}

func (x sample) header() stream.Header {
	return stream.Header{Disk: "source", Snapshot: x.id, ID: x.id, Since: x.since, SinceID: x.since, Size: x.size, BlockSize: 512, Created: time.Now()}
}

// dataPerMiB leaves a hole at the end of each MiB, because a stream resumes only where a range of data begins.
const dataPerMiB = mib - 4096

// at returns the data of the MiB at an offset.
func (x sample) at(offset uint64) []byte {
	data := bytes.Repeat([]byte{x.id[0], byte(offset / mib)}, dataPerMiB/2)
	if x.random {
		rand.NewChaCha8([32]byte(data)).Read(data)
	}
	return data
}

// write writes a stream of a range. The stream is complete only if the range reaches the end of the disk.
func (x sample) write(w io.Writer, from, to uint64) error {
	h := x.header()
	h.From = from
	out, err := stream.NewWriter(w, h)
	for at := from; at < to && err == nil; at += mib - at%mib {
		if data := x.at(at)[min(at%mib, dataPerMiB):]; len(data) > 0 {
			err = out.Add(stream.Pack([]stream.Extent{{Offset: at, Length: uint64(len(data)), Data: data}}))
		}
	}
	if err != nil || to < x.size {
		return err
	}
	return out.End()
}

func (x sample) stream(t *testing.T, from, to uint64) *bytes.Buffer {
	var out bytes.Buffer
	succeeds(t)(nil, x.write(&out, from, to))
	return &out
}

// checkData fails unless a disk has these contents.
func (x sample) checkData(t *testing.T, a *core, name string) {
	t.Helper()
	s, err := stream.NewReader(streamOf(t, a, name, api.Contents{}))
	succeeds(t)(nil, err)
	right := uint64(0)
	for f, err := s.Next(); err != io.EOF; f, err = s.Next() {
		succeeds(t)(nil, err)
		list, _ := f.Extents()
		for _, e := range list {
			if bytes.HasPrefix(x.at(e.Offset)[min(e.Offset%mib, dataPerMiB):], e.Data) {
				right += uint64(len(e.Data))
			}
		}
	}
	if want := x.size / mib * dataPerMiB; right != want || s.Size() != x.size {
		t.Errorf("disk %s has the size %d, and %d of its %d bytes of data", name, s.Size(), right, want)
	}
}

// check is checkData for a disk whose transfer is complete.
func (x sample) check(t *testing.T, a *core, name string) {
	t.Helper()
	x.checkData(t, a, name)
	if d, err := a.api.Disk(t.Context(), name); err != nil || len(d.Labels) > 0 || a.node.State().Disk(name).Loss != (disks.Loss{}) {
		t.Errorf("disk %s has a loss, or the labels %v: %v", name, d.Labels, err)
	}
}

// chainOf backs the samples up, and returns the chain of the last one.
func chainOf(t *testing.T, samples ...sample) *backup.Chain {
	ctx, must := t.Context(), succeeds(t)
	identity, recipient, _ := backup.NewKey()
	keys, _ := backup.ParseKeys([]byte(identity))
	store, err := backup.Open(backup.Config{URL: t.TempDir()})
	must(nil, err)
	must(nil, store.Prepare(ctx, false))
	w := backup.Writer{Store: store, Secret: make([]byte, 32), Recipients: []string{recipient}, Policy: backup.Policy{Keep: time.Hour, Every: time.Hour}}
	for _, x := range samples {
		send := func(_ context.Context, since string, from uint64, to io.Writer) error {
			x.since = since
			return x.write(to, from, x.size)
		}
		must(w.Write(ctx, backup.Source{DiskID: "d", Contents: x.id, Send: send, HasBase: func(string) bool { return true }}))
	}
	catalog, err := store.List(ctx, backup.Filter{})
	must(nil, err)
	chain, err := store.OpenChain(ctx, catalog, catalog.Backups[len(samples)-1], backup.ChainOptions{Keys: keys})
	must(nil, err)
	return chain
}

// temporaryDisks returns the parts and the unfinished restores.
func temporaryDisks(a *core) (list []*disks.Disk) {
	for _, d := range a.node.State().Disks() {
		if disks.IsPart(d.Name) || disks.IsRestoring(d.Name) {
			list = append(list, d)
		}
	}
	return list
}

// eraseStart erases the first MiB of a disk behind the back of the API.
func eraseStart(t *testing.T, a *core, d *disks.Disk) {
	v, err := a.node.Volume(d.ID)
	succeeds(t)(nil, err)
	done := make(chan error, 1)
	v.Zero(0, mib, true, func(err error) { done <- err })
	succeeds(t)(nil, <-done)
}

func loseLastWrites(t *testing.T, a *core, d *disks.Disk) {
	eraseStart(t, a, d)
	lost := []*metapb.SeenLink{{Gmap: a.node.State().Family(d.Family).GMap}}
	succeeds(t)(nil, a.node.Submit(t.Context(), &metapb.Note{Kind: "loss", Text: "lost", Lost: lost, LastWrites: true}))
}

// mishaps has the ways in which a temporary disk can cease to hold what a transfer has written. That disk has at least 2 MiB.
var mishaps = map[string]func(t *testing.T, a *core, d *disks.Disk){
	"loss": loseLastWrites,
	"cleared loss": func(t *testing.T, a *core, d *disks.Disk) {
		loseLastWrites(t, a, d)
		succeeds(t)(a.api.ChangeDisk(t.Context(), d.Name, api.DiskChange{ClearLoss: true}))
	},
	"resize": func(t *testing.T, a *core, d *disks.Disk) {
		succeeds(t)(a.api.ChangeDisk(t.Context(), d.Name, api.DiskChange{Size: new(uint64(mib)), Shrink: true}))
		succeeds(t)(a.api.ChangeDisk(t.Context(), d.Name, api.DiskChange{Size: &d.Size}))
	},
	"rollback": func(t *testing.T, a *core, d *disks.Disk) {
		eraseStart(t, a, d) // as if the snapshot were from before that write
		succeeds(t)(a.api.CreateSnapshots(t.Context(), api.NewSnapshots{Disks: []string{d.Name}, Name: "early"}))
		succeeds(t)(a.api.RollBack(t.Context(), d.Name, api.Rollback{Snapshot: "early"}))
		succeeds(t)(nil, a.api.DeleteSnapshot(t.Context(), d.Name, "early"))
	},
	"use under another name": func(t *testing.T, a *core, d *disks.Disk) {
		succeeds(t)(a.api.ChangeDisk(t.Context(), d.Name, api.DiskChange{Name: new("borrowed")}))
		eraseStart(t, a, d)
		succeeds(t)(a.api.ChangeDisk(t.Context(), "borrowed", api.DiskChange{Name: &d.Name}))
	},
}

// resumeStream sends a sample as a replication does, and returns the offset at which it began.
func resumeStream(t *testing.T, a *core, name string, x sample) uint64 {
	t.Helper()
	at, err := a.api.Reached(t.Context(), name, api.Reached{ID: x.id, Since: x.since})
	succeeds(t)(nil, err)
	succeeds(t)(a.api.Receive(t.Context(), name, api.Receive{Replica: true}, x.stream(t, at.Offset, x.size)))
	return at.Offset
}

func interruptStream(t *testing.T, a *core, name string, x sample) *disks.Disk {
	t.Helper()
	_, err := a.api.Receive(t.Context(), name, api.Receive{Replica: true}, x.stream(t, 0, cutShort))
	part := a.node.State().Disk(transfer.PartName(name, x.header()))
	if err == nil || part == nil {
		t.Fatalf("a truncated stream has left the part %v: %v", part, err)
	}
	return part
}

// TestStreamAfterMishap checks that a stream resumes only in a part to which nothing has happened.
func TestStreamAfterMishap(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	full := sample{id: "a", size: largeDisk}
	for name, mishap := range mishaps {
		t.Run(name, func(t *testing.T) {
			a := loneService(t)
			mishap(t, a, interruptStream(t, a, "data", full))
			resumeStream(t, a, "data", full)
			full.check(t, a, "data")
		})
	}
	t.Run("none, and then in an increment", func(t *testing.T) {
		a, changes := loneService(t), sample{id: "b", since: "a", size: largeDisk + mib}
		part := interruptStream(t, a, "data", full)
		if _, err := a.api.ShareDisk(t.Context(), part.Name, []string{"iqn.2026-11.host:a"}); !api.IsKind(err, api.InUse) {
			t.Errorf("exporting the part: %v", err)
		}
		if err := a.api.Send(t.Context(), part.Name, api.Contents{}, io.Discard); !api.IsKind(err, api.InUse) {
			t.Errorf("sending the part: %v", err)
		}
		if _, err := a.api.CreateDisk(t.Context(), api.NewDisk{Name: "copy", From: part.Name, Copy: true}); !api.IsKind(err, api.InUse) {
			t.Errorf("copying the part: %v", err)
		}
		if resumeStream(t, a, "data", full) == 0 {
			t.Error("the stream has started over")
		}
		full.check(t, a, "data")
		part = interruptStream(t, a, "data", changes)
		if at, err := a.api.Reached(t.Context(), "data", api.Reached{ID: "b", Since: "a"}); at.Offset == 0 {
			t.Errorf("the increment would start over: %v", err)
		}
		mishaps["resize"](t, a, part)
		resumeStream(t, a, "data", changes)
		changes.check(t, a, "data")
	})
}

// stall is an empty reader that runs a function.
type stall func()

func (f stall) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

// stalling returns the stream of a sample. It calls meanwhile before the last frame, when the node has stored all the data.
func stalling(t *testing.T, a *core, name string, x sample, meanwhile func(part *disks.Disk)) io.Reader {
	all := x.stream(t, 0, x.size).Bytes()
	return io.MultiReader(bytes.NewReader(all[:len(all)-8]), stall(func() {
		part := transfer.PartName(name, x.header())
		for stored := uint64(0); stored < x.size/mib*dataPerMiB && t.Context().Err() == nil; {
			stored = 0
			_ = a.api.Changes(t.Context(), part, api.Contents{}, func(r api.Range) error { stored += r.Length; return nil })
		}
		meanwhile(a.node.State().Disk(part))
	}), bytes.NewReader(all[len(all)-8:]))
}

// TestMishapDuringStream checks that a stream fails if something happens to its part while it runs, and then starts over.
func TestMishapDuringStream(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	a, x := loneService(t), sample{id: "a", size: 2 * mib}
	for kind, mishap := range mishaps {
		name := strings.ReplaceAll(kind, " ", "-")
		from := stalling(t, a, name, x, func(part *disks.Disk) { mishap(t, a, part) })
		if _, err := a.api.Receive(t.Context(), name, api.Receive{}, from); !api.IsKind(err, api.Unavailable) {
			t.Errorf("%s: the stream ends with %v", kind, err)
			continue
		}
		succeeds(t)(a.api.Receive(t.Context(), name, api.Receive{}, x.stream(t, 0, x.size)))
		x.check(t, a, name)
	}
}

// TestStalledReceive continues a stream that was cancelled and started again while it stalled.
func TestStalledReceive(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx, x := loneService(t), t.Context(), sample{id: "a", size: 4 * mib}
	var second *disks.Disk
	from := stalling(t, a, "data", x, func(part *disks.Disk) {
		succeeds(t)(nil, a.api.DeleteDisk(ctx, part.Name, api.DeleteDisk{Snapshots: true}))
		_, _ = a.api.Receive(ctx, "data", api.Receive{}, x.stream(t, 0, mib))
		second = a.node.State().Disk(part.Name)
	})
	if _, err := a.api.Receive(ctx, "data", api.Receive{}, from); err == nil {
		t.Error("the cancelled stream has succeeded")
	}
	if now := a.node.State().DiskByID(second.ID); now == nil || now.Epoch != second.Epoch {
		t.Error("the cancelled stream has changed the part of its successor")
	}
	succeeds(t)(a.api.Receive(ctx, "data", api.Receive{}, x.stream(t, 0, x.size)))
	x.check(t, a, "data")
}

// TestWritesAfterInterruptedReceive checks that a repeated stream does not roll back a disk that an earlier attempt has created.
func TestWritesAfterInterruptedReceive(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx, x := loneService(t), t.Context(), sample{id: "a", size: 2 * mib}
	a.receiver.RollBack = func(context.Context, *disks.Disk, cluster.CutDisk, bool) error { return errInterrupted }
	_, _ = a.api.Receive(ctx, "data", api.Receive{}, x.stream(t, 0, x.size))
	_, _ = a.api.Receive(ctx, "unused", api.Receive{}, x.stream(t, 0, x.size))
	a.receiver.RollBack = a.rollBack
	eraseStart(t, a, a.node.State().Disk("data"))
	if _, err := a.api.Receive(ctx, "data", api.Receive{}, x.stream(t, 0, x.size)); !api.IsKind(err, api.Exists) {
		t.Errorf("the repeated stream ends with %v", err)
	}
	succeeds(t)(a.api.Receive(ctx, "unused", api.Receive{}, x.stream(t, 0, x.size)))
	x.check(t, a, "unused")
}

// cutShortAt is a cluster at which a restore is interrupted in the first stream.
type cutShortAt struct {
	*Service
	stream io.Reader
}

func (s cutShortAt) Receive(ctx context.Context, name string, ask api.Receive, _ io.Reader) (api.Disk, error) {
	return s.Service.Receive(ctx, name, ask, s.stream)
}

// TestRestoreAfterLostDrive loses one of two drives during a restore, and clears the loss of the temporary disk.
func TestRestoreAfterLostDrive(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	ctx, must, dir, x := t.Context(), succeeds(t), t.TempDir(), sample{id: "a", size: 112 * mib, random: true}
	open := func(names ...string) *core {
		o := cluster.Options{Dir: filepath.Join(dir, "node"), Name: "n1", CacheBytes: 4 * mib, Times: times.Default().Scale(15)}
		for _, name := range names {
			o.Bricks = append(o.Bricks, cluster.BrickOptions{Path: filepath.Join(dir, name), Journal: 64 * mib, Segment: 4 * mib, Capacity: 256 * mib})
		}
		node, err := cluster.Open(o)
		must(nil, err)
		t.Cleanup(func() { node.Close(context.Background()) })
		return serviceOf(t, node)
	}
	a, chain := open("a", "b"), chainOf(t, x)
	if _, err := (&transfer.Restore{Chain: chain, Disk: api.RestoredDisk{Name: "new"}}).Run(ctx, cutShortAt{a.api, x.stream(t, 0, x.size-mib)}); err == nil {
		t.Fatal("the restore was not interrupted")
	}
	a.node.Close(ctx)
	a = open("a")
	must(nil, a.node.Submit(ctx, layout.AcceptLoss(a.node.State().AwaitedBricks())))
	must(a.api.AcceptLoss(ctx, api.AcceptLoss{Nodes: []string{"n1"}, AwayCopies: true}))
	must(a.api.ChangeDisk(ctx, temporaryDisks(a)[0].Name, api.DiskChange{ClearLoss: true, Force: true}))
	must((&transfer.Restore{Chain: chain, Disk: api.RestoredDisk{Name: "new"}}).Run(ctx, a.api))
	x.check(t, a, "new")
}

// TestRestoreAfterMishap interrupts a restore when all its backups have arrived.
func TestRestoreAfterMishap(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	a, ctx, last := loneService(t), t.Context(), sample{id: "b", size: 2 * mib}
	chain := chainOf(t, sample{id: "a", size: 2 * mib}, last)
	for kind, mishap := range mishaps {
		t.Run(kind, func(t *testing.T) {
			run := func(to transfer.Destination) error {
				return errorOf((&transfer.Restore{Chain: chain, Disk: api.RestoredDisk{Name: "new"}}).Run(ctx, to))
			}
			if err := run(neverNaming{a.api}); !errors.Is(err, errInterrupted) {
				t.Fatal(err)
			}
			d := temporaryDisks(a)[0]
			mishap(t, a, d)
			if kind == "use under another name" { // the writes of its hosts must stay
				if err := run(a.api); !api.IsKind(err, api.Exists) {
					t.Fatalf("the restore ends with %v", err)
				}
				succeeds(t)(a.api.RollBack(ctx, d.Name, api.Rollback{Snapshot: "b"}))
			}
			succeeds(t)(nil, run(a.api))
			last.check(t, a, "new")
			succeeds(t)(nil, a.api.DeleteDisk(ctx, "new", api.DeleteDisk{Snapshots: true}))
		})
	}
}

// TestJobStartsOver checks that the trash does not keep the ID from a restore that has to start over.
func TestJobStartsOver(t *testing.T) {
	r, ctx := newRestoreRig(t), t.Context()
	r.must(r.api.SetTrash(ctx, api.TrashChange{Keep: 3600}))
	keys, _ := backup.ParseKeys([]byte(r.key))
	catalog, err := r.store.List(ctx, backup.Filter{})
	r.must(nil, err)
	chain, err := r.store.OpenChain(ctx, catalog, catalog.Backups[1], backup.ChainOptions{Keys: keys})
	r.must(nil, err)
	_, _ = (&transfer.Restore{Chain: chain, Disk: api.RestoredDisk{Name: "new", ID: r.start("new").ID}}).Run(ctx, neverNaming{r.api})
	mishaps["cleared loss"](t, r.core, temporaryDisks(r.core)[0])
	r.runJob()
	if x := r.awaitOutcome("new"); x.Phase != plans.RestoreDone || r.node.State().DiskByID(x.Disk).Loss != (disks.Loss{}) {
		t.Errorf("%+v", x.RestoreStatus)
	}
}

// beforeNaming is a cluster that runs a function before the last step of a restore.
type beforeNaming struct {
	transfer.Destination
	do func()
}

func (s beforeNaming) ChangeDisk(ctx context.Context, name string, c api.DiskChange) (api.Disk, error) {
	s.do()
	return s.Destination.ChangeDisk(ctx, name, c)
}

// TestStalledRestore continues a restore that was cancelled and started again while it stalled, as a job and as a client, and with and
// without a fixed ID.
func TestStalledRestore(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	a, ctx, first := loneService(t), t.Context(), sample{id: "a", size: 2 * mib}
	chain := chainOf(t, first, sample{id: "b", size: 2 * mib})
	for kind, to := range map[string]transfer.Destination{"job": a.api, "client": remoteClient(t, a, api.NewAccess{Name: "x", Role: api.Operator})} {
		for name, id := range map[string]string{kind: "", kind + "-fixed": meta.UUID(a.node.NewID())} {
			restart := sync.OnceFunc(func() {
				temporary := transfer.TemporaryDisk(name, chain.Backups[1].ID, false)
				succeeds(t)(nil, a.api.DeleteDisk(ctx, temporary, api.DeleteDisk{Snapshots: true}))
				succeeds(t)(a.api.Receive(ctx, temporary, api.Receive{ID: id}, first.stream(t, 0, first.size)))
			})
			_, err := (&transfer.Restore{Chain: chain, Disk: api.RestoredDisk{Name: name, ID: id}}).Run(ctx, beforeNaming{to, restart})
			if !api.IsKind(err, api.InUse) || a.node.State().Disk(name) != nil {
				t.Errorf("%s: the unfinished disk of the second restore has got its name: %v", name, err)
			}
		}
	}
}

// TestMishapBeforeNaming checks that a complete disk does not get its name if something happens to it at the last moment.
func TestMishapBeforeNaming(t *testing.T) {
	testenv.PastLoss(t)
	a, x := loneService(t), sample{id: "a", size: 2 * mib}
	r := &transfer.Restore{Chain: chainOf(t, x), Disk: api.RestoredDisk{Name: "new"}}
	_, err := r.Run(t.Context(), beforeNaming{a.api, func() { mishaps["cleared loss"](t, a, temporaryDisks(a)[0]) }})
	if !api.IsKind(err, api.InUse) || a.node.State().Disk("new") != nil {
		t.Errorf("the changed disk has got its name: %v", err)
	}
}

// TestCommandStartsOver checks that a restore outside the job leaves nothing in the trash when it starts over.
func TestCommandStartsOver(t *testing.T) {
	a, ctx, must, x := loneService(t), t.Context(), succeeds(t), sample{id: "a", size: 2 * mib}
	must(a.api.SetTrash(ctx, api.TrashChange{Keep: 3600}))
	chain := chainOf(t, x)
	_, _ = (&transfer.Restore{Chain: chain, Disk: api.RestoredDisk{Name: "new"}}).Run(ctx, neverNaming{a.api})
	mishaps["cleared loss"](t, a, temporaryDisks(a)[0])
	must((&transfer.Restore{Chain: chain, Disk: api.RestoredDisk{Name: "new"}}).Run(ctx, a.api))
	x.check(t, a, "new")
	if trash := a.node.State().Trash(); len(trash) > 0 {
		t.Errorf("%s is in the trash", trash[0].Name)
	}
}

// TestResumeAtUnreadableBlock checks that a stream repeats a block that has become unreadable in its part.
func TestResumeAtUnreadableBlock(t *testing.T) {
	testenv.CI(t)
	ctx, must, dir, x := t.Context(), succeeds(t), t.TempDir(), sample{id: "a", size: largeDisk}
	node, err := cluster.Open(cluster.Options{Dir: filepath.Join(dir, "node"), Name: "n1", CacheBytes: 4 * mib,
		Times:  times.Default().Scale(4), // lost blocks are listed after half a lease
		Bricks: []cluster.BrickOptions{{Path: filepath.Join(dir, "a"), Journal: 64 * mib, Segment: 4 * mib, Capacity: 256 * mib}}})
	must(nil, err)
	t.Cleanup(func() { node.Close(context.Background()) })
	a := serviceOf(t, node)
	v, err := a.node.Volume(interruptStream(t, a, "data", x).ID)
	must(nil, err)
	must(job.Wait(ctx, func(done func(any, error)) { v.Lose(mib+8192, 4096, func(err error) { done(nil, err) }) }))
	listed := make(chan struct{})
	report := sync.OnceFunc(func() { close(listed) })
	check := func(s *meta.State) {
		if len(s.ListLost()) > 0 {
			report()
		}
	}
	a.node.Watch(check)
	check(a.node.State())
	select {
	case <-listed:
	case <-time.After(time.Minute):
		t.Fatal("the cluster state does not list the lost block")
	}
	if at := resumeStream(t, a, "data", x); at != mib {
		t.Errorf("the stream has resumed at offset %d", at)
	}
	x.check(t, a, "data")
}

// TestRenamedRestore checks that the temporary disk of a restore still shows that it is unfinished after a rename, without a snapshot.
func TestRenamedRestore(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx := loneService(t), t.Context()
	x := sample{id: "a", size: mib}
	temporary := transfer.TemporaryDisk("db", "backup", false)
	succeeds(t)(a.api.Receive(ctx, temporary, api.Receive{}, x.stream(t, 0, x.size)))
	succeeds(t)(nil, a.api.DeleteSnapshot(ctx, temporary, x.id))
	d, err := a.api.ChangeDisk(ctx, temporary, api.DiskChange{Name: new("db")})
	if d.Labels[disks.UnfinishedKey] == "" {
		t.Errorf("the disk has the labels %v: %v", d.Labels, err)
	}
}
