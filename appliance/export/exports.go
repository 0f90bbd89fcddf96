package export

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/appliance/config"
	"petal/cluster"
	"petal/cluster/loop"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/layout"
	"petal/cluster/volume"
	"petal/target"
	"petal/target/lun"
)

var (
	_ lun.Disk          = (*volume.Volume)(nil)
	_ lun.ClaimedDisk   = (*volume.Volume)(nil)
	_ lun.ClaimedMapper = mapper{}
	_ lun.Reservations  = reservations{}
	_ lun.Shared        = reservations{}
)

type reservations struct{ *cluster.Reservations }

func (r reservations) Store(ctx context.Context, value []byte, version uint64, revokes bool) error {
	err := r.Reservations.Store(ctx, value, version, revokes)
	if errors.Is(err, change.ErrStale) {
		return lun.ErrStale
	}
	return err
}

// Exporter makes a node's iSCSI server serve the cluster state. It is safe for concurrent use.
//
// Between calls of Apply, each disk of the state has one lun.Unit, and each target has one lun.Device with
// the units of its LUNs. The field problems lists any exceptions to this invariant, with their reasons.
type Exporter struct {
	node   *cluster.Node
	server *target.Server
	log    *slog.Logger
	own    []config.Portal     // the portals of this node
	forget func([]*disks.Disk) // see Config.Forget
	copier *lun.Copier

	changes   chan struct{} // signals a change of the cluster state or the lease; its capacity is one
	suspended bool          // the portals are closed; only applyState uses it

	mu       sync.Mutex
	leased   bool
	groups   *lun.Ports // the target port groups of all nodes
	homes    actingHomes
	state    *meta.State // the state that was applied last
	units    map[meta.ID]*unit
	targets  map[string]*exportedTarget
	problems map[string]exportError // by the name of the disk or target that is not served
	changed  []*lun.Device          // the devices at which the state that is being applied may take rights away
	settled  chan struct{}          // closed when the latest state has been reported; see settle

	names  atomic.Pointer[meta.State]
	lapsed atomic.Pointer[time.Time] // when the node last lost its lease, or nil
}

// exportError records why a disk, a target or discovery is not served. Apply retries with every new state.
type exportError struct {
	why    string
	disk   meta.ID // set for a disk
	target string  // set for a target
}

type unit struct {
	*lun.Unit
	volume *volume.Volume
	disk   *disks.Disk
	resets atomic.Int64 // number of resets in progress that were requested at this node
}

type exportedTarget struct {
	device *lun.Device
	luns   map[uint16]meta.ID
	target *exports.Target
}

// Config holds what an Exporter needs.
type Config struct {
	Node    *cluster.Node
	Portals []config.Portal
	Log     *slog.Logger
	Loops   *loop.Group // runs the sessions; if it is nil, they use goroutines

	// Target configures the iSCSI server. New sets its Log, Current, Moving, Hosts, Refused, Adopt and ProofWindow.
	Target target.Config
	// Forget is called with the disks that were deleted or renamed. It may be nil.
	Forget func([]*disks.Disk)
}

// New creates a node's iSCSI server and its Exporter. The server is empty until Start or Apply.
func New(c Config) *Exporter {
	e := &Exporter{node: c.Node, own: c.Portals, log: c.Log, forget: c.Forget,
		copier:  newCopier(c.Node),
		changes: make(chan struct{}, 1), settled: make(chan struct{}), state: &meta.State{},
		units: map[meta.ID]*unit{}, targets: map[string]*exportedTarget{}, problems: map[string]exportError{}}
	close(e.settled)
	e.names.Store(e.state)
	c.Target.Log, c.Target.Current, c.Target.Moving = c.Log, e.upToDate, e.moving()
	c.Target.Refused = func(r target.Refusal) { c.Node.Sessions.LoginRefused(r.Host, r.Text) }
	c.Target.Hosts = hostRecord(c.Node)
	c.Target.Adopt = adoptInto(c.Loops, c.Log)
	c.Target.ProofWindow = e.proofWindow
	e.server = target.New(c.Target)
	return e
}

// Server returns the node's iSCSI server. The caller of New must close it.
func (e *Exporter) Server() *target.Server { return e.server }

// Names returns a cluster state from which the current names of disks and targets can be read. It is the last
// applied state in which any disk or target changed.
func (e *Exporter) Names() *meta.State { return e.names.Load() }

