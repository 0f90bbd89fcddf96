package admin

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"petal/appliance/api"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta/disks"
	"petal/tools/testenv"
)

const copyTarget = "iqn.2026-11.petal:copy"

// exportedCopy is a node with the exported disk "copy", which has received the snapshot "one" of another disk. The first block of that
// snapshot is filled with 1, and that of the next one with 2.
type exportedCopy struct {
	*core
	t         *testing.T
	client    *api.Client
	increment bytes.Buffer // the stream of the next snapshot
	warnings  string
}

func newExportedCopy(t *testing.T) *exportedCopy {
	x, ctx, must := &exportedCopy{core: loneService(t), t: t}, t.Context(), succeeds(t)
	x.client = remoteClient(t, x.core, api.NewAccess{Name: "boss", Role: api.Admin})
	must(x.node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}))
	for i, name := range []string{"one", "two"} {
		x.write("data", byte(i+1))
		must(x.cutDisks(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: name}}, nil))
	}
	var full bytes.Buffer
	must(nil, x.api.Send(ctx, "data", api.Contents{Snapshot: "one"}, &full))
	must(nil, x.api.Send(ctx, "data", api.Contents{Snapshot: "two", Since: "one"}, &x.increment))
	must(x.client.Receive(ctx, "copy", api.Receive{Export: true, Target: copyTarget, Open: true}, &full))
	x.client.OnWarning = func(text string) { x.warnings += text + "\n" }
	x.sessions(func() map[string]int { return nil })
	return x
}

func (x *exportedCopy) disk() *disks.Disk { return x.node.State().Disk("copy") }

func (x *exportedCopy) sessions(count func() map[string]int) {
	x.node.Sessions.Serve(count, func(string) []string { return nil })
}

// write fills the first block of a disk. Any goroutine may call it.
func (x *exportedCopy) write(disk string, fill byte) {
	v, err := x.node.Volume(x.node.State().Disk(disk).ID)
	if err == nil {
		_, err = job.Wait(x.t.Context(), func(done func(any, error)) {
			vec, loan, err := v.Reserve(0, 4096)
			if err != nil {
				done(nil, err)
				return
			}
			copy(vec[0], bytes.Repeat([]byte{fill}, 4096))
			v.Write(loan, true, func(err error) { done(nil, err) })
		})
	}
	if err != nil {
		x.t.Error(err)
	}
}

// want checks the first byte of the disk "copy".
func (x *exportedCopy) want(fill byte) {
	x.t.Helper()
	v, err := x.node.Volume(x.disk().ID)
	succeeds(x.t)(nil, err)
	got, err := job.Wait(x.t.Context(), func(done func(byte, error)) {
		v.Read(0, 4096, func(vec [][]byte, loan any, err error) {
			var first byte
			if err == nil {
				first = vec[0][0]
				v.Release(loan)
			}
			done(first, err)
		})
	})
	if got != fill || err != nil {
		x.t.Errorf("the disk has %d, want %d (error: %v)", got, fill, err)
	}
}

func (x *exportedCopy) receive() (api.Disk, error) {
	return x.client.Receive(x.t.Context(), "copy", api.Receive{}, bytes.NewReader(x.increment.Bytes()))
}

func (x *exportedCopy) rollBackTo(snapshot string) (api.Disk, error) {
	return x.client.RollBack(x.t.Context(), "copy", api.Rollback{Snapshot: snapshot})
}

// refusesLate runs an operation while a host appears in the count of sessions at the last moment at which it can read the disk.
func (x *exportedCopy) refusesLate(operation func() (api.Disk, error), count map[string]int) {
	x.t.Helper()
	holds := 0
	x.sessions(func() map[string]int {
		if x.disk().ReadsHeld {
			holds++
			return count
		}
		return nil
	})
	_, err := operation()
	if refusal, ok := errors.AsType[*api.Error](err); !ok || refusal.Kind != api.InUse || holds != 1 || x.disk().Held {
		x.t.Errorf("the error is %v after %d holds; the disk is still held: %t", err, holds, x.disk().Held)
	}
	x.sessions(func() map[string]int { return nil })
}

