package lun

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petal/target/scsi"
	"petal/tools/testenv"
)

// agreement is the reservations store of a unit that several nodes serve.
type agreement struct {
	*MemoryReservations
	mu      sync.Mutex
	views   []*view
	revoked int  // number of stores that revoked access
	unsure  bool // no node can confirm that earlier commands have ended
	older   bool // some node runs an older release
}

// view is one node's view of the agreement: its state when the node last learnt of a change.
type view struct {
	*agreement
	watcher func()
	cut     bool // partitioned from the other nodes
	late    bool // learns of committed changes only in Sync
	value   []byte
	version uint64
}

func (v *view) Load() ([]byte, uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.value, v.version
}

// catchUp updates the view to the present state.
func (v *view) catchUp() {
	value, version := v.MemoryReservations.Load()
	v.mu.Lock()
	v.value, v.version = value, version
	f := v.watcher
	v.mu.Unlock()
	if f != nil {
		f()
	}
}

func (v *view) Sync(done func(error)) {
	v.mu.Lock()
	cut, unsure := v.cut, v.unsure
	v.mu.Unlock()
	if cut {
		done(errNoMajority)
		return
	}
	v.catchUp() // the store may report changes from within Sync
	if unsure {
		done(errUnsure)
		return
	}
	done(nil)
}

var (
	errNoMajority = errors.New("no majority")
	errUnsure     = errors.New("not all nodes have answered")
)

func (v *view) Upgraded() bool { return !v.older }

func (v *view) Announce(context.Context) {
	for _, w := range v.views {
		w.catchUp()
	}
}

func (v *view) Watch(f func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.watcher = f
}

