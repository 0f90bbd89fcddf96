package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

func must[T any](x T, err error) T {
	if err != nil {
		panic(err)
	}
	return x
}

// TestRetentionOfPlan checks that a plan deletes nothing while its expiry is paused, and afterwards keeps the last
// moment at which all its disks were whole.
func TestRetentionOfPlan(t *testing.T) {
	testenv.PastLoss(t)
	const day = 24 * time.Hour
	ctx, node := t.Context(), loneNode(t)
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, recipient, _ := backup.NewKey()
	store := &plans.BackupStore{Name: "s", URL: t.TempDir(), Recipients: []string{recipient}}
	ok(PrepareStore(ctx, node, store, NewStoreSecrets(), true))
	ok(node.Submit(ctx, store.Command(nil)))
	plan := &plans.BackupPlan{ID: meta.ID{1}, Schedule: &plans.Schedule{Every: day}, Store: "s", KeepFor: time.Hour}
	for _, name := range []string{"data", "log"} {
		plan.Disks = append(plan.Disks, must(node.CreateDisk(ctx, cluster.DiskSpec{Name: name, Size: 1 << 20, BlockSize: 512})).ID)
	}
	w := must(openWriter(node, node.State(), plan))
	w.Stopwatch = nil // the backups stand for those of an earlier process
	defer w.Store.Close()
	for n := range byte(4) { // the first disk has lost data in the last two
		w.Now = func() time.Time { return time.Now().Add(time.Duration(int(n)-9) * day) }
		for i, id := range plan.Disks {
			h := stream.Header{Disk: "d", Snapshot: "s", ID: fmt.Sprint(n), Cut: meta.UUID(meta.ID{n + 1}), Size: 512, BlockSize: 512, Loss: &stream.Loss{}}
			if i == 0 && n >= 2 {
				h.Loss.Since = w.Now()
			}
			must(w.Write(ctx, backup.Source{DiskID: meta.UUID(id), Contents: h.ID, HasBase: func(string) bool { return false },
				Send: func(_ context.Context, _ string, _ uint64, to io.Writer) error {
					return must(stream.NewWriter(to, h)).End()
				}}))
		}
	}
	set := func(rule metapb.ExpiryRule) {
		cmd := plan.Command()
		cmd.Expiry = rule
		ok(node.Submit(ctx, cmd))
	}
	b := &backuper{node: node, log: slog.New(slog.DiscardHandler)}
	want := func(idle bool, sequences string) {
		t.Helper()
		item := b.pruneItems()[0]
		if err := b.prune(ctx, plan.ID); err != nil && !errors.Is(err, job.ErrInterrupted) {
			t.Fatal(err)
		}
		got := ""
		for _, x := range must(w.Store.List(ctx, backup.Filter{})).Backups {
			got += fmt.Sprint(x.Sequence)
		}
		if item.Idle != idle || got != sequences {
			t.Fatalf("the job is idle: %v; the store has the backups %s, want %s", item.Idle, got, sequences)
		}
	}
	set(metapb.ExpiryRule_PAUSE_EXPIRY)
	ok(node.Submit(ctx, plan.Note(plans.Replicated{Sent: meta.ID{4}}, plans.BackupResult{}))) // as after a cleared loss, or during an upgrade
	want(true, "12341234")
	if stored, expired, err := Expiring(ctx, node, node.State(), plan, plan.Disks[:1]); stored != 4 || len(expired) != 4 {
		t.Errorf("of %d backups, %d are expected to expire: %v", stored, len(expired), err)
	}
	set(metapb.ExpiryRule_RESUME_EXPIRY)
	want(false, "2424")
	want(true, "2424")
}

// TestLossDuringSend checks that a stream fails if its snapshot loses writes after the header has called it whole.
func TestLossDuringSend(t *testing.T) {
	testenv.PastLoss(t)
	ctx, node := t.Context(), loneNode(t)
	must(node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}))
	s := must(node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: "s"}}, nil))
	link := s.LinksIn(s.Family(s.Disk("data").Family).GMap)[0]
	losing := writerFunc(func(b []byte) (int, error) {
		return len(b), node.Submit(ctx, &metapb.Note{Kind: "loss", Text: "lost", Lost: []*metapb.SeenLink{{Gmap: link.GMap, Position: link.Position}}})
	})
	if err := Send(ctx, node, "data", api.Contents{Snapshot: "s"}, 0, false, losing, nil); !api.IsKind(err, api.Unavailable) {
		t.Errorf("the first stream ends with %v", err)
	}
	if err := Send(ctx, node, "data", api.Contents{Snapshot: "s"}, 0, false, losing, nil); err != nil {
		t.Errorf("the second stream ends with %v", err)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// TestSendAfterSwap checks that a snapshot which was chosen earlier is sent even if another disk has taken its disk's name.
func TestSendAfterSwap(t *testing.T) {
	testenv.PastLoss(t)
	ctx, node := t.Context(), loneNode(t)
	create := func() *disks.Snapshot {
		d := must(node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}))
		return must(node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: "s"}}, nil)).Snapshot(d.ID, "s")
	}
	chosen := create()
	must(node.UpdateDisk(ctx, "data", cluster.DiskChange{Name: "renamed"}))
	create()
	r, w := io.Pipe()
	go func() { w.CloseWithError(sendSince(ctx, node, BackupJob, chosen, nil, 0, false, w, nil)) }()
	if h := must(stream.NewReader(r)).Header; h.ID != ContentsID(chosen) {
		t.Errorf("the stream is of %s", h)
	}
	must(io.Copy(io.Discard, r))
}

// TestWhileIdle checks that only a list without work is repeated, until the state changes or its time has passed.
func TestWhileIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, items, lists := new(meta.State), slices.Repeat([]job.Item{{Idle: true}}, 2000), 0
		list := whileIdle(func() *meta.State { return s }, func() []job.Item { lists++; return slices.Clone(items) })
		want := func(when string, n int) {
			t.Helper()
			if lists = 0; len(list())+len(list()) != 2*len(items) || lists != n {
				t.Errorf("%s, two calls have made %d lists instead of %d", when, lists, n)
			}
		}
		want("at first", 1)
		s = new(meta.State)
		want("in a new state", 1)
		items[7].Idle = false
		<-time.After(9 * time.Second)
		want("after 9 s", 0)
		<-time.After(time.Second)
		want("with work", 2)
	})
}