// Apply makes the iSCSI server serve the given cluster state, unless a newer state has already been applied. When
// it returns, logins and commands use that state. Its cost depends on what has changed, not on the number of
// disks and targets.
func (e *Exporter) Apply(state *meta.State) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.state.Index() >= state.Index() {
		return
	}
	e.changed = nil
	defer func() { e.settle(state.Index(), e.changed) }()
	if member := state.Node(e.node.Self()); member == nil || member.Kind == layout.Witness {
		return // this node serves no disks
	}
	old, again := e.state, e.problems
	e.state, e.problems = state, map[string]exportError{}
	groups, peers := nodePorts(state, e.node.Self(), e.own, e.leased)
	e.server.SetPeers(peers)
	if member := e.state.Node(e.node.Self()); member != nil {
		e.server.StepBack(willStop(state, member))
	}
	e.setGroups(groups)
	e.applyChanges(state, old)
	e.followHomes(old)
	e.retryProblems(state, again)
	e.applyDiscovery(state)
}

// applyChanges applies the differences between two states. It adds disks before the targets that export them,
// and removes targets before their disks.
func (e *Exporter) applyChanges(state, old *meta.State) {
	var present, gone, renamed []*disks.Disk
	var again []meta.ID // disks whose targets must be applied again: their copy has completed, or their write protection has changed
	state.DisksSince(&old.Catalog, func(then, now *disks.Disk) {
		if now == nil {
			gone = append(gone, then)
			return
		}
		if then != nil && now.Recreated(then) {
			e.dropUnit(then.ID, old.Exports(then.ID))
			again = append(again, now.ID)
		}
		if then != nil && then.Name != now.Name {
			renamed = append(renamed, then)
		}
		if now.Copy != nil { // a copy is not served until it is complete
			return
		}
		present = append(present, now)
		e.applyDisk(now)
		if then != nil && (then.Copy != nil || then.ReadOnly != now.ReadOnly || then.Replica != now.Replica) {
			again = append(again, now.ID)
		}
	})
	targets := false
	state.TargetsSince(&old.Rules, func(then, now *exports.Target) {
		if targets = true; now == nil {
			e.removeTarget(then.Name)
			return
		}
		e.applyTarget(now)
	})
	for _, id := range again {
		for _, x := range state.Exports(id) {
			e.applyTarget(state.Target(x.Target))
		}
	}
	for _, d := range gone {
		e.dropUnit(d.ID, nil)
	}
	if targets || len(gone)+len(present) > 0 {
		e.names.Store(state)
	}
	if gone = append(gone, renamed...); e.forget != nil && len(gone) > 0 {
		e.forget(gone)
	}
}

// dropUnit closes the unit of a deleted disk, after removing it from the given exports.
func (e *Exporter) dropUnit(id meta.ID, from []exports.Export) {
	for _, at := range from {
		if x := e.targets[at.Target]; x != nil && x.luns[at.LUN] == id {
			x.device.RemoveUnit(at.LUN)
			delete(x.luns, at.LUN)
		}
	}
	if u := e.units[id]; u != nil {
		u.Close()
		delete(e.units, id)
	}
}

func (e *Exporter) retryProblems(state *meta.State, list map[string]exportError) {
	for _, p := range list {
		if d := state.DiskByID(p.disk); d != nil {
			e.applyDisk(d)
			for _, x := range state.Exports(d.ID) {
				e.applyTarget(state.Target(x.Target))
			}
		}
		if t := state.Target(p.target); t != nil {
			e.applyTarget(t)
		}
	}
}

// setGroups updates the target port groups of all devices, if they have changed.
func (e *Exporter) setGroups(groups []lun.Group) {
	ports := &lun.Ports{Local: uint16(e.node.Self()), Groups: groups, Transition: takeoverLeases * e.node.Times().Longest().Lease}
	if ports.Equal(e.groups) {
		return
	}
	e.groups = ports
	for _, x := range e.targets {
		e.updatePorts(x)
	}
	for _, u := range e.units { // each unit releases its reservation if the holder was logged in at a node that is now lost
		u.PortsChanged()
	}
}

func (e *Exporter) setOwn(own []config.Portal) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.own = own
	groups, _ := nodePorts(e.node.State(), e.node.Self(), own, e.leased)
	e.setGroups(groups)
}

