package peer

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"petal/cluster/loop"
	"petal/cluster/peer/pki"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// Handler receives messages and connection changes. Its methods are called from many goroutines. For the data
// classes of one peer, the order is: Up, any number of Receive calls, Down once every Receive has returned,
// then the next Up. Each connection calls Receive from one goroutine, so messages arrive in the order
// that wire.Class describes, and a Receive that blocks delays its connection.
type Handler interface {
	// Receive handles a message. incarnation is the sender's (R1); it is 0 in the raft class if the sender
	// has none yet. The handler owns the message until Receive returns (see wire.Message). The data checksums
	// have not been verified (see wire.Message.Verify).
	Receive(from placement.NodeID, incarnation uint64, m *wire.Message)
	// Up is called when the data classes of peer are connected, with the peer's incarnation.
	Up(peer placement.NodeID, incarnation uint64)
	// Down is called when the data classes are disconnected. Messages sent since Up may have been lost. The
	// peer's messages that have not arrived yet never will.
	Down(peer placement.NodeID)
}

// Peer is a node to connect to.
type Peer struct {
	Node  placement.NodeID `json:"Server"` // the answer to a join request uses this key
	Addrs []string         // host:port, tried in order
	Name  string           // for the log
	// Generation increases when another machine takes the node's place. Earlier machines are refused.
	Generation uint64 `json:",omitempty"`
	PublicKey  []byte `json:",omitempty"` // public key in the node's certificate; set only in a JoinAnswer
}

// Options configures New. Cluster, Self, Pool and Handler are required, as is TLS unless Plain is set.
type Options struct {
	Cluster     [16]byte
	Self        placement.NodeID
	Incarnation uint64 // if 0, only the raft class connects until Start is called
	Release     string // release of this program
	Generation  uint64 // generation of this machine; see Peer.Generation

	// Listen lists the addresses to listen on, as host:port. Listeners holds further sockets that are already
	// listening; Close closes them too.
	Listen    []string
	Listeners []net.Listener

	// TLS is this node's identity. With Plain it is used only for joining, and may be nil.
	TLS *pki.Identity
	// Plain disables encryption and authentication, so a peer's claimed identity is trusted. Plain is meant for
	// networks that nobody else can access.
	Plain bool

	// Width is the number of connections that this node offers for replication, and also for requests. The default is a
	// quarter of GOMAXPROCS. At most 4 are used.
	Width int

	Pool    *slab.Pool
	Handler Handler
	Joiner  Joiner // nil: no node can join through this one

	// Advertise is the host:port at which other nodes dial this node. It may be empty if the other nodes already
	// know the address.
	Advertise string
	// Recorded, if set, returns a copy of the addresses that the cluster has recorded for this node. Peers then
	// looks for disconnected members at these addresses and at those of the other members (see locateAlways).
	Recorded func() []string
	// WasRemoved reports whether a non-member used to be a member. If it is nil, a node is considered removed
	// only if SetPeers has dropped it.
	WasRemoved func(placement.NodeID) bool
	// Expelled, if set, is called when a peer states definitely that this node is no longer a member. It is
	// called from any goroutine and must not block.
	Expelled func(by placement.NodeID)
	// Refused, if set, is called with a message for the administrator about a refused connection from a petal
	// node. It is called from any goroutine and must not block.
	Refused func(text string)

	Loops *loop.Group  // nil: each reader and writer is a goroutine
	Clock times.Clock  // nil: the clock of the machine
	Times times.Source // nil: the default times
	Log   *slog.Logger

	// Dial connects to an address. The default is TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)

	keyBytes uint64 // overrides keyBytesMax in tests
}

const (
	// keyBytesMax limits the data encrypted with one TLS key. RFC 8446 section 5.5 sets the limit for AES-GCM
	// at 2^24.5 full records, or 388 GB.
	keyBytesMax = 256 << 30

	// A window is the maximum number of unhandled bytes that a receiver accepts on one connection.
	windowForeground = 32 << 20
	windowBackground = 4 << 20

	// A queue that exceeds either limit means that the peer is not reading. The bundle is then disconnected.
	queueBytesMax    = 64 << 20 // see queueLimit
	queueMessagesMax = 64 << 10

	// Limits on unauthenticated connections: their total number, their number per address, and the bytes that
	// each may send. The numbers suffice for 32 peers that dial concurrently, and for 4 at one address.
	unauthenticatedMax        = 32 * connsPerPeerMax
	unauthenticatedPerAddress = 4 * connsPerPeerMax
	unauthenticatedBytes      = 16 << 10
)

// queueLimit returns the bytes that may wait in a queue of the class. After the loss of a node, a background queue can hold
// 32 MiB of copies and 43 MiB of shards although the peer is reading (see replica.copiesMax and keeper.MaxStepBytes).
func queueLimit(class wire.Class) int64 {
	if class == wire.ClassBackground {
		return 2 * queueBytesMax
	}
	return queueBytesMax
}

var windows = [wire.Classes]int64{
	wire.ClassReplicate: windowForeground, wire.ClassRequest: windowForeground,
	wire.ClassBackground: windowBackground, wire.ClassRaft: windowBackground,
}

func (o *Options) defaults() error {
	if o.Cluster == ([16]byte{}) || o.Self == 0 || o.Pool == nil || o.Handler == nil {
		return errors.New("peer: the options need Cluster, Self, Pool and Handler")
	}
	if o.TLS == nil && !o.Plain {
		return errors.New("peer: a certificate is needed, unless encryption is explicitly disabled")
	}
	o.keyBytes = cmp.Or(o.keyBytes, keyBytesMax)
	if o.Width <= 0 {
		o.Width = widthDefault()
	}
	o.Width = min(o.Width, widthMax)
	if o.Clock == nil {
		o.Clock = times.Real{}
	}
	if o.Times == nil {
		o.Times = times.Default()
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Dial == nil {
		o.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	return nil
}

// silence is how long a connection may be silent before it is considered lost. A shorter time gains nothing,
// because the cluster cannot continue without a dead node until that node's lease has expired.
// TCP_USER_TIMEOUT is no substitute: it misses a stopped process, and it closes a connection whose buffers
// stay full because the receiver is slow.
func (o *Options) silence() time.Duration { return o.Times.Current().Lease }

func (o *Options) pingEvery() time.Duration { return o.Times.Current().Renewal }

// handshake is the timeout for establishing a connection.
func (o *Options) handshake() time.Duration { return o.Times.Current().Lease }

// inquiry is how long a node waits to be dialled before it inquires, and the interval between inquiries.
func (o *Options) inquiry() time.Duration { return o.Times.Current().Lease / 2 }

// backoff returns the first and the longest pause between attempts to connect.
func (o *Options) backoff() (first, most time.Duration) {
	t := o.Times.Current()
	return t.Tick, t.Election
}
