package admin

import (
	"testing"

	"petal/appliance/api"
	"petal/appliance/export"
	"petal/tools/testenv"
)

// TestLUNOfAbsentHost checks that a new disk does not get a LUN to which a returning host would send its queued writes.
func TestLUNOfAbsentHost(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	ctx := t.Context()
	for name, remove := range map[string]func(*api.Client) error{
		"delete the disk":   func(c *api.Client) error { return c.DeleteDisk(ctx, "copy", api.DeleteDisk{Snapshots: true}) },
		"unmap the disk":    func(c *api.Client) error { return c.UnmapLUN(ctx, copyTarget, 0, false) },
		"delete the target": func(c *api.Client) error { return c.DeleteTarget(ctx, copyTarget, false) },
		"rename the target": func(c *api.Client) error {
			_, err := c.RenameTarget(ctx, copyTarget, api.Rename{Name: copyTarget + "2"})
			return err
		},
	} {
		for _, c := range []struct {
			host  string
			count map[string]int
			lun   uint16
		}{
			{"none", nil, 0},
			{"shut out", map[string]int{export.Lost.Key(copyTarget): 1, export.ShutOut.Key(copyTarget): 1}, 1},
			{"lost", map[string]int{export.Lost.Key(copyTarget): 1}, 1},
			{"moving", map[string]int{export.Expected.Key(copyTarget): 1}, 1},
		} {
			if name == "delete the disk" && (c.host == "lost" || c.host == "moving") {
				continue // TestAbsentHost checks the refusal
			}
			t.Run(name+"/"+c.host, func(t *testing.T) {
				x := newExportedCopy(t)
				x.sessions(func() map[string]int { return c.count })
				succeeds(t)(nil, remove(x.client))
				d, err := x.client.CreateDisk(ctx, api.NewDisk{Name: "next", Size: 1 << 20, Target: copyTarget, Open: true})
				if err != nil || len(d.Exports) != 1 || d.Exports[0].LUN != c.lun {
					t.Errorf("the next disk is exported at %v, want LUN %d (error: %v)", d.Exports, c.lun, err)
				}
			})
		}
	}
}

// TestRestoreAtLUNInUse checks that saved settings do not put a disk where the hosts of another one may still write.
func TestRestoreAtLUNInUse(t *testing.T) {
	testenv.PastLoss(t)
	x, ctx, must := newExportedCopy(t), t.Context(), succeeds(t)
	must(nil, x.client.UnmapLUN(ctx, copyTarget, 0, true))
	saved := api.SavedAccess{Target: &api.SavedTarget{Name: copyTarget, LUNs: []api.LUN{{Number: 0, Disk: "data"}}}}
	err := x.api.RestoreAccess(ctx, saved)
	if luns := x.node.State().Target(copyTarget).LUNs; !api.IsKind(err, api.InUse) || len(luns) > 0 {
		t.Fatalf("the target has the LUNs %v, and the error is %v", luns, err)
	}
	must(x.client.MapDisk(ctx, copyTarget, api.Mapping{Disk: "data", LUN: new(uint16), Open: true, Force: true}))
	must(nil, x.api.RestoreAccess(ctx, saved))
}
