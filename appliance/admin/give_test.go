package admin

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/plans"
	"petal/target"
	"petal/target/initiator"
	"petal/target/lun"
	"petal/tools/testenv"
)

// site is a node with a portal, together with what its administrator has told the hosts.
type site struct {
	*core
	t      *testing.T
	portal string
	must   func(any, error)
	random *rand.Rand

	hosts map[string]*siteHost
	disks []*siteDisk
	made  int // counts the hosts, so that each has its own initiator
}

type siteHost struct {
	initiator string
	secret    string   // as its script had it; empty until the host gets a disk
	replaced  []string // its earlier secrets
}

type siteDisk struct {
	id       meta.ID
	open     bool
	hosts    map[*siteHost]bool       // those that were given the disk
	logins   map[*siteHost]api.Export // as the hosts have saved them
	replaced bool                     // another disk has had its target while it was in the trash
	source   *siteDisk                // the disk whose earlier contents it has
}

func newSite(t *testing.T) *site {
	x := &site{core: loneService(t), t: t, must: succeeds(t), hosts: map[string]*siteHost{}}
	x.node.Sessions.Serve(func() map[string]int { return nil }, func(string) []string { return nil }) // no session outlives a check
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	x.must(nil, err)
	x.portal = listener.Addr().String()
	x.server.Serve(promptListener{listener}, target.Portal{Listen: x.portal, TPGT: 1})
	x.must(x.api.SetTrash(t.Context(), api.TrashChange{Keep: 3600}))
	return x
}

// promptListener ends the pause with which a target slows down repeated refusals. The target spends it in a read of one byte.
type promptListener struct{ net.Listener }

type promptConn struct{ net.Conn }

func (l promptListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return promptConn{c}, err
}

func (c promptConn) Read(b []byte) (int, error) {
	if len(b) == 1 {
		return 0, os.ErrDeadlineExceeded
	}
	return c.Conn.Read(b)
}

// reached logs in to a target, and returns the disks that the initiator sees there, by LUN.
func (x *site) reached(at, name, user, secret string) map[uint16]*siteDisk {
	ctx, found := x.t.Context(), map[uint16]*siteDisk{}
	s, err := initiator.Dial(ctx, initiator.URL{Host: x.portal, Target: at}, initiator.Options{Name: name, User: user, Secret: secret})
	if err != nil {
		return nil
	}
	defer s.Logout(ctx)
	for _, l := range x.node.State().Target(at).LUNs {
		page := make([]byte, 255)
		unit := &initiator.Disk{Session: s, LUN: uint64(l.Number) << 48}
		unit.Command(ctx, initiator.InquiryVPD(0x83, uint8(len(page))), nil, page) // a hidden LUN leaves the page empty
		for _, d := range x.disks {
			if naa := lun.NAA(d.id); bytes.Contains(page, naa[:]) {
				found[l.Number] = d
			}
		}
	}
	return found
}

func (x *site) nameOf(d *siteDisk) string { return x.node.State().DiskByID(d.id).Name }

func (x *site) inTrash(d *siteDisk) bool { return x.node.State().DiskByID(d.id).Trash != nil }

// check tries every target as each host, with every secret that it has had, and then each saved login.
func (x *site) check() {
	x.t.Helper()
	for _, t := range x.node.State().Targets() {
		try := func(h *siteHost, name, user, secret string) {
			for _, d := range x.reached(t.Name, name, user, secret) {
				if !d.open && !d.hosts[h] {
					x.t.Fatalf("%s reaches disk %s at %s with the secret %q", name, x.nameOf(d), t.Name, secret)
				}
			}
		}
		try(nil, "iqn.2026-11.host:stranger", "", "")
		for name, h := range x.hosts {
			try(h, h.initiator, name, h.secret)
			for _, secret := range append([]string{""}, h.replaced...) {
				try(nil, h.initiator, name, secret)
			}
		}
	}
	for name, h := range x.hosts {
		for _, d := range x.disks {
			if at, saved := d.logins[h]; saved && !x.inTrash(d) && x.reached(at.Target, h.initiator, name, h.secret)[at.LUN] != d {
				x.t.Fatalf("the login of host %s to disk %s at %v fails", name, x.nameOf(d), at)
			}
		}
	}
}

