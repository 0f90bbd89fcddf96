package peer

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"petal/cluster/peer/pki"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// Handler receives messages and changes of connections. Its methods are called from many
// goroutines. For the data classes of one peer the order is: Up, then any Receive, then Down when
// every Receive has returned, then the next Up. Each connection has one goroutine that calls
// Receive. So the messages of a class come in order, and a Receive that waits delays its class.
type Handler interface {
	// Receive handles a message. incarnation is the sender's (R1); it is 0 in the raft class when
	// the sender has none yet. The message belongs to the handler until Receive returns: see
	// wire.Message. The checksums of the data have not been verified: see wire.Message.Verify.
	Receive(from placement.NodeID, incarnation uint64, m *wire.Message)
	// Up is called when the data classes of peer are connected, with the peer's incarnation.
	Up(peer placement.NodeID, incarnation uint64)
	// Down is called when they are not connected any more. Messages sent since Up may be lost.
	// Messages that the peer has sent since then and that have not arrived never will.
	Down(peer placement.NodeID)
}

// Peer is a server to connect with.
type Peer struct {
	Node  placement.NodeID `json:"Server"` // the answer to a join request uses this key
	Addrs []string         // host:port, tried in order
	Name  string           // for the log
}

// Options of New. Cluster, Self, Pool and Handler are required, and TLS unless
// Plain.
type Options struct {
	Cluster     [16]byte
	Self        placement.NodeID
	Incarnation uint64 // 0: only raft connects, until Start
	Release     string // of this program

	// Listen lists the addresses to listen on, host:port. Listeners are used in addition. Close
	// closes them.
	Listen    []string
	Listeners []net.Listener

	// TLS is this server's identity. With Plain it is used only for joining, and may be nil.
	TLS *pki.Identity
	// Plain disables encryption and authentication: a server is believed to be the one that it
	// claims to be. It is for networks that nobody else can use.
	Plain bool

	Pool    *slab.Pool
	Handler Handler
	Joiner  Joiner // nil: no server can join through this one

	// Advertise is the address at which others dial this server, host:port. It may be empty if they
	// know the address.
	Advertise string
	// WasRemoved reports whether a server that is no member was one. If it is nil, that is known
	// only of servers that SetPeers has dropped.
	WasRemoved func(placement.NodeID) bool
	// Expelled is called with a server that says for certain that this one is no member any more. It
	// is called from any goroutine and must return soon. It may be nil.
	Expelled func(by placement.NodeID)
	// Refused is called with a text about each refused connection whose peer belongs to this cluster
	// or to another one. It is called from any goroutine and must return soon. It may be nil.
	Refused func(text string)

	Clock times.Clock // nil: the clock of the machine
	Times times.Times // zero: the default times
	Log   *slog.Logger

	// Dial connects to an address. The default is TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)

	keyBytes uint64 // how many bytes a key of TLS may encrypt; for tests
}

// These are the limits of package peer.
const (
	// keyBytesMax is how many bytes one key of TLS encrypts. RFC 8446 section 5.5 sets the limit for
	// AES-GCM at 2^24.5 full records, 388 GB.
	keyBytesMax = 256 << 30

	// A window is how many bytes of a class a receiver accepts before it has handled any.
	windowForeground = 32 << 20
	windowBackground = 4 << 20

	// A queue that is longer than this, in bytes or messages, means that the peer does not accept
	// what it is sent. The bundle is then disconnected.
	queueBytesMax    = 64 << 20
	queueMessagesMax = 64 << 10

	// These limits apply to unauthenticated connections: how many there may be, in total and per
	// address, and how many bytes each may send.
	unauthenticatedMax        = 128
	unauthenticatedPerAddress = 16
	unauthenticatedBytes      = 16 << 10
)

var windows = [wire.Classes]int64{
	wire.ClassReplicate: windowForeground, wire.ClassRequest: windowForeground,
	wire.ClassBackground: windowBackground, wire.ClassRaft: windowBackground,
}

func (o *Options) defaults() error {
	if o.Cluster == ([16]byte{}) || o.Self == 0 || o.Pool == nil || o.Handler == nil {
		return errors.New("peer: options without cluster, self, pool or handler")
	}
	if o.TLS == nil && !o.Plain {
		return errors.New("peer: a certificate is needed, or the explicit setting to go without encryption")
	}
	o.keyBytes = cmp.Or(o.keyBytes, keyBytesMax)
	if o.Clock == nil {
		o.Clock = times.Real{}
	}
	if o.Times == (times.Times{}) {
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

// silence is how long a connection may be silent before it counts as lost. A shorter time gains
// nothing, because the lease of a server that has died must end first. TCP_USER_TIMEOUT is no
// replacement. It does not notice a stopped process, and it ends a connection whose buffers are
// full for that long because its receiver is slow.
func (o *Options) silence() time.Duration { return o.Times.Lease }

// pingEvery is how often pings are sent: as often as leases are renewed.
func (o *Options) pingEvery() time.Duration { return o.Times.Renewal }

// handshake is how long a connection may take until it can be used.
func (o *Options) handshake() time.Duration { return o.Times.Lease }

// inquiry is how long a server waits to be dialled before it inquires, and then the time between
// its inquiries.
func (o *Options) inquiry() time.Duration { return o.Times.Lease / 2 }

// backoff returns the first and the longest pause between attempts to connect.
func (o *Options) backoff() (first, most time.Duration) { return o.Times.Tick, o.Times.Election }
