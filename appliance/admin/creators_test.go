package admin

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/tools/testenv"
)

const testDiskSize = 1 << 20

// serviceWithHosts returns a lone node whose hosts web1 and web2 have the disks one and two, each with the snapshot s.
func serviceWithHosts(t *testing.T) *core {
	a, ctx, must := loneService(t), t.Context(), succeeds(t)
	a.node.Sessions.Serve(func() map[string]int { return nil }, func(string) []string { return nil })
	must(a.api.SetTrash(ctx, api.TrashChange{Keep: 3600}))
	for host, disk := range map[string]string{"web1": "one", "web2": "two"} {
		must(a.api.AddHost(ctx, api.NewHost{Name: host, System: api.Linux, Initiators: []string{"iqn.2026-11.com.example:" + host}}))
		must(a.api.CreateDisk(ctx, api.NewDisk{Name: disk, Size: testDiskSize, Host: host}))
		must(a.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{disk}, Name: "s"}))
	}
	return a
}

// forbids returns a function that checks that a request was forbidden, with a hint.
func forbids(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if !api.IsKind(err, api.Forbidden) || err.(*api.Error).Advice == "" {
			t.Errorf("want a refusal with a hint, got %#v", err)
		}
	}
}

func TestCreatorMakesDisks(t *testing.T) {
	a, ctx, must, forbidden := serviceWithHosts(t), t.Context(), succeeds(t), forbids(t)
	c := remoteClient(t, a, api.NewAccess{Name: "daily", Role: api.Creator})
	must(a.api.CreateAccess(ctx, api.NewAccess{Name: "pve", Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: "pve."}}))

	must(c.CreateDisk(ctx, api.NewDisk{Name: "new", Size: testDiskSize, Host: "web2"}))
	must(c.CreateDisk(ctx, api.NewDisk{Name: "clone", From: "one@s", Host: "web1"}))
	must(c.CreateDisk(ctx, api.NewDisk{Name: "closed", From: "one@s", NoExport: true}))
	must(c.ChangeDisk(ctx, "one", api.DiskChange{Size: new(uint64(2 * testDiskSize))}))

	if d, err := c.CreateDisk(ctx, api.NewDisk{Name: "plain", Size: testDiskSize}); err != nil || len(d.Exports) > 0 {
		t.Errorf("a disk for nobody has the exports %v (%v)", d.Exports, err)
	}
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "x", Size: testDiskSize, Open: true}))
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "x", From: "one@s", Host: "web2"}))
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "x", From: "one", Copy: true, Host: "web2"}))
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "pve.x", From: "one@s", NoExport: true}))
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "x.restore-0123456789ab", Size: testDiskSize, NoExport: true}))
	forbidden(c.ChangeDisk(ctx, "one", api.DiskChange{Size: new(uint64(testDiskSize)), Shrink: true}))
	if _, err := c.ChangeDisk(ctx, "one", api.DiskChange{Size: new(uint64(testDiskSize))}); err == nil {
		t.Error("a creator has shrunk a disk")
	}

	must(nil, a.api.UnmapLUN(ctx, a.admit.DefaultTarget("one"), 0, true))
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "x", From: "one@s", Host: "web1"}))
	if d, err := c.CreateDisk(ctx, api.NewDisk{Name: "x", From: "one@s"}); err != nil || len(d.Exports) > 0 {
		t.Errorf("the clone of an unmapped disk has the exports %v (%v)", d.Exports, err)
	}
}

func TestCreatorLeavesRoomForSchedules(t *testing.T) {
	a, ctx, must := serviceWithHosts(t), t.Context(), succeeds(t)
	c := remoteClient(t, a, api.NewAccess{Name: "daily", Role: api.Creator})
	for i := 1; i < maxCreatorSnapshots; i++ {
		must(c.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"one"}, Name: fmt.Sprint("s", i)}))
	}
	forbids(t)(c.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"two", "one"}}))
	must(a.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"one"}}))
}

