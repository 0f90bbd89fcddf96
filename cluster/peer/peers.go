package peer

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// Peers is this node's end of its connections to all other nodes. All methods may be called from any
// goroutine, except that a Handler method must not call Close.
type Peers struct {
	opt    Options
	ctx    context.Context // cancelled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // goroutines that accept, shake hands and dial

	// table is replaced, never modified: Send reads it without a lock.
	table           atomic.Pointer[map[placement.NodeID]*peer]
	incarnation     atomic.Uint64
	obsoleteAt      atomic.Uint32 // the first peer that has reported a later incarnation of this node, or 0
	started         chan struct{} // closed once there is an incarnation
	sessions        atomic.Uint64
	unauthenticated unauthenticatedConns
	device          atomic.Pointer[string] // see Traffic

	mu        sync.Mutex
	members   map[placement.NodeID]Peer
	removed   map[placement.NodeID]bool   // former members
	moved     map[placement.NodeID]string // addresses that members have announced in a Hello, or at which they were found
	stopping  map[placement.NodeID]bool   // removed members whose connections or callbacks are still active
	listeners []net.Listener
	closed    bool
}

// New starts listening, and connects to the nodes that are later passed to SetPeers. It returns an error if a
// required option is missing or it cannot listen on an address.
func New(opt Options) (*Peers, error) {
	if err := opt.defaults(); err != nil {
		return nil, err
	}
	p := &Peers{
		opt: opt, listeners: slices.Clone(opt.Listeners), started: make(chan struct{}),
		members: map[placement.NodeID]Peer{}, removed: map[placement.NodeID]bool{},
		moved: map[placement.NodeID]string{}, stopping: map[placement.NodeID]bool{},
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	if p.incarnation.Store(opt.Incarnation); opt.Incarnation != 0 {
		close(p.started)
	}
	p.table.Store(&map[placement.NodeID]*peer{})
	p.unauthenticated.init()
	// Session numbers must increase across restarts, even for a process that has no incarnation yet.
	p.sessions.Store(uint64(time.Now().UnixMicro()))
	for _, addr := range opt.Listen {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			p.Close()
			return nil, err
		}
		p.listeners = append(p.listeners, l)
	}
	for _, l := range p.listeners {
		p.wg.Go(func() { p.accept(l) })
	}
	if opt.Recorded != nil {
		p.wg.Go(func() { p.locateAlways() })
	}
	return p, nil
}

// Start sets the incarnation that raft has assigned to this process. Until then only the raft class connects,
// because the incarnation is obtained through it. Later calls do nothing.
func (p *Peers) Start(incarnation uint64) {
	if incarnation == 0 || !p.incarnation.CompareAndSwap(0, incarnation) {
		return
	}
	close(p.started)
	for _, peer := range *p.table.Load() {
		peer.bundle[bundleData].wake()
	}
}

// SetPeers sets the members, which may include this node. Former members are disconnected: once SetPeers
// returns, nothing more is sent to them, and Down follows.
func (p *Peers) SetPeers(peers []Peer) {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return
	}
	members := map[placement.NodeID]Peer{}
	for _, m := range peers {
		if m.Node != p.opt.Self {
			members[m.Node] = m
			delete(p.removed, m.Node)
		}
	}
	replaced := map[placement.NodeID]bool{}
	for id, old := range p.members {
		if now, still := members[id]; !still {
			p.removed[id] = true
			delete(p.moved, id)
		} else if now.Generation > old.Generation { // the connections may lead to the previous machine
			replaced[id] = true
			delete(p.moved, id)
		} else if !slices.Equal(now.Addrs, old.Addrs) && !p.Connected(id, wire.ClassRaft) {
			delete(p.moved, id)
		}
	}
	p.members = members
	table := maps.Clone(*p.table.Load())
	var gone []*peer
	for id, old := range table {
		if p.removed[id] || replaced[id] {
			gone, p.stopping[id] = append(gone, old), true
			delete(table, id)
		}
	}
	for id := range members {
		if table[id] == nil && !p.stopping[id] {
			table[id] = p.newPeer(id)
		}
	}
	p.table.Store(&table)
	for _, old := range gone {
		// Stop the peer on another goroutine. The caller may be the reader of one of the peer's connections,
		// and stop waits for those readers.
		p.wg.Go(func() { p.retire(old) })
	}
	p.mu.Unlock()
	for _, peer := range table {
		peer.bundle[bundleData].wake()
		peer.bundle[bundleRaft].wake()
	}
}

