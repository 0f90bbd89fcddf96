package admin

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta/layout"
	"petal/cluster/times"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/tools/testenv"
)

// twoDrives is a node with the drives "a" and "b". Its disk "data" is striped over both, and starts with the contents in written.
type twoDrives struct {
	*core
	t       *testing.T
	dir     string
	written []byte
}

func newTwoDrives(t *testing.T) *twoDrives {
	x := &twoDrives{t: t, dir: t.TempDir(), written: bytes.Repeat([]byte{1}, 4*mib)}
	x.open("a", "b")
	t.Cleanup(x.close)
	succeeds(t)(x.api.CreateDisk(t.Context(), api.NewDisk{Name: "data", Size: 4 * mib, Scheme: "stripe"}))
	succeeds(t)(nil, <-volumetest.Write(x.volume(), 0, x.written, false))
	return x
}

func (x *twoDrives) open(drives ...string) {
	o := cluster.Options{Dir: filepath.Join(x.dir, "node"), Name: "n1", CacheBytes: 4 * mib, Times: times.Default()}
	for _, name := range drives {
		o.Bricks = append(o.Bricks, cluster.BrickOptions{Path: filepath.Join(x.dir, name), Journal: 16 * mib, Segment: 4 * mib, Capacity: 64 * mib})
	}
	node, err := cluster.Open(o)
	succeeds(x.t)(nil, err)
	x.core = serviceOf(x.t, node)
}

func (x *twoDrives) close() { x.node.Close(context.Background()) }

func (x *twoDrives) volume() *volume.Volume {
	v, err := x.node.Volume(x.node.State().Disk("data").ID)
	succeeds(x.t)(nil, err)
	return v
}

// giveUpSecond restarts the node without the drive "b", and gives that drive up.
func (x *twoDrives) giveUpSecond() {
	x.close()
	x.open("a")
	succeeds(x.t)(nil, x.node.Submit(x.t.Context(), layout.AcceptLoss(x.node.State().AwaitedBricks())))
}

func (x *twoDrives) clearLoss(force bool) error {
	_, err := x.api.ChangeDisk(x.t.Context(), "data", api.DiskChange{ClearLoss: true, Force: force})
	return err
}

// refusesToClear checks that a request fails with some words in its message or advice, and that the disk keeps its gap.
func (x *twoDrives) refusesToClear(force bool, words ...string) {
	x.t.Helper()
	refusal, ok := x.clearLoss(force).(*api.Error)
	if !ok || x.node.State().Disk("data").Gaps == nil {
		x.t.Fatalf("the loss was cleared, and hosts read %s; error: %v", x.contents(), refusal)
	}
	wantWords(x.t, []string{refusal.Message + refusal.Advice}, words...)
}

// contents describes what hosts read.
func (x *twoDrives) contents() string {
	r := <-volumetest.Read(x.volume(), 0, len(x.written))
	if r.Err != nil {
		return r.Err.Error()
	}
	return fmt.Sprintf("%d%% of the first contents", 100*bytes.Count(r.Data, x.written[:1])/len(x.written))
}

// TestClearLossAwaitsGivenUpDrive checks that only the return of a drive, or a command that gives up its copy, lets a loss be cleared.
// The latter needs force.
func TestClearLossAwaitsGivenUpDrive(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, returns := range []bool{true, false} {
		t.Run(fmt.Sprint("returns=", returns), func(t *testing.T) {
			x := newTwoDrives(t)
			x.giveUpSecond()
			for _, force := range []bool{false, true} {
				x.refusesToClear(force, filepath.Join(x.dir, "b"), "bring", "`petal cluster accept-loss --away-copies n1`")
			}
			if returns {
				x.close()
				x.open("a", "b")
			} else {
				given, err := x.api.AcceptLoss(t.Context(), api.AcceptLoss{Nodes: []string{"n1"}, AwayCopies: true})
				succeeds(t)(nil, err)
				wantWords(t, given.Losses, "could fill lost blocks of disk")
				x.refusesToClear(false, "no drive keeps a copy", "--clear-loss --force`")
			}
			succeeds(t)(nil, x.clearLoss(!returns))
			if got := x.contents(); x.node.State().Disk("data").Gaps != nil || returns && got != "100% of the first contents" {
				t.Errorf("the disk has the gaps %v, and hosts read %s", x.node.State().Disk("data").Gaps, got)
			}
		})
	}
}