// connect lets the hosts of a disk run their scripts. A host that knows its secret does not ask for it again.
func (x *site) connect(d *siteDisk) {
	s := x.node.State()
	d.logins = map[*siteHost]api.Export{}
	for name, h := range x.hosts {
		for _, l := range s.LUNsOfHost(name) {
			account, err := x.node.Targets.DecryptCHAPUser(l.Target.Name, l.Target.Account(name))
			if x.must(nil, err); h.secret == "" {
				h.secret = account.Secret
			}
			if l.Disk == d.id {
				d.logins[h] = api.Export{Target: l.Target.Name, LUN: l.Number}
			}
		}
	}
	for _, other := range x.disks {
		for _, at := range other.logins {
			for _, now := range s.Exports(d.id) {
				other.replaced = other.replaced || other != d && at.Target == now.Target
			}
		}
	}
}

func (x *site) addHost(name string) {
	x.made++
	h := &siteHost{initiator: fmt.Sprint("iqn.2026-11.host:", x.made)}
	x.must(x.api.AddHost(x.t.Context(), api.NewHost{Name: name, System: api.Linux, Initiators: []string{h.initiator}}))
	x.hosts[name] = h
}

// create makes a disk, which is meant for the request's host or else for the hosts of its source. Unless the request names a target, the disk
// must get a new one.
func (x *site) create(n api.NewDisk, source *siteDisk) *siteDisk {
	before := x.node.State()
	x.must(x.api.CreateDisk(x.t.Context(), n))
	d := &siteDisk{id: x.node.State().Disk(n.Name).ID, open: n.Open, hosts: map[*siteHost]bool{}}
	for _, at := range x.node.State().Exports(d.id) {
		if n.Target == "" && before.Target(at.Target) != nil {
			x.t.Errorf("disk %s is exported through %s, which existed before it", n.Name, at.Target)
		}
	}
	if n.Host != "" {
		d.hosts[x.hosts[n.Host]] = true
	} else if source != nil {
		maps.Copy(d.hosts, source.hosts)
	}
	x.disks = append(x.disks, d)
	x.connect(d)
	if n.Host != "" && len(d.logins) != 1 {
		x.t.Fatalf("disk %s has the logins %v", n.Name, d.logins)
	}
	return d
}

func (x *site) give(host string, d *siteDisk, shared bool) {
	h := x.hosts[host]
	_, err := x.api.ChangeHost(x.t.Context(), host, api.HostChange{AddDisks: []string{x.nameOf(d)}, Shared: shared})
	_, had := d.logins[h]
	if len(d.logins) > 0 && !had && !shared {
		if !api.IsKind(err, api.InUse) || !strings.Contains(err.(*api.Error).Advice, "--shared") {
			x.t.Fatalf("a second writer gets the error %v", err)
		}
		return
	}
	x.must(nil, err)
	if len(d.logins) == 0 {
		clear(d.hosts)
	}
	d.open, d.hosts[h] = false, true
	x.connect(d)
}

func (x *site) renew(host string) {
	h := x.hosts[host]
	x.must(x.api.ChangeHost(x.t.Context(), host, api.HostChange{RenewCHAP: true}))
	account, err := x.node.Targets.HostAccount(x.t.Context(), host)
	if x.must(nil, err); h.secret != "" {
		h.replaced = append(h.replaced, h.secret)
	}
	h.secret = account.Secret
}

func (x *site) restore(d *siteDisk, as string) {
	_, err := x.api.RestoreTrash(x.t.Context(), x.nameOf(d), api.Restore{As: as})
	if d.source != nil && api.IsKind(err, api.Invalid) { // its hosts have lost the disk since
		return
	}
	if x.must(nil, err); d.source != nil {
		d.hosts, d.source = maps.Clone(d.source.hosts), nil
	}
	saved := d.logins
	x.connect(d)
	if len(d.logins) != len(saved) || !d.replaced && !maps.Equal(d.logins, saved) {
		x.t.Fatalf("disk %s returns at %v, and was at %v", as, d.logins, saved)
	}
	d.replaced = false
}

