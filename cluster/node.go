package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/barrier"
	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/consensus"
	"petal/cluster/grey"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/qos"
	"petal/cluster/replica"
	"petal/cluster/slab"
	"petal/cluster/snapshot"
	"petal/cluster/times"
	"petal/cluster/volume"
	"petal/cluster/waits"
	"petal/journal"
	"petal/placement"
)

// Node is one node of the cluster, with its copy of the cluster state, its bricks, its members of links and
// the volumes that it coordinates. It is safe for concurrent use. A start passes through these steps:
//
//	OpenWith -> state up to date -> Start committed -> bricks opened -> serving
//	            (needs a majority)  (incarnation)      (record start)
//
// Each step calls the next through a callback, so a Manual node (see Env.Manual) needs no goroutine.
type Node struct {
	base

	// The parts that other packages use. They do not change after Open.
	Trust     *Trust
	Targets   *Targets
	Sessions  *Sessions
	Pacers    *Pacers
	Isolation *Isolation
	Waits     *Waits

	pool         *slab.Pool
	cache        *cache.Cache
	files        *brick.FileBudget
	coord        *volume.Coordinator
	barriers     *barrier.Raiser
	jobs         *job.Runner
	snapshots    *snapshot.Manager
	bricks       *brickList
	reclaimer    *reclaimer
	reservations *reservationTable
	linkChanges  *linkChanges
	lastLease    *lastLease
	observer     atomic.Pointer[grey.Observer] // nil until the node serves
	refusals     *refusalLog                   // logs refused nodes; Sessions logs refused logins

	began      time.Duration
	cancel     context.CancelFunc
	dataBytes  atomic.Uint64 // bytes used on the bricks, as last measured
	introduced chan struct{} // closed when greetPeers has finished
	ready      chan struct{} // closed when the node serves or has failed
	logFailed  chan struct{} // see LogFailed

	// These locks must be taken in the order in which they are listed, and before any lock of the node's
	// parts.
	resizing sync.Mutex // serializes UpdateDisk
	applying sync.Mutex // serializes all notifications to the replica.Server
	up       []peerUp   // the connected peers, to pass to a replica.Server that opens later; protected by applying
	mu       sync.Mutex // protects the fields below

	recovery time.Duration
	failure  error
	expelled bool // another node has reported that this one was removed
	watchers []func(*meta.State)
	onLease  []func(bool)
	lease    lease
	leased   bool   // the value last passed to onLease
	members  []Peer // the list last passed to the transport
}

// lease is the latest lease that the raft group has reported.
type lease struct {
	until time.Duration
	index uint64
}

// OpenWith is like Open, but uses the given environment. It does not wait for other nodes, and a Manual node
// does not wait at all.
func OpenWith(opt Options, env Env) (*Node, error) {
	if err := opt.check(); err != nil {
		return nil, err
	}
	if len(env.Bricks) != len(opt.Bricks) {
		return nil, fmt.Errorf("cluster: the environment has %d bricks, but the options have %d", len(env.Bricks), len(opt.Bricks))
	}
	n := &Node{base: base{opt: opt, env: env, times: times.NewFollower(opt.Times)}, began: env.Clock.Now(), ready: make(chan struct{})}
	n.logFailed = make(chan struct{})
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.state.Store(&meta.State{})
	if err := n.open(); err != nil {
		n.release()
		return nil, err
	}
	n.introduced = make(chan struct{})
	n.run(func() {
		defer close(n.introduced)
		n.greetPeers()
	})
	n.beginStart()
	if env.Manual || len(n.State().Nodes()) > 1 || n.self != 1 {
		return n, nil
	}
	<-n.ready
	if err := n.Failed(); err != nil {
		n.Close(n.ctx)
		return nil, err
	}
	return n, nil
}

// open opens the parts that need no other node.
func (n *Node) open() (err error) {
	id, err := readIdentity(n.env.FS)
	if err != nil {
		return err
	}
	if n.self = 1; id != nil {
		n.self = id.Node
	}
	n.jobs = newRunner(n)
	if n.generation, err = readGeneration(n.env.FS); err != nil {
		return err
	}
	if id != nil && id.Expelled != "" {
		return n.notMemberError(id.Expelled)
	}
	if err := wrapKeyFiles(&n.opt, n.env.FS); err != nil {
		return err
	}
	key, err := loadKey(&n.env, n.opt.Credential, keyFile)
	if err != nil {
		return err
	}
	ring, err := newKeyring(key)
	if err != nil {
		return err
	}
	n.makeParts(ring)
	blocks := n.opt.CacheBytes - n.opt.mapBytes()
	n.pool = slab.New(blocks + n.opt.MemoryBytes)
	n.cache, n.files = cache.New(n.pool, blocks), brick.NewFileBudget(brick.OpenFileLimit())
	if n.env.Transport != nil {
		if n.net, err = n.env.Transport(n.self, n); err != nil {
			return err
		}
	}
	n.coord = volume.New(n.self, n.pool, n.env.Clock, n.times, n.net)
	n.coord.Leased, n.coord.Waits = n.Leased, n.Waits.ledger
	n.openQueries()
	n.Isolation = &Isolation{base: &n.base, coord: n.coord}
	n.reservations = &reservationTable{base: &n.base, barriers: n.barriers, sessions: n.Sessions, byDisk: map[meta.ID]*Reservations{}}
	n.snapshots = snapshot.New(n.snapshotConfig())
	if err := n.openGroup(); err != nil {
		return err
	}
	n.Trust.checkKey()
	n.Trust.renew()
	switch c := n.State().ClusterID(); {
	case id != nil && c == (meta.ID{}):
		if err := n.refuseWithoutState(id); err != nil {
			return err
		}
		n.setPeers(id.Peers)
	case id != nil && hexID(c) != id.Cluster:
		return &change.Error{Kind: change.ErrInvalid, Thing: identityName,
			Why:    fmt.Sprintf("it belongs to cluster %x, but the cluster state in the same directory belongs to cluster %x", id.Cluster, c),
			Advice: "either that file or the cluster state is damaged or comes from another node: restore the node's directory from a backup"}
	}
	return n.bootstrap(id)
}

