package admin

import (
	"path/filepath"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestTokenCannotRemoveCopyOfLockedSnapshot checks that only root can remove a drive that was given up, if it can repair a locked snapshot.
func TestTokenCannotRemoveCopyOfLockedSnapshot(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	x := newTwoDrives(t)
	ctx := t.Context()
	must := succeeds(t)
	must(x.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"data"}, Name: "locked"}))
	must(x.api.LockSnapshot(ctx, "data", "locked", api.Lock{For: 3600}))
	x.giveUpSecond()
	token := remoteClient(t, x.core, api.NewAccess{Name: "boss", Role: api.Admin})
	drive, release := filepath.Join(x.dir, "b"), api.AcceptLoss{Nodes: []string{"n1"}, AwayCopies: true}

	refused := func(kind api.Kind, err error) {
		t.Helper()
		if left := len(x.node.State().Needed()); !api.IsKind(err, kind) || left == 0 {
			t.Fatalf("%d copies are left; error: %v", left, err)
		}
	}
	refused(api.InUse, token.RemoveNode(ctx, "n1"))
	refused(api.InUse, token.RemoveBrick(ctx, "n1", 1))
	_, err := token.ReplaceBrick(ctx, api.BrickReplacement{Old: drive, New: drive})
	refused(api.InUse, err)
	_, err = token.ReplaceBrick(ctx, api.BrickReplacement{Old: drive, New: drive, AcceptLoss: true})
	refused(api.Forbidden, err)
	_, err = token.AcceptLoss(ctx, release)
	refused(api.Forbidden, err)

	must(x.api.AcceptLoss(ctx, release))
	must(nil, x.api.RemoveBrick(ctx, "n1", 1))
}