func (v *view) Store(ctx context.Context, value []byte, version uint64, revokes bool) error {
	v.mu.Lock()
	cut := v.cut
	v.mu.Unlock()
	if cut {
		return errNoMajority
	}
	err := v.MemoryReservations.Store(ctx, value, version, revokes)
	if err != nil {
		v.catchUp()
		return err
	}
	v.mu.Lock()
	if revokes {
		v.revoked++
	}
	views := slices.Clone(v.views)
	v.mu.Unlock()
	for _, w := range views {
		if w == v || revokes || !w.late {
			w.catchUp()
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.unsure {
		return errUnsure
	}
	return nil
}

// nodes are rigs that serve one unit. Rig i has target port i+1. down lists the ports of nodes
// that all nodes consider down.
type nodes struct {
	*agreement
	rigs  []*rig
	down  map[uint16]bool
	later []func() // deferred functions
	soon  bool     // run them immediately instead
}

func newNodes(t *testing.T, n int) *nodes {
	ns := &nodes{agreement: &agreement{MemoryReservations: NewMemoryReservations()}, down: map[uint16]bool{}}
	disk := NewMemoryDisk(rigSize, 512)
	for i := range n {
		v := &view{agreement: ns.agreement}
		ns.views = append(ns.views, v)
		ns.rigs = append(ns.rigs, &rig{t: t, disk: disk, store: ns.MemoryReservations})
		ns.start(i)
		ns.rigs[i].nexus = ns.attach(i, "iqn.host")
	}
	return ns
}

// start creates the node's unit again, as if its process had just started.
func (ns *nodes) start(i int) {
	r, port := ns.rigs[i], uint16(i+1)
	u, err := NewUnit(UnitConfig{Disk: r.disk, Reservations: ns.views[i], Space: r.disk.Space, Name: "test", Ports: func(p uint16) (here, down bool) {
		ns.mu.Lock()
		defer ns.mu.Unlock()
		return p == port, ns.down[p]
	}, AfterFunc: func(_ time.Duration, f func()) {
		ns.mu.Lock()
		defer ns.mu.Unlock()
		if ns.soon {
			go f()
			return
		}
		ns.later = append(ns.later, f)
	}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.unit, r.device = u, NewDevice("iqn.2026-11.example:disk")
	r.device.SetUnit(0, u)
}

// attach logs an initiator in at a node.
func (ns *nodes) attach(i int, initiator string) *Nexus {
	r := ns.rigs[i]
	return r.quiet(r.device.Attach(NexusConfig{Initiator: initiator, TargetPort: uint16(i + 1)}))
}

func (ns *nodes) markDown(i int, down bool) {
	ns.mu.Lock()
	ns.down[uint16(i+1)] = down
	ns.mu.Unlock()
	for _, r := range ns.rigs {
		r.unit.PortsChanged()
	}
}

var reserve6, release6 = cdb("16 00 00 00 00 00"), cdb("17 00 00 00 00 00")

// TestReserveHoldsAtAllNodes checks that RESERVE reserves the logical unit, not one of its ports.
func TestReserveHoldsAtAllNodes(t *testing.T) {
	testenv.PastLoss(t)
	ns := newNodes(t, 2)
	a, b := ns.rigs[0], ns.rigs[1]
	block := make([]byte, 512)

	// This write was accepted before anybody had reserved the unit.
	ended := make(chan struct{})
	late := &Command{CDB: writeOne, Expected: 512, Done: func(*Command) { close(ended) }}
	if b.nexus.Begin(late) != Wait {
		t.Fatal("decided")
	}
	a.good(a.nexus, reserve6, nil)
	if ns.revoked != 1 {
		t.Error("RESERVE did not wait for the writes that were already issued")
	}
	late.OutGot = copy(late.Out[0], fill(512, 1))
	b.nexus.Run(late)
	<-ended
	if scsi.Status(late.Status) != scsi.StatusReservationConflict || a.disk.Mapped() != 0 {
		t.Errorf("a write under no reservation, after RESERVE: %v, %d bytes mapped", scsi.Status(late.Status), a.disk.Mapped())
	}
	b.nexus.Finish(late)

	b.conflict(b.nexus, writeOne, block)
	b.conflict(b.nexus, reserve6, nil)
	b.good(b.nexus, release6, nil) // releases nothing
	b.conflict(b.nexus, writeOne, block)
	a.good(a.nexus, writeOne, block)
	a.good(a.nexus, release6, nil)
	b.good(b.nexus, reserve6, nil)
	a.conflict(a.nexus, writeOne, block)
	if got := a.manage(a.nexus, LogicalUnitReset); got != FunctionComplete {
		t.Error(got)
	}
	a.quiet(a.nexus)
	a.good(a.nexus, reserve6, nil)
}

// TestOpenOutcomeIsMadeSure checks an initiator that retries or queries a command with an unknown outcome,
// through any node. It gets a response only when earlier writes of other initiators have certainly ended.
func TestOpenOutcomeIsMadeSure(t *testing.T) {
	testenv.PastLoss(t)
	exclusive := scsi.PersistentOut{Action: scsi.SAReserve, Key: 1, Type: scsi.ExclusiveAccess}
	out := func(o scsi.PersistentOut) func(*rig) result {
		return func(r *rig) result { return r.persistentOut(r.nexus, o) }
	}
	send := func(cdb []byte) func(*rig) result {
		return func(r *rig) result { return r.do(r.nexus, cdb, nil) }
	}
	for _, c := range []struct {
		name        string
		registered  bool
		first, then func(*rig) result
	}{
		{"RESERVE (6)", false, send(reserve6), send(reserve6)},
		{"PERSISTENT RESERVE OUT, RESERVE", true, out(exclusive), out(exclusive)},
		{"READ RESERVATION", true, out(exclusive), send(cdb("5e 01 00000000 00 0100 00"))},
	} {
		t.Run(c.name, func(t *testing.T) {
			ns := newNodes(t, 2)
			r, other := ns.rigs[0], ns.rigs[1]
			if c.registered {
				r.persistent(r.nexus, register(1))
				other.persistent(other.nexus, register(1))
			}
			ns.unsure, ns.soon = true, true
			for i, res := range []result{c.first(r), c.then(r), c.then(other)} {
				if !res.drop {
					t.Errorf("%d: answered %v without confirming that earlier writes have ended", i, res.status)
				}
			}
			ns.unsure = false
			if res := c.then(r); res.status != scsi.StatusGood || ns.revoked != 1 {
				t.Errorf("%v, and rights were taken away %d times", res.status, ns.revoked)
			}
		})
	}
}

// TestConflictIsPresent checks that a host that knows of a RELEASE through another node finds the
// unit free, however late the nodes learn of each other's changes.
func TestConflictIsPresent(t *testing.T) {
	for _, c := range []struct {
		name string
		cdb  []byte
		out  int
	}{{"WRITE", writeOne, 512}, {"READ", readOne, 0}, {"TEST UNIT READY", testUnitReady, 0},
		{"RESERVE", reserve6, 0}, {"MODE SENSE", cdb("1a 08 0a 00 ff 00"), 0}} {
		t.Run(c.name, func(t *testing.T) {
			ns := newNodes(t, 2)
			a, b := ns.rigs[0], ns.rigs[1]
			ns.views[1].late = true
			a.good(a.nexus, reserve6, nil)
			b.conflict(b.nexus, c.cdb, make([]byte, c.out))
			a.good(a.nexus, release6, nil)
			b.good(b.nexus, c.cdb, make([]byte, c.out))
			b.good(b.nexus, release6, nil)

			a.persistent(a.nexus, register(1))
			a.persistent(a.nexus, scsi.PersistentOut{Action: scsi.SAReserve, Key: 1, Type: scsi.ExclusiveAccess})
			a.persistent(a.nexus, scsi.PersistentOut{Action: scsi.SAClear, Key: 1})
			b.good(b.nexus, c.cdb, make([]byte, c.out))
		})
	}
}

// TestReserveEndsWithTheNexus checks that a reservation by RESERVE ends when the nexus is lost in
// any way, but not when its session is replaced.
func TestReserveEndsWithTheNexus(t *testing.T) {
	cases := []struct {
		name string
		do   func(ns *nodes)
		kept bool
	}{
		{"the session breaks", func(ns *nodes) { ns.rigs[0].nexus.Detach(true) }, false},
		{"logout", func(ns *nodes) { ns.rigs[0].nexus.Detach(false) }, false},
		{"logout and login", func(ns *nodes) { ns.rigs[0].nexus.Detach(false); ns.attach(0, "iqn.host") }, false},
		{"the session is reinstated", func(ns *nodes) {
			done := ns.rigs[0].device.Reinstate(ns.rigs[0].nexus.cfg)
			ns.rigs[0].nexus.Detach(true)
			synctest.Wait()
			ns.attach(0, "iqn.host")
			done()
		}, true},
		{"the login that was to reinstate it fails", func(ns *nodes) {
			done := ns.rigs[0].device.Reinstate(ns.rigs[0].nexus.cfg)
			ns.rigs[0].nexus.Detach(true)
			done()
		}, false},
		{"the LUN is unmapped", func(ns *nodes) { ns.rigs[0].device.RemoveUnit(0) }, false},
		{"the node fails", func(ns *nodes) { ns.markDown(0, true) }, false},
		{"the node restarts", func(ns *nodes) { ns.rigs[0].unit.Close(); ns.start(0) }, false},
		{"the node is cut off, and returns", func(ns *nodes) {
			ns.views[0].cut = true
			ns.rigs[0].nexus.Detach(true)
			synctest.Wait()
			ns.rigs[1].conflict(ns.rigs[1].nexus, reserve6, nil)
			ns.mu.Lock()
			ns.views[0].cut = false
			ns.mu.Unlock()
			for _, f := range ns.later {
				f()
			}
		}, false},
		{"another initiator logs out", func(ns *nodes) { ns.attach(0, "iqn.other").Detach(false) }, true},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ns := newNodes(t, 2)
				ns.rigs[0].good(ns.rigs[0].nexus, reserve6, nil)
				c.do(ns)
				synctest.Wait()
				res := ns.rigs[1].do(ns.rigs[1].nexus, reserve6, nil)
				if kept := res.status == scsi.StatusReservationConflict; kept != c.kept {
					t.Errorf("RESERVE of another: %v", res.status)
				}
			})
		})
	}
}

