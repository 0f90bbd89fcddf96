package cluster

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"time"

	"petal/cluster/brick"
	"petal/cluster/credential"
	"petal/cluster/loop"
	"petal/cluster/meta/change"
	"petal/cluster/times"
)

// Options configures a node.
type Options struct {
	// Dir holds the cluster state, the key for secrets and the certificate. It is created if it is missing.
	Dir string
	// Credential wraps the keys in Dir. If it is nil, keys are stored in clear, and a directory with wrapped keys is refused.
	Credential *credential.Key
	// Name is the node's name when it becomes a member, at most 63 bytes. Introduce can change it later.
	Name string
	// ClusterName is the name of the cluster that a new node creates.
	ClusterName string
	// Version is the program's version as announced to other nodes: one word of at most 60 bytes.
	Version string
	// Site is the node's location. Copies and voters are spread over sites.
	Site string
	// Witness makes the node a voter without data. It must have no bricks.
	Witness bool
	// Bricks lists one directory for each drive. A new node does not start unless it can open the first of
	// them. At later starts, the node opens as many as it can, and serves without the others.
	Bricks []BrickOptions
	// AcceptLoss lets the node open bricks that have lost acknowledged writes. A brick has lost writes if its
	// journal is damaged, or if it was restored to an older state and holds the only copy of some data. Some
	// blocks then hold older data, and it is not known which. AcceptLoss applies to all bricks.
	AcceptLoss bool
	// CacheBytes is the budget of the block and map caches. MemoryBytes (default 256 MiB) is the budget of
	// all other data buffers: commands in flight, messages and the journal.
	CacheBytes, MemoryBytes int64
	// Portals describes where initiators reach this node. The cluster stores the strings without interpreting
	// them.
	Portals []string

	// Listen is the host:port for connections from other nodes; empty means standalone. Advertise is the
	// address that other nodes dial, and defaults to Listen.
	Listen, Advertise string
	// Peers lists more addresses to try. They are needed if so many nodes have changed their addresses that
	// no majority can form to record the new ones.
	Peers []string
	// Plain disables encryption and authentication between nodes. It is safe only on a private network.
	Plain bool
	// CertificateLife is the lifetime of the certificates that this node signs. 0 means one year.
	CertificateLife time.Duration
	// ResyncRate limits the copying of missed blocks, in bytes per second. 0 means 1 GiB; a negative value
	// means no limit.
	ResyncRate int64
	// ColdAfter is the interval at which data written to parity disks is sealed. 0 means DefaultColdAfter.
	ColdAfter time.Duration
	// InitialTrash, if not nil, becomes the time of a trash that has never been set. The time 0 turns it off for good.
	InitialTrash *time.Duration
	// Loops runs the bricks and the connections to other nodes. If it is nil, they use goroutines.
	Loops *loop.Group
	// Listener replaces Listen, and Dial replaces net.Dial, so that a demonstration can partition the
	// network.
	Listener net.Listener
	Dial     func(ctx context.Context, network, address string) (net.Conn, error)

	// Times holds the intervals for a cluster that this node creates. In an existing cluster, the node
	// multiplies all of them by the same factor to match the cluster's time scale. The zero value selects the
	// defaults.
	Times times.Times
	Log   *slog.Logger

	brick func(*brick.Options) // for tests
}

func (o *Options) networked() bool { return o.Listen != "" || o.Listener != nil }

// addresses returns the addresses that other nodes dial.
func (o *Options) addresses() []string {
	switch {
	case o.Advertise != "":
		return []string{o.Advertise}
	case o.Listen != "":
		return []string{o.Listen}
	case o.Listener != nil:
		return []string{o.Listener.Addr().String()}
	}
	return nil
}

// BrickOptions configures the brick on one drive.
type BrickOptions struct {
	Path     string // directory on the drive's file system
	Journal  int64  // size of the journal in bytes; 0 selects the default
	Segment  int64  // size of a journal segment in bytes; 0 selects the default
	Capacity int64  // maximum bytes of data; 0 means as much as the file system holds

	// AcceptLoss is like Options.AcceptLoss, for this brick only. It also gives up a journal on another device that is
	// missing. Options.AcceptLoss does not, because that device may only be unmounted.
	AcceptLoss bool

	// JournalPath is an existing directory on another device, to which the journal moves when the brick is opened. If it
	// is empty, the journal is in the brick's directory.
	JournalPath string

	// CheckJournalPath, if not nil, is called whenever the brick is opened. An error keeps the journal where it is,
	// and keeps AcceptLoss from giving up a missing journal.
	CheckJournalPath func() error

	// Class is the name of the brick's class. It is applied once, and again whenever it changes. If it is empty, the
	// brick keeps the class that the cluster state records.
	Class string
}

// mapTablesBytes is roughly the memory in which a map buffers changes, in addition to its cache.
const mapTablesBytes = 32 << 20

// mapBytes returns the part of CacheBytes that is for the maps of the bricks.
func (o *Options) mapBytes() int64 { return min(o.CacheBytes/4, o.CacheBytes/8+mapTablesBytes) }

// mapCacheBytes returns the cache size of each brick's map. It allows for the Go heap to grow by 25% between
// collections.
func (o *Options) mapCacheBytes(bricks int) int64 {
	return max(8<<20, (o.mapBytes()-mapTablesBytes)*4/5/int64(bricks))
}

const defaultMemoryBytes = 256 << 20

func (o *Options) check() error {
	if len(o.Bricks) == 0 && !o.Witness {
		return &change.Error{Kind: change.ErrInvalid, Thing: "a node without bricks", Advice: "configure a brick, or make the node a witness"}
	}
	if o.Witness && len(o.Bricks) > 0 {
		return &change.Error{Kind: change.ErrInvalid, Thing: "a witness with bricks", Why: "a witness holds no data",
			Advice: "remove either the bricks or the witness setting from the configuration"}
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	o.MemoryBytes = cmp.Or(o.MemoryBytes, defaultMemoryBytes)
	o.Times = cmp.Or(o.Times, times.Default())
	return o.Times.Check()
}

// timesPermille returns the configured time scale in thousandths, which is the unit that commands use.
func (o *Options) timesPermille() uint32 { return uint32(o.Times.Permille()) }
