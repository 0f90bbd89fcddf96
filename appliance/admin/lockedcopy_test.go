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
	for _, name := range []string{"node remove", "drive remove", "drive replace"} {
		t.Run(name, func(t *testing.T) {
			x := newTwoDrives(t)
			ctx := t.Context()
			must := succeeds(t)
			must(x.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"data"}, Name: "locked"}))
			must(x.api.LockSnapshot(ctx, "data", "locked", api.Lock{For: 3600}))
			x.giveUpSecond()
			token := remoteClient(t, x.core, api.NewAccess{Name: "boss", Role: api.Admin})
			drive := filepath.Join(x.dir, "b")

			var err error
			switch name {
			case "node remove":
				err = token.RemoveNode(ctx, "n1")
			case "drive remove":
				err = token.RemoveBrick(ctx, "n1", 1)
			case "drive replace":
				_, err = token.ReplaceBrick(ctx, api.BrickReplacement{Old: drive, New: drive})
			}
			left := len(x.node.State().Needed())
			if refusal, ok := err.(*api.Error); !ok || refusal.Kind != api.Forbidden || left == 0 {
				t.Fatalf("%d copies are left; error: %v", left, err)
			}
			must(nil, x.api.RemoveBrick(ctx, "n1", 1))
		})
	}
}
