package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/appliance/transfer"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// TestLentKeyStaysInMemory checks the two ways out of memory that no search of files can show.
func TestLentKeyStaysInMemory(t *testing.T) {
	k := loneService(t)
	t.Cleanup(func() { unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0) })
	if _, err := k.api.StartRestore(t.Context(), api.NewRestore{SecretKey: "a key"}); err == nil {
		t.Error("an empty request was accepted")
	}
	if dumpable, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0); dumpable != 0 || err != nil {
		t.Errorf("a node that has seen a key can dump core: %d, %v", dumpable, err)
	}
	k.conf.Cluster.Plain = true
	if err := k.api.checkLending(&plans.BackupStore{LendKey: true}); err == nil || !strings.Contains(err.Error(), "without TLS") {
		t.Errorf("lending without TLS: %v", err)
	}
}

// neverNaming is a cluster at which a restore is interrupted just before its last step.
type neverNaming struct{ *Service }

var errInterrupted = errors.New("interrupted")

func (s neverNaming) ChangeDisk(ctx context.Context, name string, c api.DiskChange) (api.Disk, error) {
	if *c.Name == "new" {
		return api.Disk{}, errInterrupted
	}
	return s.Service.ChangeDisk(ctx, name, c)
}

// writeTwoBackups creates a store with a full backup and an increment of the disk data. Each has one block.
func writeTwoBackups(t *testing.T, dir string) (_ *backup.Store, identity string) {
	must := succeeds(t)
	identity, recipient, _ := backup.NewKey()
	store, err := backup.Open(backup.Config{URL: dir})
	must(nil, err)
	must(nil, store.Prepare(t.Context(), false))
	writeBackupsOf(t, store, recipient, "d")
	return store, identity
}

// writeBackupsOf writes the backups of writeTwoBackups for the disk with the given ID.
func writeBackupsOf(t *testing.T, store *backup.Store, recipient, diskID string) {
	must := succeeds(t)
	w := backup.Writer{Store: store, Secret: make([]byte, 32), Recipients: []string{recipient}, Policy: backup.Policy{Keep: time.Hour, Every: time.Hour}}
	for i := range uint64(2) {
		id := fmt.Sprint("c", i)
		send := func(_ context.Context, since string, _ uint64, to io.Writer) error {
			out, err := stream.NewWriter(to, stream.Header{Disk: "data", Snapshot: id, ID: id, Since: since, SinceID: since, Size: 1 << 20, BlockSize: 512,
				Created: time.Now()})
			return errors.Join(err, out.Add(stream.Pack([]stream.Extent{{Offset: i << 16, Length: 4096, Data: bytes.Repeat([]byte{1}, 4096)}})), out.End())
		}
		must(w.Write(t.Context(), backup.Source{DiskID: diskID, Contents: id, Send: send, HasBase: func(string) bool { return true }}))
	}
}

// TestResumedSalvage checks that a salvage continues a restore that has stopped at damage, and that it reports what the disk
// lacks even if the backup is repaired before its last attempt.
func TestResumedSalvage(t *testing.T) {
	testenv.PastLoss(t)
	service, ctx, dir := loneService(t).api, t.Context(), t.TempDir()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	store, identity := writeTwoBackups(t, dir)
	keys, _ := backup.ParseKeys([]byte(identity))
	attempt := func(to transfer.Destination, salvage bool) (*transfer.Restore, api.Disk, error) {
		catalog, err := store.List(ctx, backup.Filter{})
		ok(err)
		chain, err := store.OpenChain(ctx, catalog, catalog.Backups[1], backup.ChainOptions{Keys: keys, Salvage: salvage})
		ok(err)
		r := &transfer.Restore{Chain: chain, Salvage: salvage, Disk: api.RestoredDisk{Name: "new"}}
		d, err := r.Run(ctx, to)
		return r, d, err
	}

	objects, _ := filepath.Glob(dir + "/data/*/d/0000000002-*/*/*.age")
	ok(os.Rename(objects[0], dir+"/away"))
	if _, _, err := attempt(service, false); !errors.As(err, new(*backup.Damage)) {
		t.Fatal(err)
	}
	begun, err := service.Disks(ctx)
	ok(err)
	if _, _, err := attempt(neverNaming{service}, true); err != errInterrupted {
		t.Fatal(err)
	}
	ok(os.Rename(dir+"/away", objects[0]))
	r, d, err := attempt(service, true)
	ok(err)
	_, err = r.Loss(ctx, nil)
	ok(err)
	if lost := r.Lost(); len(lost) != 1 || lost[0] != (api.Range{Offset: 1 << 16, Length: 4096}) {
		t.Errorf("the lost ranges are %+v", lost)
	}
	if all, _ := service.Disks(ctx); len(all) != 1 || d.ID != begun[0].ID {
		t.Errorf("the restore began with %+v, and ended with %+v", begun, all)
	}
}
