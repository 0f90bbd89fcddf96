package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/barrier"
	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/consensus"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/qos"
	"petal/cluster/query"
	"petal/cluster/slab"
	"petal/cluster/volume"
	"petal/placement"
)

// Node is one server of the cluster: its part of the agreed state, its bricks,
// its membership of links, and the volumes it coordinates. Methods are safe for
// concurrent use.
//
//	OpenWith -> agreed state readable -> Start agreed on -> brick open -> serving
//	              (a majority)           (incarnation)      (witnessed)
//
// Everything runs by callbacks of the parts; a Manual node has no goroutine.
type Node struct {
	opt   Options
	env   Env
	self  placement.NodeID
	group *consensus.Group
	seal  *keyring
	pool  *slab.Pool
	cache *cache.Cache
	net   Transport // nil: alone
	coord *volume.Coordinator

	queries  *query.Service
	barriers *barrier.Raiser
	jobs     *job.Runner

	shares *qos.Node
	pacers map[meta.ID]*qos.Pacer // under mu

	began      time.Duration
	ctx        context.Context // ends with Close
	cancel     context.CancelFunc
	state      atomic.Pointer[meta.State]
	storage    atomic.Pointer[storage] // once it is open
	dataBytes  atomic.Uint64           // bytes of data in the bricks, as of a moment ago
	folding    atomic.Bool             // this node folds an epoch node
	lastFold   fold                    // of whoever has set folding
	foldNotes  foldNotes               // likewise
	diskCopies diskCopies
	sourceCuts sourceCuts
	readyGroup atomic.Pointer[consensus.Group] // group, once messages may be taken: the transport is there before

	resizing sync.Mutex // one UpdateDisk at a time; never taken under mu
	renewal
	applying sync.Mutex // what the member is told, in one order; taken before mu
	up       peerTable
	busy     sync.WaitGroup // what waits for the disk

	lastLeaseMu sync.Mutex    // the file that lastlease.go keeps
	introduced  chan struct{} // closed when the others have had the time to object

	mu           sync.Mutex
	phase        phase
	incarnation  uint64
	recovery     time.Duration
	failure      error
	closed       bool
	ready        chan struct{} // closed when the node serves or has failed
	watchers     []func(*meta.State)
	onLease      []func(bool)
	onReach      []func()
	isolatedFrom []placement.NodeID // for whose sake the portals are closed: see isolation.go
	lease        lease
	leaseEnd     time.Duration // of the last lease that there was
	leased       bool          // as was told last
	reservations map[meta.ID]*Reservations
	freeing      map[placement.Key]bool // families, and nodes of them, whose space is being freed here
	members      []Peer                 // as the transport knows them
	changes      linkChanges
	syncs        sharedQuery
	refused      refusals // what logRefusal has told
	// refusedLogins are what LoginRefused has told.
	refusedLogins refusals
	sessions      localSessions
	served        servedIndex
	expelledNow   bool               // another server has said that this one is no member any more
	bricks        []*configuredBrick // replaced, not modified
}

// phase says how far a start has come.
type phase uint8

const (
	readingState phase = iota // for a state that is up to date
	starting                  // an incarnation is being agreed on
	opening                   // the brick recovers
	serving
)

// lease is what the group said last.
type lease struct {
	until time.Duration
	index uint64
}

