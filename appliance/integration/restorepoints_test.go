package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/tools/testenv"
)

// receiveEmpty gives the disk "logs" a snapshot without data.
func (s *backedUpNode) receiveEmpty(loss stream.Loss) {
	var text strings.Builder
	w, err := stream.NewWriter(&text, stream.Header{Disk: "logs", Snapshot: "s", ID: "c", Size: 1 << 20, BlockSize: 512, Loss: &loss})
	if err != nil || w.End() != nil {
		s.t.Fatal("the stream cannot be written:", err)
	}
	status := 0
	if !loss.Since.IsZero() {
		status = 6
	}
	s.want(status, "", "snapshot", "receive", fileWith(s.t, text.String()), "logs")
}

// TestLastWritesTravel checks that a disk which may lack only its last writes is not called lost after a transfer or a restore.
func TestLastWritesTravel(t *testing.T) {
	testenv.Long(t)
	const words = "may lack the last writes"
	s := startBackedUp(t)
	s.receiveEmpty(stream.Loss{Since: time.Now(), LastWrites: true})
	s.want(0, words, "disk", "show", "logs")
	s.want(0, "", "backup", "set", "logs", "--to", "s")
	s.want(6, words, "backup", "now", "logs")
	s.want(6, words, s.vault.restore("logs", "restored")...)
	s.want(0, words, "disk", "show", "restored")
}

// TestLowerKeepWhileUnreachable sets up a replication again while the other cluster is down. Its disk has no trace of
// the first one, whose events name another disk.
func TestLowerKeepWhileUnreachable(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	first, second := startSite(t), startSite(t)
	first.do("disk create log --open --size 1MiB")
	first.do("disk create data --open --size 1MiB")
	send := func(name string) {
		first.do("snapshot create log,data --name " + name)
		eventually(t, healLimit, "the snapshot is sent", func() bool {
			list, err := first.client().Replications(t.Context())
			return err == nil && list[0].Snapshot == name
		})
	}
	first.replicate("log,data", second)
	for i := range 3 {
		send(fmt.Sprint("s", i))
	}
	first.do("replicate delete log")
	second.stop()
	first.replicate("data --keep 1", second)
	second.start(t)
	send("later")
	second.wants(t, 0, "data@s1", "snapshot", "list", "data")
	first.wants(t, 0, "it will keep 1 snapshots instead of 3", "replicate", "show", "data")
}

// TestConditionalDeletion checks that a deletion which states the contents spares a snapshot that has taken the name.
func TestConditionalDeletion(t *testing.T) {
	testenv.PastLoss(t)
	s := startSite(t)
	s.do("disk create data --open --size 1MiB")
	s.do("disk create log --open --size 1MiB")
	s.do("snapshot create data,log --name s")
	meant, err := s.client().Snapshot(t.Context(), "data", "s")
	if err != nil {
		t.Fatal(err)
	}
	s.do("disk rename data old")
	s.do("disk rename log data")
	ctx := api.IfVersion(t.Context(), meant.Contents)
	if err := s.client().DeleteSnapshot(ctx, "data", "s"); !api.IsKind(err, api.InUse) {
		t.Errorf("the deletion of another disk's snapshot returns %v", err)
	}
	s.do("snapshot show data@s")
	if err := s.client().DeleteSnapshot(ctx, "old", "s"); err != nil {
		t.Error(err)
	}
}