// TestReserveAfterLogout checks that a logout releases the unit, so that the next command of
// another initiator is allowed. If the nexus returns and reserves the unit again, it keeps it.
func TestReserveAfterLogout(t *testing.T) {
	for _, c := range [][]byte{reserve6, writeOne, testUnitReady} {
		ns := newNodes(t, 1)
		r := ns.rigs[0]
		other := ns.attach(0, "iqn.other")
		for range 50 {
			r.good(r.nexus, reserve6, nil)
			r.conflict(other, c, make([]byte, 512))
			r.nexus.Detach(false)
			r.nexus = ns.attach(0, "iqn.host")
			r.good(other, c, make([]byte, 512))
			r.good(other, release6, nil)
		}
		r.nexus.Detach(false)
		r.nexus = ns.attach(0, "iqn.host")
		r.good(r.nexus, reserve6, nil)
		r.conflict(other, reserve6, nil)
	}
}

// TestNoReserveThroughANodeThatIsDown checks that a node that has returned, while the others
// still consider it down, accepts no reservation that they would release.
func TestNoReserveThroughANodeThatIsDown(t *testing.T) {
	ns := newNodes(t, 2)
	r := ns.rigs[0]
	ns.markDown(0, true)
	if res := r.do(r.nexus, reserve6, nil); res.status != scsi.StatusBusy {
		t.Errorf("down: %v", res.status)
	}
	ns.markDown(0, false)
	r.good(r.nexus, reserve6, nil)
}