// OpenWith is Open in an environment of the caller's. It waits for nothing but the disk, and in
// a Manual environment not even for that. Started reports when the node serves.
func OpenWith(opt Options, env Env) (*Node, error) {
	if err := opt.check(); err != nil {
		return nil, err
	}
	if len(env.Bricks) != len(opt.Bricks) {
		return nil, fmt.Errorf("cluster: %d bricks in the environment, %d in the options", len(env.Bricks), len(opt.Bricks))
	}
	n := &Node{opt: opt, env: env, began: env.Clock.Now(), ready: make(chan struct{}), reservations: map[meta.ID]*Reservations{},
		freeing: map[placement.Key]bool{}, foldNotes: foldNotes{}, refused: refusals{}, refusedLogins: refusals{}}
	n.shares, n.pacers = qos.NewNode(env.Clock), map[meta.ID]*qos.Pacer{}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.diskCopies.slots = make(chan struct{}, copiesAtOnce)
	n.state.Store(&meta.State{})
	n.initBricks()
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

// open opens what needs nobody else.
func (n *Node) open() (err error) {
	id, err := readIdentity(n.env.FS)
	if err != nil {
		return err
	}
	if n.self = 1; id != nil {
		n.self = id.Node
	}
	n.jobs = newRunner(n)
	if id != nil && id.Expelled != "" {
		return n.notMemberError(id.Expelled)
	}
	key, err := sealKey(n.env.FS, n.env.Rand)
	if err != nil {
		return err
	}
	if n.seal, err = newKeyring(key); err != nil {
		return err
	}
	blocks := n.opt.CacheBytes - n.opt.mapBytes()
	n.pool = slab.New(blocks + n.opt.MemoryBytes)
	n.cache = cache.New(n.pool, blocks)
	if n.env.Transport != nil {
		if n.net, err = n.env.Transport(n.self, n); err != nil {
			return err
		}
	}
	n.coord = volume.New(n.self, n.pool, n.env.Clock, n.opt.Times, n.net)
	n.openQueries()
	if err := n.openGroup(); err != nil {
		return err
	}
	n.checkSealKey()
	n.renew()
	switch c := n.State().ClusterID(); {
	case id != nil && c == (meta.ID{}):
		if err := n.refuseWithoutState(id); err != nil {
			return err
		}
		n.setPeers(id.Peers)
	case id != nil && hexID(c) != id.Cluster:
		return &meta.Error{Kind: meta.ErrInvalid, Thing: identityName, Why: fmt.Sprintf("it is of cluster %x, the agreed state beside it of %x", id.Cluster, c), Advice: "one of them is damaged, or another node's: restore the node's directory from a backup"}
	}
	return n.bootstrap(id)
}

func (n *Node) openGroup() (err error) {
	n.group, err = consensus.Open(consensus.Config{
		FS: n.env.FS, Dir: "meta", Self: n.self, Clock: n.env.Clock, Times: n.opt.Times, Transport: raftTransport{n}, Rand: n.random(), Wall: n.env.Wall,
		Manual: n.env.Manual, Healthy: n.healthy, OnLease: n.leaseChanged, Unreached: n.isolatedNodes, Held: n.dataBytes.Load, OnLive: n.leasesChanged, OnFail: n.fail, Log: n.opt.Log,
		OnReservation: n.reservationChanged, Witnessed: func(c meta.ID) uint64 { return witnessedIndex(n.env.Bricks, c, n.self) },
	})
	if err != nil {
		return fmt.Errorf("agreed state: %w", err)
	}
	n.readyGroup.Store(n.group)
	n.group.Watch(n.applyState)
	n.applyState(n.group.State())
	return nil
}

// random returns a source for what needs no secrecy.
func (n *Node) random() *rand.Rand {
	var seed [16]byte
	n.env.Rand(seed[:])
	return rand.New(rand.NewPCG(binary.LittleEndian.Uint64(seed[:]), binary.LittleEndian.Uint64(seed[8:])))
}

const adviceEmpty = "start the node with the directory it had before (dir), or with a backup of it; otherwise, on a node that is alone, " +
	"`petal cluster recover` takes the state from the bricks; a member of a working cluster has to be removed (`petal node remove`) " +
	"and join again; a new or rejoining node needs an empty brick directory"

// bootstrap begins a cluster where there is none: a fresh server that has not
// joined one.
func (n *Node) bootstrap(id *identity) error {
	if n.State().ClusterID() != (meta.ID{}) || id != nil {
		return nil
	}
	for i, b := range n.env.Bricks {
		super, err := brick.Peek(b.FS)
		if err == nil {
			return fmt.Errorf("brick %s: %w", n.opt.Bricks[i].Path, &meta.Error{Kind: meta.ErrInUse, Thing: fmt.Sprintf("brick %x of cluster %x", super.Brick, super.Cluster),
				Why: "the node's own state is empty", Advice: adviceEmpty})
		}
		if !errors.Is(err, brick.ErrNoBrick) {
			return fmt.Errorf("brick %s: %w", n.opt.Bricks[i].Path, err)
		}
	}
	cluster := n.newID()
	kind := metapb.ServerKind_DATA
	if n.opt.Witness {
		kind = metapb.ServerKind_WITNESS
	}
	return n.group.Bootstrap(&metapb.Init{ClusterId: cluster[:], ServerName: n.opt.Name, Name: n.opt.ClusterName, Site: n.opt.Site, Kind: kind,
		Addresses: n.opt.addresses(), Portals: n.opt.Portals, Release: meta.Release, TimesPermille: n.opt.timesPermille()})
}

// newID returns a random UUID (RFC 9562 section 5.4).
func (n *Node) newID() (id meta.ID) {
	n.env.Rand(id[:])
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return id
}

// State returns the present agreed state, as far as it is known here.
func (n *Node) State() *meta.State { return n.state.Load() }

// Watch registers f to be called after every change of the state, in order. f
// must return soon and must not change the state itself.
func (n *Node) Watch(f func(*meta.State)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.watchers = append(n.watchers, f)
}

// Started reports whether the node serves. Failed says why it never will, nil
// if it may or does.
func (n *Node) Started() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.phase == serving
}

// Failed returns why the node has stopped for good, or nil.
func (n *Node) Failed() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failure
}

// Ready is closed when the node serves or has failed.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// Self is the server's number in the cluster.
func (n *Node) Self() placement.NodeID { return n.self }

// fail ends the node's service for good.
func (n *Node) fail(err error) {
	n.mu.Lock()
	first := n.failure == nil && !n.closed
	if first {
		n.failure = err
		if n.phase != serving {
			close(n.ready)
		}
	}
	n.mu.Unlock()
	if first {
		n.opt.Log.Error("the node has stopped serving", "error", err)
		n.notifyLeaseWatchers()
	}
}

// Propose has the cluster agree on a command. It returns the state after it;
// everything here has seen it. Without a majority it fails after at most
// Times.Lease, and leaves it open whether the command will take effect.
func (n *Node) Propose(ctx context.Context, cmd *metapb.Command) (*meta.State, error) {
	return n.group.Propose(ctx, cmd)
}

// Submit is Propose for a message such as *metapb.CreateTarget, if the caller does not need the resulting state.
func (n *Node) Submit(ctx context.Context, msg proto.Message) error {
	_, err := n.Propose(ctx, meta.Command(msg))
	return err
}

// ProposeAsync is Propose for callers that must not wait.
func (n *Node) ProposeAsync(cmd *metapb.Command, done func(*meta.State, error)) {
	n.group.ProposeAsync(cmd, done)
}

// Step does one unit of a Manual node's disk work, and reports whether there was any.
func (n *Node) Step() bool {
	did := n.group.Step()
	if s := n.storage.Load(); s != nil {
		for _, b := range s.bricks {
			if works := b.conf.env.Works; works == nil || works() {
				did = b.Step() || did
			}
		}
	}
	return did
}