// makeParts creates the parts that must exist before the transport can call back.
func (n *Node) makeParts(ring *keyring) {
	b := &n.base
	n.Trust = &Trust{base: b, ring: ring}
	n.Sessions = &Sessions{base: b, refusals: refusalLog{base: b, recent: refusals{}}}
	n.Targets = &Targets{base: b, ring: ring, sessions: n.Sessions}
	n.Waits = &Waits{base: b, jobs: n.jobs, ledger: waits.NewLedger(n.env.Clock)}
	n.Pacers = &Pacers{base: b, shares: qos.NewNode(n.env.Clock, n.env.cores()), ledger: n.Waits.ledger, byDisk: map[meta.ID]*qos.Pacer{}}
	n.bricks = newBrickList(b)
	n.reclaimer = &reclaimer{base: b, freeing: map[placement.Key]bool{}}
	n.linkChanges = &linkChanges{base: b, next: map[replica.ProposalKind][]replica.Proposal{}}
	n.lastLease = &lastLease{base: b, leased: n.Leased}
	n.refusals = &refusalLog{base: b, recent: refusals{}}
}

func (n *Node) openGroup() (err error) {
	n.group, err = consensus.Open(consensus.Config{
		FS: n.env.FS, Dir: "meta", Self: n.self, Generation: n.generation, Clock: n.env.Clock, Times: n.opt.Times, Wall: n.env.Wall,
		Transport: raftTransport{&n.base}, Rand: n.env.random(), Manual: n.env.Manual, Log: n.opt.Log,
		Unreached: n.Isolation.unreached, Held: n.dataBytes.Load, Observed: n.observed,
		Witnessed: func(c meta.ID) uint64 { return highestIndexSeen(&n.base, c) }, SetBack: n.isSetBack,
		OnLease: n.leaseChanged, OnLive: n.Isolation.leasesChanged, OnFail: n.fail, OnReservation: n.reservations.changed,
	})
	if err != nil {
		return fmt.Errorf("cluster state: %w", err)
	}
	if err := refuseTwin(&n.base, n.group.State()); err != nil { // the group neither receives messages nor has peers yet
		return err
	}
	n.readyGroup.Store(n.group)
	n.group.Watch(n.applyState)
	n.applyState(n.group.State())
	return nil
}

const adviceEmpty = "start the node with the directory that it had before (node.dir); if that directory is lost, " + layout.AdviceRetake +
	"; if this is meant to be a new node, give it an empty brick directory"

// bootstrap creates a cluster if the node is new and has not joined one.
func (n *Node) bootstrap(id *identity) error {
	if n.State().ClusterID() != (meta.ID{}) || id != nil {
		return nil
	}
	for i, b := range n.env.Bricks {
		super, err := b.peek()
		if err == nil {
			return fmt.Errorf("brick %s: %w", n.opt.Bricks[i].Path, &change.Error{Kind: change.ErrInUse,
				Thing: fmt.Sprintf("brick %x of cluster %x", super.Brick, super.Cluster),
				Why:   "it holds data, but the node's directory has no cluster state", Advice: adviceEmpty})
		}
		if !errors.Is(err, brick.ErrNoBrick) {
			return fmt.Errorf("brick %s: %w", n.opt.Bricks[i].Path, err)
		}
	}
	cluster := n.env.newID()
	return n.group.Bootstrap(&metapb.Init{ClusterId: cluster[:], NodeName: n.opt.Name, Name: n.opt.ClusterName,
		Site: n.opt.Site, Kind: nodeKind(n.opt.Witness),
		Addresses: n.opt.addresses(), Portals: n.opt.Portals, Release: change.Release, TimesPermille: n.opt.timesPermille()})
}

// Watch registers f to be called, in order, after every change of the state. f must not block or change the
// state.
func (n *Node) Watch(f func(*meta.State)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.watchers = append(n.watchers, f)
}

// Started reports whether the node has begun to serve.
func (n *Node) Started() bool { return n.incarnation.Load() != 0 }

// Failed returns the error that has stopped the node permanently, or nil.
func (n *Node) Failed() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failure
}

// Ready is closed when the node serves or has failed.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// LogFailed is closed when the node has stopped serving because a write to its log of the cluster state has failed; Failed
// returns the error. Nobody knows what the drive has kept of that write, so only a new start, which reads the log, can continue.
func (n *Node) LogFailed() <-chan struct{} { return n.logFailed }

// fail stops the node's service permanently.
func (n *Node) fail(err error) {
	n.mu.Lock()
	first := n.failure == nil && !n.closed.Load()
	if first {
		n.failure = err
		if !n.Started() {
			close(n.ready)
		}
		if errors.Is(err, journal.ErrFailed) {
			close(n.logFailed)
		}
	}
	n.mu.Unlock()
	if first {
		n.opt.Log.Error("the node has stopped serving", "error", err)
		n.notifyLeaseWatchers()
	}
}

// Step does one unit of a Manual node's I/O, and reports whether there was any.
func (n *Node) Step() bool {
	did := n.group.Step()
	if s := n.storage.Load(); s != nil {
		for _, b := range s.bricks {
			if works := b.conf.env.Works; works == nil || works() {
				did = b.conf.env.JournalFirst && b.StepJournal() || b.Step() || did
			}
		}
	}
	return did
}
