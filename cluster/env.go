package cluster

import (
	"encoding/binary"
	"math/rand/v2"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/meta"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/journal/vfs"
	"petal/placement"
)

// Env is everything that a node takes from the machine it runs on. Open uses the real machine. A
// simulator passes its own Env, and then the node does not touch the machine.
type Env struct {
	FS     vfs.FS     // the node's own directory
	Bricks []BrickEnv // as many as Options.Bricks
	Clock  times.Clock
	Wall   func() time.Time // for what people read: when a disk was created
	Rand   func([]byte)     // fills b with random bytes: ids, keys
	// Transport makes the node's connections to others; nil: it has none and
	// is alone. It is called once, before the node has an incarnation.
	Transport func(self placement.NodeID, h Handler) (Transport, error)
	// Manual: no goroutine is started, and whoever owns the node calls Step
	// until it reports that there is nothing to do.
	Manual bool
}

// BrickEnv is where a brick is kept.
type BrickEnv struct {
	FS    vfs.FS
	MapFS pebblefs.FS // nil: the real file system, at Path/map
	Path  string
	// Works reports whether the disk takes work now, of a Manual node; nil: it always does.
	Works func() bool
}

// Peer is another server of the cluster and where it listens.
type Peer struct {
	Node      placement.NodeID `json:"Server"` // the identity file stores peers under this name
	Name      string
	Addresses []string // host:port
}

// Transport carries messages between servers. Methods never block and never
// call back.
type Transport interface {
	// Send copies what it needs of m and keeps references to its data. It
	// reports false if there is no connection or no room in its queue.
	Send(to placement.NodeID, m *wire.Message) bool
	// SetPeers says who there is. Connections to others end.
	SetPeers([]Peer)
	// SetIncarnation gives the process its incarnation, once: until then only
	// messages of the raft class are carried.
	SetIncarnation(uint64)
	Close() error
}

// Handler receives what a Transport reports. The calls for one peer do not overlap.
type Handler interface {
	// Receive gets a message. Its data are lent until it returns, unless they
	// are retained. incarnation is the sender's, 0 in the raft class before it
	// has one.
	Receive(from placement.NodeID, incarnation uint64, m *wire.Message)
	// Up: data connections to peer are there. Down: they are lost, with
	// everything under way on them.
	Up(peer placement.NodeID, incarnation uint64)
	Down(peer placement.NodeID)
}

// random returns a source for what needs no secrecy.
func (e *Env) random() *rand.Rand {
	var seed [16]byte
	e.Rand(seed[:])
	return rand.New(rand.NewPCG(binary.LittleEndian.Uint64(seed[:]), binary.LittleEndian.Uint64(seed[8:])))
}

// newID returns a random UUID (RFC 9562 section 5.4).
func (e *Env) newID() (id meta.ID) {
	e.Rand(id[:])
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return id
}