func TestLoginDuringRollback(t *testing.T) {
	testenv.PastLoss(t)
	x := newExportedCopy(t)
	x.write("copy", 7)
	x.refusesLate(func() (api.Disk, error) { return x.rollBackTo("one") }, map[string]int{copyTarget: 1})
	x.want(7)
	succeeds(t)(x.rollBackTo("one"))
	x.want(1)
}

// TestAbsentHost checks that nothing replaces, cuts or deletes the contents of a disk that a host without a session may have mounted.
func TestAbsentHost(t *testing.T) {
	testenv.PastLoss(t)
	x, ctx := newExportedCopy(t), t.Context()
	lost := map[string]int{export.Lost.Key(copyTarget): 1}
	expected := map[string]int{export.Expected.Key(copyTarget): 1}
	shutOut := map[string]int{export.Lost.Key(copyTarget): 1, export.ShutOut.Key(copyTarget): 1}
	rollBack := func() (api.Disk, error) { return x.rollBackTo("one") }
	shrink := func() (api.Disk, error) {
		return x.client.ChangeDisk(ctx, "copy", api.DiskChange{Size: new(uint64(1 << 19)), Shrink: true})
	}
	remove := func() (api.Disk, error) {
		return api.Disk{}, x.client.DeleteDisk(ctx, "copy", api.DeleteDisk{Snapshots: true})
	}
	for i, operation := range []func() (api.Disk, error){x.receive, rollBack, shrink, remove} {
		before := *x.disk()
		for code, count := range map[api.Code]map[string]int{api.HostAbsent: lost, api.HasSessions: expected} {
			x.sessions(func() map[string]int { return count })
			_, err := operation()
			if refusal, ok := errors.AsType[*api.Error](err); !ok || refusal.Code != code {
				t.Fatalf("operation %d beside %v: %v", i, count, err)
			}
			if i < 2 { // a host that comes and goes after the first check has seen the former contents
				x.refusesLate(operation, count)
			}
		}
		if d := x.disk(); d.Size != before.Size {
			t.Errorf("the refused operation %d has changed the size", i)
		}
		x.want([]byte{1, 2, 1, 1}[i])
		x.sessions(func() map[string]int { return shutOut })
		if _, err := operation(); !api.IsKind(err, api.InUse) { // the host may be admitted again
			t.Fatalf("operation %d beside a host that is shut out: %v", i, err)
		}
		x.sessions(func() map[string]int { return nil })
		succeeds(t)(operation())
	}
}

func TestLoginDuringReceive(t *testing.T) {
	testenv.PastLoss(t)
	x := newExportedCopy(t)
	x.refusesLate(x.receive, map[string]int{copyTarget: 1})
	x.want(1)
	succeeds(t)(x.receive())
	x.want(2)
	if n := len(x.node.State().Snapshots(x.disk().ID)); n != 2 || strings.Contains(x.warnings, "written") {
		t.Errorf("the disk has %d snapshots, and the warnings are %q", n, x.warnings)
	}
}