// forget notes that a host has lost a disk.
func (d *siteDisk) forget(h *siteHost) {
	delete(d.hosts, h)
	delete(d.logins, h)
}

// step performs a random operation, and describes it. The few names make disks take each other's.
func (x *site) step(n int) string {
	ctx, s := x.t.Context(), x.node.State()
	host, name := fmt.Sprint("h", x.random.IntN(2)), fmt.Sprint("d", x.random.IntN(5))
	h, free, op := x.hosts[host], s.Disk(name) == nil, x.random.IntN(12)
	if len(x.disks) == 0 || free && op < 2 {
		return x.createAny(name, host)
	}
	d := x.disks[x.random.IntN(len(x.disks))]
	disk, snapshot := x.nameOf(d), fmt.Sprint("s", n)
	switch _, holds := d.logins[h]; {
	case x.inTrash(d) && free:
		x.restore(d, name)
		return "restore " + disk + " as " + name
	case op == 2:
		x.renew(host)
		return "renew " + host
	case op == 3:
		x.must(nil, x.api.RemoveHost(ctx, host, false))
		for _, d := range x.disks {
			d.forget(h)
		}
		x.addHost(host)
		return "replace " + host
	case x.inTrash(d):
		return "nothing"
	case op == 4 && free:
		x.must(x.api.ChangeDisk(ctx, disk, api.DiskChange{Name: &name}))
		return "rename " + disk + " to " + name + x.reuse(disk, host)
	case op == 5 && free:
		x.must(x.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{disk}, Name: snapshot}))
		x.create(api.NewDisk{Name: name, From: disk + "@" + snapshot}, d)
		return "clone " + disk + " as " + name
	case op == 6:
		x.must(x.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{disk}, Name: snapshot}))
		x.must(x.api.RollBack(ctx, disk, api.Rollback{Snapshot: snapshot}))
		entries := x.node.State().Trash()
		x.disks = append(x.disks, &siteDisk{id: entries[len(entries)-1].ID, source: d})
		return "roll back " + disk
	case op == 7 && holds:
		x.must(x.api.ChangeHost(ctx, host, api.HostChange{RemoveDisks: []string{disk}}))
		d.forget(h)
		return "take " + disk + " from " + host
	case op <= 9:
		x.give(host, d, op == 9)
		return fmt.Sprintf("give %s to %s, shared: %t", disk, host, op == 9)
	}
	x.must(nil, x.api.DeleteDisk(ctx, disk, api.DeleteDisk{Snapshots: true}))
	return "delete " + disk + x.reuse(disk, host)
}

// reuse sometimes creates a disk with a name that has just become free, and describes that. The name's target may still exist.
func (x *site) reuse(name, host string) string {
	if x.random.IntN(2) == 0 {
		return ""
	}
	return ", and " + x.createAny(name, host)
}

// createAny creates a disk for the host, for everybody or for nobody, and describes that.
func (x *site) createAny(name, host string) string {
	request := []api.NewDisk{{Host: host}, {Host: host}, {Open: true}, {}}[x.random.IntN(4)]
	request.Name, request.Size = name, 1<<20
	x.create(request, nil)
	return fmt.Sprintf("create %s for %q, open: %t", name, request.Host, request.Open)
}

// TestNobodyElseGetsADisk runs random operations on disks and hosts. After each, real logins must reach only the disks that were given to
// their hosts, and every saved login must work, also after its disk has returned from the trash.
func TestNobodyElseGetsADisk(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for what, n := range map[string]api.NewDisk{"for another host": {Host: "h1"}, "for everybody": {Open: true}} { // few seeds reach these cases
		t.Run("the former name of a disk, "+what, func(t *testing.T) {
			x := newSite(t)
			x.addHost("h0")
			x.addHost("h1")
			n.Name, n.Size = "d0", 1<<20
			x.create(api.NewDisk{Name: n.Name, Size: n.Size, Host: "h0"}, nil)
			x.must(x.api.ChangeDisk(t.Context(), n.Name, api.DiskChange{Name: new("renamed")}))
			x.create(n, nil)
			x.check()
		})
	}
	for seed := range uint64(testenv.Scale(4, 40)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			x := newSite(t)
			x.random = rand.New(rand.NewPCG(seed, 0))
			x.addHost("h0")
			x.addHost("h1")
			for n := range 60 {
				t.Log(x.step(n))
				x.check()
			}
		})
	}
}