// TestClearLossRefusesRevertedDrive lets a drive return in the state from before a discard. Only force may bring the discarded data back.
func TestClearLossRefusesRevertedDrive(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	x := newTwoDrives(t)
	must := succeeds(t)
	drive, image := filepath.Join(x.dir, "b"), filepath.Join(x.dir, "image")
	x.close()
	must(nil, os.CopyFS(image, os.DirFS(drive)))
	x.open("a", "b")
	must(nil, <-volumetest.Zero(x.volume(), 0, uint64(len(x.written))))
	x.giveUpSecond()
	x.close()
	must(nil, os.RemoveAll(drive))
	must(nil, os.Rename(image, drive))
	x.open("a", "b")

	x.refusesToClear(false, drive, "discarded", "--force")
	must(nil, x.clearLoss(true))
	if d := x.node.State().Disk("data"); d.Gaps != nil {
		t.Errorf("the disk still has the gaps %v", d.Gaps)
	}
}

// TestGivenUpDriveStaysUntilReleased checks that a drive which may still repair a loss is neither removed nor replaced, until its copy is given up.
func TestGivenUpDriveStaysUntilReleased(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	x := newTwoDrives(t)
	x.giveUpSecond()
	drive, ctx := filepath.Join(x.dir, "b"), t.Context()
	second, _ := x.node.State().Node(x.node.Self()).BrickAt(drive)
	_, replaced := x.api.ReplaceBrick(ctx, api.BrickReplacement{Old: drive, New: filepath.Join(x.dir, "c")})
	for _, err := range []error{replaced, x.api.RemoveBrick(ctx, "n1", second.Number), x.api.RemoveNode(ctx, "n1")} {
		refusal, ok := err.(*api.Error)
		if !ok || len(x.node.State().Needed()) == 0 {
			t.Fatalf("the copy was given up; error: %v", err)
		}
		wantWords(t, []string{refusal.Message + refusal.Advice}, "disk data", drive, "--away-copies n1`")
	}
	succeeds(t)(x.api.AcceptLoss(ctx, api.AcceptLoss{Nodes: []string{"n1"}, AwayCopies: true}))
	succeeds(t)(nil, x.api.RemoveBrick(ctx, "n1", second.Number))
}

// TestCopiesAreGivenUpByKind checks that a request for a copy in service spares one that is away, and that a late or repeated request
// for a copy that is away spares one that has returned.
func TestCopiesAreGivenUpByKind(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	x := newTwoDrives(t)
	spares := func(request api.AcceptLoss, advice string) {
		t.Helper()
		request.Nodes = []string{"n1"}
		before := len(x.node.State().Needed())
		_, err := x.api.AcceptLoss(t.Context(), request)
		refusal, ok := err.(*api.Error)
		if after := len(x.node.State().Needed()); !ok || after != before {
			t.Fatalf("%+v leaves %d of %d copies; error: %v", request, after, before, err)
		}
		wantWords(t, []string{refusal.Advice}, advice)
	}
	x.giveUpSecond()
	spares(api.AcceptLoss{OlderCopies: true}, "may still return")
	x.close()
	x.open("a", "b")
	spares(api.AcceptLoss{AwayCopies: true}, "--clear-loss")

	succeeds(t)(x.api.AcceptLoss(t.Context(), api.AcceptLoss{Nodes: []string{"n1"}, OlderCopies: true}))
	if left := x.node.State().Needed(); len(left) > 0 {
		t.Errorf("%d copies in service were not given up", len(left))
	}
}