// retire stops a peer. If the node has become a member again meanwhile, retire creates a new peer for it once the
// old peer has stopped. This order ensures that the Handler sees Down for the old connections before Up for the
// new ones.
func (p *Peers) retire(old *peer) {
	old.stop()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.stopping, old.id)
	if _, again := p.members[old.id]; again && !p.closed {
		table := maps.Clone(*p.table.Load())
		table[old.id] = p.newPeer(old.id)
		p.table.Store(&table)
	}
}

// newPeer creates a peer and starts the goroutines that dial it or inquire. The caller holds mu.
func (p *Peers) newPeer(id placement.NodeID) *peer {
	peer := &peer{all: p, id: id}
	for i := range peer.bundle {
		b := newBundle(peer, i)
		peer.bundle[i] = b
		if p.opt.Self > id {
			p.wg.Go(b.dialAlways)
		} else if b.which == bundleRaft {
			p.wg.Go(b.inquireAlways)
		}
	}
	return peer
}

// lookup returns the peer that sent a Hello, or nil and the reason to refuse it. A node that has a
// certificate of this cluster but is not a known member is allowed to use the raft class. That node may have
// joined while this node was down, and may be the only node that can bring this one up to date. In the raft
// class, therefore, only a node that was definitely removed gets unknownNode.
func (p *Peers) lookup(id placement.NodeID, class wire.Class) (*peer, refusal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, member := p.members[id]
	switch {
	case p.closed:
		return nil, busy
	case p.removed[id] || !member && p.wasRemoved(id):
		return nil, unknownNode
	case p.stopping[id], !member && class == wire.ClassRaft && len(p.members)+unknownMembersMax <= len(*p.table.Load()):
		return nil, busy
	case !member && class != wire.ClassRaft:
		return nil, unknownNode
	}
	table := *p.table.Load()
	if table[id] == nil {
		table = maps.Clone(table)
		table[id] = p.newPeer(id)
		p.table.Store(&table)
	}
	return table[id], welcome
}

// unknownMembersMax limits the connected nodes that are not known members.
const unknownMembersMax = 64

func (p *Peers) addrs(id placement.NodeID) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	addrs := p.members[id].Addrs
	if now := p.moved[id]; now != "" && !slices.Contains(addrs, now) {
		return append(slices.Clone(addrs), now)
	}
	return addrs
}

// Send queues m for a node and never blocks. It returns false if the node is not connected, m.SendBy has passed, or m
// cannot be sent; m is then never sent. The caller may reuse m immediately, but must not modify the memory that Data
// refers to until the data has been written to the connection.
func (p *Peers) Send(to placement.NodeID, m *wire.Message) bool {
	peer := (*p.table.Load())[to]
	class := m.Kind.Class()
	if peer == nil || class >= wire.Classes || m.Kind == wire.Raft && p.yields() {
		return false
	}
	if err := m.Check(); err != nil {
		p.opt.Log.Error("message not sent", "to", to, "err", err)
		return false
	}
	if m.Sent = p.opt.Clock.Now(); m.Overdue(m.Sent) {
		return false
	}
	return peer.bundle[bundleOf[class]].send(class, m)
}

// Recheck disconnects every peer whose certificate is no longer trusted. Call it after the authority or the
// nodes' known keys change.
func (p *Peers) Recheck() {
	for _, peer := range *p.table.Load() {
		for _, b := range peer.bundle {
			b.recheck()
		}
	}
}

// Connected reports whether a node is currently connected for a class.
func (p *Peers) Connected(to placement.NodeID, class wire.Class) bool {
	peer := (*p.table.Load())[to]
	return peer != nil && class < wire.Classes && peer.bundle[bundleOf[class]].ready[class].Load() != nil
}

// Close closes all connections. When it returns, Down has been called for each peer that was up, and no
// Handler method is running or will be called.
func (p *Peers) Close() error {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return errors.New("peer: closed")
	}
	p.closed = true
	p.mu.Unlock()
	p.cancel()
	for _, l := range p.listeners {
		l.Close()
	}
	p.unauthenticated.closeAll()
	for _, peer := range *p.table.Load() {
		peer.stop()
	}
	p.wg.Wait()
	return nil
}

func (p *peer) stop() {
	for _, b := range p.bundle {
		b.stop()
	}
}