// TestColdResetDropsSessionsElsewhere checks that TARGET COLD RESET ends the target's sessions at
// all nodes. The server of the node that received it ends its own sessions, after it has
// answered.
func TestColdResetDropsSessionsElsewhere(t *testing.T) {
	for f, want := range map[Function]int{TargetColdReset: 1, TargetWarmReset: 0} {
		ns := newNodes(t, 2)
		var dropped [2]int
		for i, r := range ns.rigs {
			r.device.Attach(NexusConfig{Initiator: "iqn.other", TargetPort: uint16(i + 1), Drop: func() { dropped[i]++ }})
		}
		other := NewDevice("iqn.2026-11.example:other") // the same disk
		other.SetUnit(0, ns.rigs[1].unit)
		other.Attach(NexusConfig{Initiator: "iqn.other", TargetPort: 2, Drop: func() { t.Error("a session of another target is dropped") }})
		if got := ns.rigs[0].manage(ns.rigs[0].nexus, f); got != FunctionComplete {
			t.Errorf("%d: %v", f, got)
		}
		if dropped != [2]int{0, want} {
			t.Errorf("%d: sessions dropped: %v", f, dropped)
		}
	}
}

// TestModePagesAreTheUnits checks that the unit has one set of mode pages, and that a change is reported to
// all nexuses except the one that made it.
func TestModePagesAreTheUnits(t *testing.T) {
	ns := newNodes(t, 2)
	a, b := ns.rigs[0], ns.rigs[1]
	sel, sense := cdb("15 10 00 00 10 00"), cdb("1a 08 0a 00 ff 00")
	a.good(a.nexus, sel, control(true, true))
	if got := a.attentionOf(a.nexus); got != scsi.CodeNone {
		t.Errorf("the initiator that made the change gets %v", got)
	}
	if got := b.attentionOf(b.nexus); got != scsi.CodeModeParametersChanged {
		t.Errorf("the other node's initiator gets %v", got)
	}
	if page := b.good(b.nexus, sense, nil)[4:]; page[2]&4 == 0 || page[4]&8 == 0 {
		t.Errorf("control page at the other node: % x", page)
	}
	b.check(b.nexus, writeOne, make([]byte, 512), scsi.KeyDataProtect, scsi.CodeWriteProtected)
	if ns.revoked != 1 {
		t.Error("SWP does not wait for writes that came before")
	}
	a.good(a.nexus, sel, control(true, true))
	if got := b.attentionOf(b.nexus); got != scsi.CodeNone {
		t.Errorf("nothing has changed, but the other initiator gets %v", got)
	}
	b.manage(b.nexus, LogicalUnitReset)
	a.check(a.nexus, testUnitReady, nil, scsi.KeyUnitAttention, scsi.CodeBusDeviceReset)
	if page := a.good(a.nexus, sense, nil)[4:]; page[2]&4 != 0 || page[4]&8 != 0 {
		t.Errorf("control page after a reset: % x", page)
	}
	if got := a.attentionOf(a.nexus); got != scsi.CodeNone {
		t.Errorf("a reset also reports changed mode pages: %v", got)
	}
}

// TestGuestReservesForItself checks that a session that was moved here is a different holder from a session
// with the same ISID on this node's port.
func TestGuestReservesForItself(t *testing.T) {
	testenv.PastLoss(t)
	ns := newNodes(t, 2)
	r := ns.rigs[0]
	guest := r.quiet(r.device.Attach(NexusConfig{Initiator: "iqn.host", TargetPort: 2, Origin: 2, LocalPort: 1}))
	r.good(guest, reserve6, nil)
	r.good(guest, writeOne, make([]byte, 512))
	r.conflict(r.nexus, writeOne, make([]byte, 512))
	guest.Detach(true)
	ns.rigs[0].good(ns.attach(0, "iqn.other"), reserve6, nil)
}
