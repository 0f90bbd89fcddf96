package transfer

import (
	"context"
	"io"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// restoredChain is a cluster that has the disk of a chain with one backup.
type restoredChain struct {
	Destination
	chain *backup.Chain
}

func (c restoredChain) Send(ctx context.Context, _ string, _ api.Contents, to io.Writer) error {
	return c.chain.Stream(ctx, c.chain.Backups[0], backup.ReadOptions{}, to)
}

// TestLossOfResumedRestore checks that a run which has sent nothing itself finds the lost blocks in a backup of petal 0.3.
func TestLossOfResumedRestore(t *testing.T) {
	testenv.PastLoss(t)
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	identity, recipient, _ := backup.NewKey()
	keys, err := backup.ParseKeys([]byte(identity))
	ok(err)
	store, err := backup.Open(backup.Config{URL: t.TempDir()})
	ok(err)
	defer store.Close()
	ok(store.Prepare(t.Context(), false))
	w := backup.Writer{Store: store, Secret: make([]byte, 32), Recipients: []string{recipient}, Policy: backup.Policy{Keep: time.Hour, Every: time.Hour}}
	send := func(_ context.Context, _ string, _ uint64, to io.Writer) error {
		out, err := stream.NewWriter(to, stream.Header{Disk: "data", Snapshot: "s", ID: "c", Size: 1 << 20, BlockSize: 512})
		if err == nil {
			err = out.Add(stream.Pack([]stream.Extent{{Offset: 4096, Length: 8192, Lost: true}}))
		}
		if err != nil {
			return err
		}
		return out.End()
	}
	b, err := w.Write(t.Context(), backup.Source{DiskID: "d", Contents: "c", Send: send, HasBase: func(string) bool { return false }})
	ok(err)
	b.Loss = nil
	source, err := store.OpenChain(t.Context(), new(backup.Catalog), b, backup.ChainOptions{Keys: keys})
	ok(err)
	r := Restore{Chain: source, resumed: true, to: restoredChain{chain: source}}
	if loss, err := r.Loss(t.Context(), nil); loss.Bytes != 8192 || err != nil {
		t.Errorf("the loss is %+v: %v", loss, err)
	}
}

// TestManyLostRanges checks that the record of a salvage covers all lost ranges, although it cannot list them all.
func TestManyLostRanges(t *testing.T) {
	var lost []api.Range
	for i := range uint64(1000) {
		lost = append(lost, api.Range{Offset: i << 20, Length: 1024})
	}
	text, ranges := describeLoss(backup.Loss{}, lost)
	if last := ranges[len(ranges)-1]; len(ranges) != plans.MaxLostRanges || last.Offset+last.Length != 999<<20+1024 ||
		text != "damaged files of the backup have cost 1000 KiB in 1,000 ranges" {
		t.Errorf("%s: %d ranges, up to %+v", text, len(ranges), last)
	}
}

// TestKeyWithoutLease checks that a node that is cut off forgets a key, and that the others then send it again.
func TestKeyWithoutLease(t *testing.T) {
	start := time.Now()
	key := lentKey{leased: start, shared: map[string]bool{"n2": true, "n3": true}}
	if key.expired(start.Add(time.Hour), []string{"n1", "n2"}) || !key.shared["n2"] || key.shared["n3"] {
		t.Errorf("with a lease, the key has expired, or counts as shared with %v", key.shared)
	}
	if key.expired(start.Add(time.Hour+time.Minute), nil) || !key.expired(start.Add(time.Hour+11*time.Minute), nil) {
		t.Error("without a lease, the key does not expire after 10 minutes")
	}
}

func FuzzParseDiskID(f *testing.F) {
	f.Add("5e1f0000-1111-4222-8333-444455556666")
	f.Add("00000000-0000-0000-0000-000000000000")
	f.Add("5E1F000011114222833344445555666")
	f.Fuzz(func(t *testing.T, text string) {
		if id, err := ParseDiskID(text); (err == nil) != (id != [16]byte{}) || err == nil && len(text) != 36 {
			t.Errorf("%q gives %x, %v", text, id, err)
		}
	})
}
