package admin

import (
	"strings"
	"testing"

	"petal/appliance/api"
)

// TestUnusableDisks gives a host disks that its system cannot use, in several ways.
func TestUnusableDisks(t *testing.T) {
	a, ctx, must := loneService(t), t.Context(), succeeds(t)
	c, warnings := remoteClient(t, a, api.NewAccess{Name: "admin", Role: api.Operator}), ""
	c.OnWarning = func(text string) { warnings += text }
	refused := func(_ any, err error) {
		t.Helper()
		if !api.IsKind(err, api.Invalid) || !strings.Contains(err.Error(), "ESXi cannot use") {
			t.Errorf("the error is %v", err)
		}
	}
	warned := func(host, text string) {
		t.Helper()
		h, err := c.Hosts().Show(ctx, host)
		if err != nil || !strings.Contains(warnings, text) || !strings.Contains(strings.Join(h.Problems, "\n"), text) {
			t.Errorf("want %q; the warnings are %q, and the problems %q: %v", text, warnings, h.Problems, err)
		}
		warnings = ""
	}
	esx, forESX := api.NewHost{Name: "esx", System: api.ESXi, Initiators: []string{"iqn.2026-11.host:esx"}, Disks: []string{"big"}}, []string{"esx"}
	must(c.CreateDisk(ctx, api.NewDisk{Name: "big", Size: 1 << 20, BlockSize: 4096, NoExport: true}))
	refused(c.Hosts().Add(ctx, esx))
	esx.Disks = nil
	must(c.Hosts().Add(ctx, esx))
	refused(c.Hosts().Change(ctx, "esx", api.HostChange{AddDisks: []string{"big"}}))
	refused(c.CreateDisk(ctx, api.NewDisk{Name: "new", Size: 1 << 20, BlockSize: 4096, Host: "esx"}))
	refused(c.CreateDisk(ctx, api.NewDisk{Name: "copy", From: "big", Copy: true, Host: "esx"}))
	refused(c.CreateDisk(ctx, api.NewDisk{Name: "new", Size: 64<<40 + 1<<20, Initiators: esx.Initiators}))

	must(c.CreateDisk(ctx, api.NewDisk{Name: "good", Size: 1 << 20, Initiators: forESX}))
	must(c.CreateDisk(ctx, api.NewDisk{Name: "open", Size: 1 << 20, BlockSize: 4096, Open: true}))
	if strings.Contains(warnings, "ESXi") {
		t.Errorf("the warnings are %q", warnings)
	}
	must(c.SetACL(ctx, a.admit.DefaultTarget("open"), forESX))
	warned("esx", "disk open, because it has blocks of 4096 bytes")
	must(c.Hosts().Change(ctx, "esx", api.HostChange{AddDisks: []string{"open"}})) // it has the disk already
	if _, err := c.ChangeDisk(ctx, "good", api.DiskChange{WriteBack: new(true)}); err == nil || !strings.Contains(err.Error(), "sends no flushes") {
		t.Errorf("write-back for ESXi: %v", err)
	}
	must(c.ChangeDisk(ctx, "good", api.DiskChange{WriteBack: new(true), Force: true}))
	warned("esx", "disk good, because it is write-back")
	must(c.ChangeDisk(ctx, "good", api.DiskChange{Size: new(uint64(64<<40 + 1<<20))}))
	warned("esx", "disk good, because it is larger than 64 TiB")

	must(c.Hosts().Add(ctx, api.NewHost{Name: "win", System: api.Windows, Initiators: []string{"iqn.2026-11.host:win"}, Disks: []string{"big"}}))
	must(c.CreateDisk(ctx, api.NewDisk{Name: "last", Size: 1 << 20, LUN: new(uint16(255)), Initiators: []string{"win"}}))
	warned("win", "Windows cannot use disk last")
	must(c.Hosts().Change(ctx, "win", api.HostChange{System: api.ESXi}))
	warned("win", "ESXi cannot use disk big")
}
