package cluster

import (
	"encoding/binary"
	"math/rand/v2"
	"runtime"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/meta"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/journal/vfs"
	"petal/placement"
)

// Env is a node's access to files, time, randomness and the network. Open uses the real ones; a simulator has
// its own.
type Env struct {
	FS     vfs.FS     // the node's own directory
	Bricks []BrickEnv // one for each of Options.Bricks
	Clock  times.Clock
	Wall   func() time.Time // time of day, for events, schedules and certificates
	Rand   func([]byte)     // fills its argument with random bytes, for IDs and keys
	// Transport connects the node to others, and is nil if the node is alone. It is called once, during
	// OpenWith.
	Transport func(self placement.NodeID, h Handler) (Transport, error)
	// Manual means that the node starts no goroutines, so that a simulator controls the order of all work.
	// The caller must call Node.Step until there is no more work.
	Manual bool
	// MapFlushPause is the time for which a Manual node postpones flushing a brick's map after it has destaged.
	MapFlushPause time.Duration
	// Markers makes the bricks of a Manual node write markers, as other bricks always do (see brick.MarkerTick).
	Markers bool

	keysExposed bool // see Status.KeysExposed
}

// BrickEnv is the storage of a brick.
type BrickEnv struct {
	FS    vfs.FS
	MapFS pebblefs.FS // nil means the real file system, at Path/map
	Path  string
	// OpenPath is brick.Options.OpenPath.
	OpenPath func(path string) (vfs.FS, error)
	// PendingBytes is brick.Options.PendingBytes.
	PendingBytes int64
	// JournalFirst makes a Manual node write the journal before the extents, so that a crash can leave a record without its data.
	JournalFirst bool
	// Works, if set, reports whether the drive of a Manual node currently accepts work.
	Works func() bool
	// Encrypted reports whether the directory lies on encrypted drives; nil means that it does not. Only the first
	// call may wait for the drive.
	Encrypted func() (bool, error)
	// Mounted, if set, returns a text that changes when a drive is mounted or unmounted at the brick or its journal.
	Mounted func() string
	// Renew, if set, returns the storage for another attempt to open the brick, without the errors that this one remembers.
	// It returns false if the directory has no superblock. It may wait for the drive.
	Renew func() (BrickEnv, bool)
}

// Peer is another node of the cluster.
type Peer struct {
	Node      placement.NodeID `json:"Server"` // the JSON name is fixed by the format of the identity file
	Name      string
	Addresses []string // host:port
	// Generation is the node's layout.Node.Generation. The transport refuses machines of earlier generations.
	Generation uint64 `json:",omitempty"`
	// PublicKey lets a machine that has just joined authenticate this peer before the machine has a cluster
	// state.
	PublicKey []byte `json:",omitempty"`
}

// Transport carries messages between nodes. Its methods never block and never call the Handler.
type Transport interface {
	// Send queues a message. It copies m itself, but only retains references to the buffers of its data. It
	// returns false if there is no connection or the queue is full.
	Send(to placement.NodeID, m *wire.Message) bool
	// SetPeers sets the members of the cluster, and closes connections to any other node.
	SetPeers([]Peer)
	// SetIncarnation is called once. Until then the Transport carries only messages of the raft class.
	SetIncarnation(uint64)
	Close() error
}

// Handler receives what a Transport reports. Up and Down overlap no other call about the data connections of the
// same peer. Calls of Receive may be concurrent, unless wire.Class promises an order for their messages.
type Handler interface {
	// Receive processes a message. The message's data is valid only until Receive returns, unless the handler
	// retains a reference to it. incarnation is the sender's incarnation. It is 0 for a raft message from a
	// node that has no incarnation yet.
	Receive(from placement.NodeID, incarnation uint64, m *wire.Message)
	// Up reports that the data connections to peer are open. Down reports that they are lost, with all
	// messages in flight.
	Up(peer placement.NodeID, incarnation uint64)
	Down(peer placement.NodeID)
}

// cores returns the number of cores that the node may use. It is fixed for a Manual node, whose runs must not depend on
// the machine.
func (e *Env) cores() int {
	if e.Manual {
		return 2
	}
	return runtime.GOMAXPROCS(0)
}

// random returns a generator for numbers that need not be secret.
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