// TestWriteDuringReceive lets a host write and log out after the last search for changes. The disk is then unmapped too.
func TestWriteDuringReceive(t *testing.T) {
	testenv.PastLoss(t)
	x, counts := newExportedCopy(t), 0
	x.sessions(func() map[string]int {
		if counts++; counts == 2 { // the first count precedes the stream
			x.write("copy", 7)
			if err := x.node.Targets.UnmapLUN(t.Context(), copyTarget, x.node.State().Target(copyTarget).LUNs[0], false); err != nil {
				t.Error(err)
			}
		}
		return nil
	})
	succeeds(t)(x.receive())
	x.want(2)
	all := x.node.State().Snapshots(x.disk().ID)
	kept := slices.IndexFunc(all, func(s *disks.Snapshot) bool { return strings.Contains(x.warnings, "snapshot "+s.Name+" keeps") })
	if kept < 0 {
		t.Fatalf("no warning names a snapshot with the write: %q", x.warnings)
	}
	succeeds(t)(x.rollBackTo(all[kept].Name))
	x.want(7)

	succeeds(t)(x.rollBackTo("one"))
	succeeds(t)(nil, x.node.Snapshots().Delete(t.Context(), "copy", "two"))
	if _, err := x.receive(); err == nil || !strings.Contains(err.Error(), all[kept].Name+" keeps writes") {
		t.Errorf("receiving the stream again: %v", err)
	}
}

// TestReceiveInterruptedAfterItsCut checks that the next attempt deletes the snapshot of the former contents, even if the part is gone.
func TestReceiveInterruptedAfterItsCut(t *testing.T) {
	for _, dropPart := range []bool{false, true} {
		x := newExportedCopy(t)
		x.receiver.RollBack = func(ctx context.Context, d *disks.Disk, cut cluster.CutDisk, force bool) error {
			return errors.Join(x.rollBack(ctx, d, cut, force), errors.New("interrupted"))
		}
		for attempt, want := range []int{3, 2} {
			_, err := x.receive()
			if n := len(x.node.State().Snapshots(x.disk().ID)); n != want || (err != nil) != (attempt == 0) {
				t.Errorf("attempt %d leaves %d snapshots, want %d (error: %v)", attempt, n, want, err)
			}
			if dropPart {
				succeeds(t)(nil, x.receiver.DropParts(t.Context(), "copy", ""))
			}
		}
		x.want(2)
	}
}

// TestSnapshotReplacedDuringRollback checks that a rollback does not use a snapshot that has taken the requested one's name.
func TestSnapshotReplacedDuringRollback(t *testing.T) {
	testenv.PastLoss(t)
	x := newExportedCopy(t)
	x.sessions(sync.OnceValue(func() map[string]int {
		deleted := x.node.Snapshots().Delete(t.Context(), "copy", "one")
		if _, err := x.cutDisks(t.Context(), []cluster.CutDisk{{Disk: "copy", Snapshot: "one"}}, nil); deleted != nil || err != nil {
			t.Error(deleted, err)
		}
		x.write("copy", 7)
		return nil
	}))
	if _, err := x.rollBackTo("one"); !api.IsKind(err, api.InUse) {
		t.Errorf("the error is %v", err)
	}
	x.want(7)
}

// TestUnmapKeepsLaterDisk gives a LUN to another disk while a request looks for the sessions of the target.
func TestUnmapKeepsLaterDisk(t *testing.T) {
	testenv.PastLoss(t)
	x, ctx, must := newExportedCopy(t), t.Context(), succeeds(t)
	for name, remove := range map[string]func() error{
		"unmap":  func() error { return x.api.UnmapLUN(ctx, copyTarget, 0, false) },
		"delete": func() error { return x.api.DeleteTarget(ctx, copyTarget, false) },
	} {
		must(x.node.CreateDisk(ctx, cluster.DiskSpec{Name: name, Size: 1 << 20, BlockSize: 512}))
		replaced := false
		x.sessions(func() map[string]int {
			if !replaced {
				replaced = true
				err := x.node.Targets.UnmapLUN(ctx, copyTarget, x.node.State().Target(copyTarget).LUNs[0], false)
				if _, failed := x.node.Targets.MapLUN(ctx, copyTarget, name, new(uint16(0))); err != nil || failed != nil {
					t.Error(err, failed)
				}
			}
			return nil
		})
		if err, s := remove(), x.node.State(); !api.IsKind(err, api.InUse) || len(s.Exports(s.Disk(name).ID)) != 1 {
			t.Fatalf("%s has removed the later disk: %v", name, err)
		}
	}
}