// TestUndoInSharedTarget deletes a disk of a target that stays, and that changes while the disk is in the trash.
func TestUndoInSharedTarget(t *testing.T) {
	testenv.PastLoss(t)
	const shared, renamed = "iqn.2026-11.petal:shared", "iqn.2026-11.petal:renamed"
	x, ctx := newSite(t), t.Context()
	x.addHost("a")
	x.addHost("b")
	first := x.create(api.NewDisk{Name: "first", Size: 1 << 20, Target: shared, Initiators: []string{"a"}}, nil)
	first.hosts[x.hosts["a"]] = true
	second := x.create(api.NewDisk{Name: "second", Size: 1 << 20, Target: shared}, first)
	x.must(nil, x.api.DeleteDisk(ctx, "second", api.DeleteDisk{}))
	x.give("b", first, true)
	x.must(x.api.RenameTarget(ctx, shared, api.Rename{Name: renamed}))
	x.connect(first)
	second.logins[x.hosts["a"]] = api.Export{Target: renamed, LUN: 1}
	x.must(x.api.RestoreTrash(ctx, "second", api.Restore{}))
	x.check()
}

// TestUndoInRestrictedTarget checks that an open disk does not return open if its target was restricted while the disk was in the trash.
func TestUndoInRestrictedTarget(t *testing.T) {
	x, ctx := newSite(t), t.Context()
	at := x.admit.DefaultTarget("first")
	first := x.create(api.NewDisk{Name: "first", Size: 1 << 20, Open: true}, nil)
	second := x.create(api.NewDisk{Name: "second", Size: 1 << 20, Open: true, Target: at}, nil)
	x.must(nil, x.api.DeleteDisk(ctx, "second", api.DeleteDisk{}))
	x.must(x.api.SetACL(ctx, at, []string{"iqn.2026-11.host:chosen"}))
	first.open, second.open = false, false
	x.must(x.api.RestoreTrash(ctx, "second", api.Restore{}))
	x.check()
	if x.reached(at, "iqn.2026-11.host:chosen", "", "")[1] != second {
		t.Error("the disk has not returned to its LUN")
	}
}

// TestNothingIsOpenByDefault makes each request that would export a disk to hosts that it does not name.
func TestNothingIsOpenByDefault(t *testing.T) {
	testenv.PastLoss(t)
	const empty = "iqn.2026-11.petal:empty"
	x, ctx := newSite(t), t.Context()
	x.create(api.NewDisk{Name: "plain", Size: 1 << 20}, nil)
	open := x.create(api.NewDisk{Name: "open", Size: 1 << 20, Open: true}, nil)
	x.must(x.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"open"}, Name: "s"}))
	x.create(api.NewDisk{Name: "clone", From: "open@s"}, nil)
	x.must(nil, x.node.Targets.LimitTarget(ctx, x.admit.DefaultTarget("open"), cluster.TargetLimits{PortalGroups: &[]uint16{1}}))
	x.create(api.NewDisk{Name: "limited", From: "open@s"}, nil)
	var stream bytes.Buffer
	x.must(nil, x.api.Send(ctx, "open", api.Contents{Snapshot: "s"}, &stream))
	x.must(x.api.Receive(ctx, "received", api.Receive{Export: true}, bytes.NewReader(stream.Bytes())))
	x.disks = append(x.disks, &siteDisk{id: x.node.State().Disk("received").ID})
	x.must(x.api.CreateTarget(ctx, empty))
	if x.reached(empty, "iqn.2026-11.host:stranger", "", "") != nil {
		t.Error("a stranger can log in to a new target")
	}
	for _, at := range []string{empty, x.admit.DefaultTarget("open"), x.admit.DefaultTarget("missing")} {
		_, errCreate := x.api.CreateDisk(ctx, api.NewDisk{Name: "more", Size: 1 << 20, Target: at})
		_, errReceive := x.api.Receive(ctx, "more", api.Receive{Export: true, Target: at}, bytes.NewReader(stream.Bytes()))
		_, errMap := x.api.MapDisk(ctx, at, api.Mapping{Disk: "plain"})
		if errCreate == nil || errReceive == nil || errMap == nil || x.node.State().Disk("more") != nil {
			t.Errorf("the errors for %s are: %v", at, errors.Join(errCreate, errReceive, errMap))
		}
	}
	x.check()
	got := x.reached(x.admit.DefaultTarget("open"), "iqn.2026-11.host:stranger", "", "")
	if !slices.Equal(slices.Collect(maps.Values(got)), []*siteDisk{open}) {
		t.Errorf("a stranger sees %v at the target of the open disk", got)
	}
}