func TestCreatorRestoresFromTrash(t *testing.T) {
	a, ctx, must, forbidden := serviceWithHosts(t), t.Context(), succeeds(t), forbids(t)
	c := remoteClient(t, a, api.NewAccess{Name: "daily", Role: api.Creator})
	must(nil, a.api.DeleteDisk(ctx, "one", api.DeleteDisk{Snapshots: true, Force: true}))
	forbidden(c.RestoreTrash(ctx, "one", api.Restore{Host: "web2"}))
	must(c.RestoreTrash(ctx, "one", api.Restore{Host: "web1"}))

	must(a.api.CreateDisk(ctx, api.NewDisk{Name: "open", Size: testDiskSize, Open: true}))
	must(nil, a.api.DeleteDisk(ctx, "open", api.DeleteDisk{}))
	if x, err := c.RestoreTrash(ctx, "open", api.Restore{}); err != nil || len(x.Exports) > 0 {
		t.Errorf("a creator has opened a disk at %v (%v)", x.Exports, err)
	}

	must(a.api.RollBack(ctx, "two", api.Rollback{Snapshot: "s", Force: true}))
	must(a.api.ChangeHost(ctx, "web2", api.HostChange{RemoveDisks: []string{"two"}, Force: true}))
	forbidden(c.RestoreTrash(ctx, "two", api.Restore{As: "earlier", Host: "web2"}))
	must(a.api.ChangeHost(ctx, "web2", api.HostChange{AddDisks: []string{"two"}}))
	must(c.RestoreTrash(ctx, "two", api.Restore{As: "earlier", Host: "web2"}))
}

func TestCreatorRestoresBackups(t *testing.T) {
	r, ctx, forbidden := newRestoreRig(t), t.Context(), forbids(t)
	c := remoteClient(t, r.core, api.NewAccess{Name: "daily", Role: api.Creator})
	request := r.request("back") // of a disk that the cluster does not have
	forbidden(c.Restores().Start(ctx, request))
	request.Host = ""
	r.must(c.Restores().Start(ctx, request))

	r.must(r.api.CreateDisk(ctx, api.NewDisk{Name: "data", Size: testDiskSize, Host: "a"}))
	keys, _ := backup.ParseKeys([]byte(r.key))
	id := meta.UUID(r.node.State().Disk("data").ID)
	writeBackupsOf(t, r.store, keys.Recipients()[0], id)
	request = r.request("own")
	request.Backup, request.Host = id, "b"
	forbidden(c.Restores().Start(ctx, request))
	request.Host = "a"
	r.must(c.Restores().Start(ctx, request))
}

func hostClient(t *testing.T, a *core, host string, role api.Role) *api.Client {
	return remoteClient(t, a, api.NewAccess{Name: host + "-" + string(role), Role: role, Seconds: 3600, AccessLimits: api.AccessLimits{Host: host}})
}

func TestHostTokenReachesOnlyItsHost(t *testing.T) {
	testenv.PastLoss(t)
	a, ctx, must, forbidden := serviceWithHosts(t), t.Context(), succeeds(t), forbids(t)
	c := hostClient(t, a, "web1", api.Viewer)
	must(nil, a.node.Submit(ctx, &metapb.UpdateNode{Node: uint32(a.node.Self()), Portals: []string{"127.0.0.1:3260,1"}})) // only for the script
	one, two := a.admit.DefaultTarget("one"), a.admit.DefaultTarget("two")
	if script, err := c.Hosts().Script(ctx, "web1"); err != nil || script.Secrets[one] == "" {
		t.Errorf("its own script: %+v, %v", script.Secrets, err)
	}
	forbidden(c.Hosts().Script(ctx, "web2"))
	forbidden(c.Disk(ctx, "two"))
	forbidden(c.Disk(ctx, "missing"))
	forbidden(c.Target(ctx, two))
	forbidden(c.Logins(ctx, two))
	forbidden(c.Snapshots(ctx, "two"))
	forbidden(nil, c.DeleteDisk(ctx, "one", api.DeleteDisk{}))
	forbidden(c.Hosts().Change(ctx, "web1", api.HostChange{AddDisks: []string{"two"}}))
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "new", Size: testDiskSize, Host: "web1"}))

	// The hosts now share a target, in which each has its own LUN, and the disk one.
	must(a.api.ChangeHost(ctx, "web2", api.HostChange{AddDisks: []string{"one"}, Shared: true}))
	must(a.api.MapDisk(ctx, one, api.Mapping{Disk: "two", Initiators: []string{"web2"}}))
	var seen strings.Builder
	see := func(answer any, err error) {
		must(answer, err)
		json.NewEncoder(&seen).Encode(answer)
	}
	must(nil, c.Sync(ctx))
	must(c.Nodes(ctx))
	see(c.Disks(ctx))
	see(c.Disk(ctx, "one"))
	see(c.Target(ctx, one))
	see(c.Groups(ctx))
	see(c.Hosts().List(ctx))
	see(c.Snapshots(ctx, ""))
	if text := seen.String(); strings.Contains(text, "web2") || strings.Contains(text, "two") || !strings.Contains(text, `"for":"web1"`) {
		t.Errorf("the token sees:\n%s", text)
	}

	must(a.api.ChangeHost(ctx, "web1", api.HostChange{RemoveDisks: []string{"one"}, Force: true}))
	forbidden(c.Disk(ctx, "one"))
	forbidden(c.Target(ctx, one))
}

