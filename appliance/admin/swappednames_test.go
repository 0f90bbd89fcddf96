package admin

import (
	"bytes"
	"context"
	"io"
	"strings"
	"sync"
	"testing"

	"petal/appliance/api"
	"petal/cluster/meta/metapb"
	"petal/tools/testenv"
)

// atFirstWait is a context that runs a function when its request first waits for something.
type atFirstWait struct {
	context.Context
	once func()
}

func (c atFirstWait) Done() <-chan struct{} {
	c.once()
	return c.Context.Done()
}

func errorOf(_ any, err error) error { return err }

// createWithSnapshot creates an unexported disk that has the snapshot "monday".
func createWithSnapshot(t *testing.T, a *core, name string) {
	succeeds(t)(a.api.CreateDisk(t.Context(), api.NewDisk{Name: name, Size: 2 << 20, NoExport: true}))
	succeeds(t)(a.api.CreateSnapshots(t.Context(), api.NewSnapshots{Disks: []string{name}, Name: "monday"}))
}

func streamOf(t *testing.T, a *core, disk string, of api.Contents) io.Reader {
	var out bytes.Buffer
	succeeds(t)(nil, a.api.Send(t.Context(), disk, of, &out))
	return &out
}

// TestSwappedNames checks that a command leaves a disk alone that takes the name of the command's disk during a wait.
func TestSwappedNames(t *testing.T) {
	testenv.PastLoss(t)
	a, hosts := loneService(t), []string{"iqn.2026-11.host:a"}
	try := func(name string, command func(t *testing.T, name string, swap func()) error) {
		t.Run(name, func(t *testing.T) {
			createWithSnapshot(t, a, name+"-other")
			other := a.node.State().Disk(name + "-other")
			err := command(t, name, sync.OnceFunc(func() {
				succeeds(t)(nil, a.node.Submit(t.Context(), &metapb.UpdateDisk{Name: name, Rename: name + "-old"}))
				succeeds(t)(nil, a.node.Submit(t.Context(), &metapb.UpdateDisk{Name: other.Name, Rename: name}))
			}))
			if err == nil || !strings.Contains(err.Error(), "another disk has taken this name") {
				t.Errorf("the command returns %v", err)
			}
			s := a.node.State()
			if d := s.Disk(name); d == nil || d.Size != other.Size || d.Epoch != other.Epoch || len(s.Exports(d.ID)) > 0 {
				t.Error("the other disk was deleted, changed or exported")
			}
		})
	}
	for name, command := range map[string]func(ctx context.Context, name string) error{
		"delete": func(ctx context.Context, name string) error {
			return a.api.DeleteDisk(ctx, name, api.DeleteDisk{Snapshots: true})
		},
		"rollback": func(ctx context.Context, name string) error {
			return errorOf(a.api.RollBack(ctx, name, api.Rollback{Snapshot: "monday"}))
		},
		"shrink": func(ctx context.Context, name string) error {
			return errorOf(a.api.ChangeDisk(ctx, name, api.DiskChange{Size: new(uint64(1 << 20)), Shrink: true}))
		},
		"yield": func(ctx context.Context, name string) error {
			return errorOf(a.api.Yield(ctx, api.Yield{Disks: []string{name}}))
		},
	} {
		try(name, func(t *testing.T, name string, swap func()) error {
			createWithSnapshot(t, a, name)
			return command(atFirstWait{t.Context(), swap}, name)
		})
	}
	try("receive", func(t *testing.T, name string, swap func()) error {
		createWithSnapshot(t, a, "source")
		a.receiver.DeleteDisk = func(ctx context.Context, part string, o api.DeleteDisk) error {
			defer swap()
			return a.api.DeleteDisk(ctx, part, o)
		}
		from := streamOf(t, a, "source", api.Contents{Snapshot: "monday"})
		return errorOf(a.api.Receive(t.Context(), name, api.Receive{Export: true, Initiators: hosts}, from))
	})
}

// TestSnapshotNameTakenDuringReceive checks that a stream does not count as received because the disk has meanwhile got
// another snapshot with the same name.
func TestSnapshotNameTakenDuringReceive(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx, ok := loneService(t), t.Context(), succeeds(t)
	snapshot := func(disk string) {
		ok(a.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{disk}, Name: "tuesday"}))
	}
	createWithSnapshot(t, a, "source")
	ok(a.api.Receive(ctx, "data", api.Receive{}, streamOf(t, a, "source", api.Contents{Snapshot: "monday"})))
	snapshot("source")
	changes := streamOf(t, a, "source", api.Contents{Snapshot: "tuesday", Since: "monday"})
	_, err := a.api.Receive(atFirstWait{ctx, sync.OnceFunc(func() { snapshot("data") })}, "data", api.Receive{}, changes)
	if err == nil || !strings.Contains(err.Error(), "exists") {
		t.Errorf("the command returns %v", err)
	}
}