// TestUndoOfSeveralDisks deletes all disks of a target, which goes with the last. A disk that was in another target earlier does not return there.
func TestUndoOfSeveralDisks(t *testing.T) {
	const earlier = "iqn.2026-11.petal:earlier"
	x, ctx := newSite(t), t.Context()
	x.addHost("a")
	first := x.create(api.NewDisk{Name: "first", Size: 1 << 20, Host: "a"}, nil)
	second := x.create(api.NewDisk{Name: "second", Size: 1 << 20, Target: x.admit.DefaultTarget("first")}, first)
	x.must(x.api.CreateTarget(ctx, earlier))
	x.must(x.api.SetACL(ctx, earlier, []string{"iqn.2026-11.host:other"}))
	x.must(x.api.MapDisk(ctx, earlier, api.Mapping{Disk: "first"}))
	x.must(nil, x.api.UnmapLUN(ctx, earlier, 0, false))
	for _, name := range []string{"first", "second"} {
		x.must(nil, x.api.DeleteDisk(ctx, name, api.DeleteDisk{}))
	}
	for name, d := range map[string]*siteDisk{"first": first, "second": second} {
		x.must(x.api.RestoreTrash(ctx, name, api.Restore{}))
		if len(d.logins) != 1 {
			t.Errorf("disk %s had the logins %v", name, d.logins)
		}
	}
	x.check()
}

// TestSecretOfReplica replaces the secret of a host, and then takes a replica over in a cluster that does not trust the sender's rules.
// That cluster adopts the host, and replaces the secret again.
func TestSecretOfReplica(t *testing.T) {
	testenv.PastLoss(t)
	first, second, ctx := newSite(t), newSite(t), t.Context()
	first.addHost("web")
	web := first.hosts["web"]
	first.create(api.NewDisk{Name: "data", Size: 1 << 20, Host: "web"}, nil)
	sender := remoteClient(t, second.core, api.NewAccess{Name: "first", Role: api.Replica})
	for _, of := range []api.Contents{{Snapshot: "one"}, {Snapshot: "two", Since: "one"}} {
		if of.Since != "" {
			first.renew("web")
		}
		var stream bytes.Buffer
		first.must(first.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"data"}, Name: of.Snapshot}))
		first.must(nil, transfer.Send(ctx, first.node, "data", of, 0, true, &stream, nil))
		first.must(sender.Receive(ctx, "data", api.Receive{Replica: true}, &stream))
	}
	second.must(second.api.TakeOver(ctx, api.Takeover{Disks: []string{"data"}}))
	d := &siteDisk{id: second.node.State().Disk("data").ID, hosts: map[*siteHost]bool{web: true},
		logins: map[*siteHost]api.Export{web: {Target: second.admit.DefaultTarget("data")}}}
	second.hosts["web"], second.disks = web, []*siteDisk{d}
	second.check()

	adopted := api.NewHost{Name: "web", System: api.Linux, Initiators: []string{web.initiator}}
	second.must(second.api.AddHost(ctx, adopted))
	second.renew("web")
	second.check()
	if err := second.api.RemoveHost(ctx, "web", false); !api.IsKind(err, api.InUse) {
		t.Fatalf("removing the only host that knows a replaced secret: %v", err)
	}
	adopted.Disks = []string{"data"}
	second.must(second.api.AddHost(ctx, adopted))
	second.renew("web")
	second.check()
	second.must(nil, second.api.DeleteDisk(ctx, "data", api.DeleteDisk{Snapshots: true}))
	second.must(second.api.RestoreTrash(ctx, "data", api.Restore{}))
	second.check()
}