// setLeased records whether this node may serve. If that changes, initiators are notified that the ALUA
// access states have changed.
func (e *Exporter) setLeased(leased bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.leased == leased {
		return
	}
	if e.leased = leased; leased {
		e.forgetDeletedTargets()
	}
	groups, _ := nodePorts(e.node.State(), e.node.Self(), e.own, leased)
	e.setGroups(groups)
}

// applyDisk creates the unit of a new disk, or notifies initiators of changes to an existing one.
func (e *Exporter) applyDisk(d *disks.Disk) {
	u := e.units[d.ID]
	if u == nil {
		var err error
		if u, err = e.newUnit(d); err != nil {
			e.problem(fmt.Sprintf("disk %q", d.Name), exportError{why: err.Error(), disk: d.ID})
			return
		}
		e.units[d.ID] = u
	}
	if u.disk.Resets != d.Resets && u.resets.Load() == 0 {
		u.ResetElsewhere(u.disk.HardResets != d.HardResets)
	}
	if u.disk.Size != d.Size {
		u.CapacityChanged()
	}
	if u.disk.WriteBack != d.WriteBack || u.disk.ReadOnly != d.ReadOnly {
		u.ModeChanged()
	}
	u.disk = d
	if err := u.Trouble(); err != nil {
		e.problem(fmt.Sprintf("disk %q", d.Name), exportError{why: err.Error(), disk: d.ID})
	}
}

func (e *Exporter) newUnit(d *disks.Disk) (*unit, error) {
	volume, err := e.node.Volume(d.ID)
	if err != nil {
		return nil, err
	}
	u := &unit{disk: d, volume: volume}
	u.Unit, err = lun.NewUnit(lun.UnitConfig{Disk: volume, Reservations: reservations{e.node.Reservations(d.ID)}, UUID: d.ID, Name: d.Name,
		Pacer: e.node.Pacers.Of(d.ID),
		Space: func(done func(lun.Space)) { e.space(d.ID, done) },
		Ports: func(port uint16) (here, down bool) { return portOwner(e.node.State(), e.node.Self(), port) },
		Reset: func(hard bool, done func(error)) { e.reset(u, d.ID, hard, done) }, Copier: e.copier})
	return u, err
}

// resetLimit is how long the other nodes may take to abort the commands that came before a reset.
const resetLimit = 15 * time.Second

// reset ensures that no earlier command for the disk can take effect any more, whichever node has received it.
func (e *Exporter) reset(u *unit, id meta.ID, hard bool, done func(error)) {
	u.resets.Add(1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), resetLimit)
		defer cancel()
		err := e.node.Reset(ctx, id, hard)
		// Apply the new state before decrementing u.resets, or applyDisk would treat this reset as another node's.
		e.Apply(e.node.State())
		u.resets.Add(-1)
		if err == nil { // inform the other nodes before the initiator gets its answer
			e.node.Reservations(id).Announce(ctx)
		}
		done(err)
	}()
}

func (e *Exporter) applyTarget(t *exports.Target) {
	x := e.targets[t.Name]
	if x == nil {
		x = &exportedTarget{device: lun.NewDevice(t.Name), luns: map[uint16]meta.ID{}}
		e.targets[t.Name] = x
	}
	x.target = t
	e.changed = append(e.changed, x.device)
	e.updatePorts(x) // before any session is attached
	rights, err := e.rights(x)
	if err == nil {
		err = e.server.ChangeTarget(t.Name, rights, func() { e.applyLUNs(x, t) })
	}
	if err != nil {
		// This happens if a secret cannot be decrypted. It is safer to refuse all logins than to accept all.
		e.problem(fmt.Sprintf("target %q", t.Name), exportError{why: err.Error(), target: t.Name})
		e.server.WithdrawTarget(t.Name)
		e.applyLUNs(x, t)
	}
}

func (e *Exporter) applyLUNs(x *exportedTarget, t *exports.Target) {
	want := map[uint16]meta.ID{}
	for _, l := range t.LUNs {
		want[l.Number] = l.Disk
	}
	for n, id := range x.luns {
		if want[n] != id {
			x.device.RemoveUnit(n)
			delete(x.luns, n)
		}
	}
	x.device.SetMasks(masks(e.state, t))
	for _, n := range slices.Sorted(maps.Keys(want)) {
		u := e.units[want[n]]
		if _, there := x.luns[n]; there || u == nil {
			continue
		}
		x.device.SetUnit(n, u.Unit)
		x.luns[n] = want[n]
	}
}