func TestHostTokenAddsItsHost(t *testing.T) {
	a, ctx, must, forbidden := serviceWithHosts(t), t.Context(), succeeds(t), forbids(t)
	c := hostClient(t, a, "web3", api.Creator)
	host := func(name string, machines ...string) api.NewHost {
		h := api.NewHost{Name: name, System: api.Linux}
		for _, machine := range machines {
			h.Initiators = append(h.Initiators, "iqn.2026-11.com.example:"+machine)
		}
		return h
	}
	if all, err := c.Hosts().List(ctx); err != nil || len(all) > 0 {
		t.Errorf("before it has a host, the token sees %+v, %v", all, err)
	}
	if st, err := c.Status(ctx); err != nil || st.Access.Host != "web3" { // --host localhost takes the name from here
		t.Errorf("%+v, %v", st.Access, err)
	}
	forbidden(c.Hosts().Add(ctx, host("web4", "web4")))
	forbidden(c.Hosts().Add(ctx, host("web3", "web1")))
	must(a.api.CreateDisk(ctx, api.NewDisk{Name: "bare", Size: testDiskSize, Initiators: host("", "bare").Initiators}))
	forbidden(c.Hosts().Add(ctx, host("web3", "bare")))
	forbidden(c.Hosts().Add(ctx, host("web3", "web3", "web4")))
	must(c.Hosts().Add(ctx, host("web3", "web3")))
	must(c.Hosts().Add(ctx, host("web3", "web3")))
	if _, err := c.Hosts().Add(ctx, host("web3", "web4")); !api.IsKind(err, api.Exists) {
		t.Errorf("a second machine: %v", err)
	}

	if d, err := c.CreateDisk(ctx, api.NewDisk{Name: "three", Size: testDiskSize, Host: "web3"}); err != nil || d.HostsText() != "web3" {
		t.Fatalf("the disk is for %s: %v", d.HostsText(), err)
	}
	must(c.ChangeDisk(ctx, "three", api.DiskChange{Size: new(uint64(2 * testDiskSize))}))
	must(c.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"three"}}))
	must(a.api.CreateAccess(ctx, api.NewAccess{Name: "pve", Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: "pve."}}))
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "pve.x", Size: testDiskSize, Host: "web3"}))
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "x", Size: testDiskSize, Host: "web1"}))
	forbidden(c.CreateDisk(ctx, api.NewDisk{Name: "x", From: "one@s", Host: "web3"}))
	forbidden(c.ChangeDisk(ctx, "one", api.DiskChange{Size: new(uint64(2 * testDiskSize))}))
	forbidden(c.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"three", "one"}}))

	must(a.api.ChangeGroup(ctx, "team", api.GroupChange{Add: host("", "web5").Initiators}))
	forbidden(hostClient(t, a, "team", api.Creator).Hosts().Add(ctx, host("team", "web5")))
}