// TestSecretOfFormerHost checks that a replica stops admitting a replaced secret, although the host had lost the disk before.
func TestSecretOfFormerHost(t *testing.T) {
	testenv.PastLoss(t)
	for _, token := range []api.NewAccess{{Name: "first", Role: api.Replica}, {Name: "first", Role: api.Operator}} {
		for _, nextHost := range []string{"", "db"} {
			first, second, ctx := newSite(t), newSite(t), t.Context()
			first.addHost("web")
			first.addHost("db")
			first.create(api.NewDisk{Name: "data", Size: 1 << 20, Host: "web"}, nil)
			old, err := first.node.Targets.HostAccount(ctx, "web")
			first.must(nil, err)
			sender := remoteClient(t, second.core, token)
			send := func(of api.Contents) {
				var stream bytes.Buffer
				first.must(first.api.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"data"}, Name: of.Snapshot}))
				first.must(nil, transfer.Send(ctx, first.node, "data", of, 0, true, &stream, nil))
				first.must(sender.Receive(ctx, "data", api.Receive{Replica: true}, &stream))
			}
			send(api.Contents{Snapshot: "one"})
			first.must(first.api.ChangeHost(ctx, "web", api.HostChange{RemoveDisks: []string{"data"}}))
			if nextHost != "" {
				first.must(first.api.ChangeHost(ctx, nextHost, api.HostChange{AddDisks: []string{"data"}}))
			}
			first.must(first.api.ChangeHost(ctx, "web", api.HostChange{RenewCHAP: true}))
			send(api.Contents{Snapshot: "two", Since: "one"})
			second.must(second.api.TakeOver(ctx, api.Takeover{Disks: []string{"data"}}))
			second.disks = []*siteDisk{{id: second.node.State().Disk("data").ID}}
			if got := second.reached(second.admit.DefaultTarget("data"), first.hosts["web"].initiator, old.User, old.Secret); len(got) > 0 {
				t.Errorf("with the role %s and the next host %q, the replaced secret works", token.Role, nextHost)
			}
		}
	}
}

// TestReplacedSecretStartsTransfers checks that the other cluster learns of it for a disk that the host has lost, and for one in the trash.
func TestReplacedSecretStartsTransfers(t *testing.T) {
	testenv.PastLoss(t)
	x, ctx := newSite(t), t.Context()
	x.addHost("web")
	for _, name := range []string{"taken", "deleted"} {
		d := x.create(api.NewDisk{Name: name, Size: 1 << 20, Host: "web"}, nil)
		plan := plans.Replication{Disks: []meta.ID{d.id}, Names: []string{name}, To: []string{"there"}, Token: []byte("token"), Keep: 9}
		x.must(nil, x.node.Submit(ctx, plan.Command()))
	}
	x.must(x.api.ChangeHost(ctx, "web", api.HostChange{RemoveDisks: []string{"taken"}}))
	x.must(nil, x.api.DeleteDisk(ctx, "deleted", api.DeleteDisk{}))
	x.must(x.api.ChangeHost(ctx, "web", api.HostChange{RenewCHAP: true}))
	x.must(x.api.RestoreTrash(ctx, "deleted", api.Restore{}))
	for _, name := range []string{"taken", "deleted"} {
		if s := x.node.State(); len(s.Snapshots(s.Disk(name).ID)) != 1 {
			t.Errorf("disk %s has no snapshot to send", name)
		}
	}
}