func (e *Exporter) removeTarget(name string) {
	x := e.targets[name]
	if x == nil {
		return
	}
	e.server.RemoveTarget(name)
	for n := range x.luns {
		x.device.RemoveUnit(n)
	}
	delete(e.targets, name)
	e.changed = append(e.changed, x.device)
}

func (e *Exporter) applyDiscovery(state *meta.State) {
	chap, err := e.node.Targets.DecryptCHAP("", state.Discovery())
	if err == nil {
		err = e.server.SetDiscovery(chapOf(chap))
	}
	if err != nil {
		e.problem("discovery", exportError{why: err.Error()})
		_ = e.server.SetDiscovery(target.CHAP{User: "nobody", Secret: rand.Text()}) // no initiator knows this random secret, so all logins are refused
	}
}

func (e *Exporter) problem(thing string, p exportError) {
	e.problems[thing] = p
	e.log.Error("not served", "thing", thing, "err", p.why)
}

// Problems lists what is not served, and why.
func (e *Exporter) Problems() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	var out []string
	for _, thing := range slices.Sorted(maps.Keys(e.problems)) {
		out = append(out, fmt.Sprintf("%s is not served: %s", thing, e.problems[thing].why))
	}
	return out
}

// watchSpace makes the units notify initiators when a space threshold is reached. The thresholds come from
// the cluster state, so hosts at all nodes get the same warning as the administrator.
func (e *Exporter) watchSpace() {
	e.mu.Lock()
	defer e.mu.Unlock()
	full := cluster.Fullest(e.state)
	for _, u := range e.units {
		if f := e.state.Family(u.disk.Family); f != nil {
			u.WatchSpace(full[f.GMap])
		}
	}
}

func (e *Exporter) space(id meta.ID, done func(lun.Space)) {
	d := e.node.State().DiskByID(id)
	if d == nil {
		done(lun.Space{})
		return
	}
	e.node.SpaceAsync(d.Family, func(s cluster.Space) { done(lun.Space(s)) })
}

// mapper implements lun.Mapper, which offloads a copy by referring to a snapshot instead of moving data.
// Package lun calls such a snapshot an image, and package cluster calls it a source.
type mapper struct{ node *cluster.Node }

func (m mapper) Maps(from, to [16]byte) bool {
	s := m.node.State()
	source := s.DiskByID(from)
	return s.CopiesByMap(source) && s.MayRefer(s.DiskByID(to), source.Family)
}

func (m mapper) Freeze(unit [16]byte, ranges []lun.Range, done func(string)) {
	var all []cluster.Range
	for _, r := range ranges {
		all = append(all, cluster.Range(r))
	}
	m.node.Snapshots().SourceAsync(unit, all, done)
}

func (m mapper) Image(unit [16]byte, image string) lun.Disk {
	if v := m.node.Snapshots().SourceVolume(disks.Source{Disk: unit, Snapshot: image}); v != nil {
		return v
	}
	return nil
}

func (m mapper) Refer(to [16]byte, at lun.Range, from [16]byte, image string, off uint64, done func(bool, error)) {
	m.ReferFor(volume.Unconditional, to, at, from, image, off, done)
}

func (m mapper) ReferFor(claim lun.Claim, to [16]byte, at lun.Range, from [16]byte, image string, off uint64, done func(bool, error)) {
	m.node.Snapshots().ReferAsync(claim, to, cluster.Range(at), disks.Source{Disk: from, Snapshot: image}, off, done)
}

// newCopier returns a node's manager for copy offload. The copy tokens that it creates are valid at all
// nodes. Its window (see lun.CopierConfig) is shorter than the timeout of an ordinary command.
func newCopier(node *cluster.Node) *lun.Copier {
	return lun.NewCopier(lun.CopierConfig{
		Key:        func() [32]byte { return node.Trust.DerivedKey("ROD tokens") },
		WindowFunc: func() time.Duration { return node.Times().Current().Command * 3 / 4 },
		Mapper:     mapper{node},
	})
}
