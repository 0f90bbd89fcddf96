package cluster

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"petal/cluster/atomicfile"
	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/journal/vfs"
	"petal/placement"
)

// Files in a node's directory. It also has the subdirectories meta (the cluster state) and tls (the
// certificate).
const (
	identityName = "server.json" // see identity; a node without this file is alone and has the number 1
	keyFile      = "seal.key"    // 32 bytes that decrypt the secrets in the cluster state; see also keyFiles
)

// identity is the information that a node needs before it can contact other nodes. It is written by Init and
// Join, and when the node learns that it was removed.
type identity struct {
	Cluster hexID            `json:"cluster"`
	Node    placement.NodeID `json:"server"`
	Peers   []Peer           `json:"peers,omitempty"` // the members when the node joined
	// Expelled is empty unless another node has reported that this one was removed. After such a report, Expelled holds
	// the end of an error message: the text ", says " followed by the name of the reporting node.
	Expelled string `json:"expelled,omitempty"`
}

// hexID is an ID that is marshalled as hexadecimal text.
type hexID meta.ID

func (id hexID) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, id[:]), nil }

func (id *hexID) UnmarshalText(b []byte) error {
	if len(b) != 2*len(id) {
		return fmt.Errorf("the ID has %d characters instead of 32", len(b))
	}
	_, err := hex.Decode(id[:], b)
	return err
}

// Member reports whether Init or Join has completed for the node with that directory.
func Member(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, identityName))
	return err == nil
}

// readIdentity returns nil if the file does not exist.
func readIdentity(fsys vfs.FS) (*identity, error) {
	b, err := readFile(fsys, identityName, 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	id := new(identity)
	if err := json.Unmarshal(b, id); err != nil || id.Node == 0 || id.Cluster == (hexID{}) {
		return nil, &change.Error{Kind: change.ErrInvalid, Thing: identityName, Why: fmt.Sprintf("the file is not readable (%v)", err),
			Advice: "remove the file, so that petal recreates it from the node's certificate; if the certificate is lost too, " +
				layout.AdviceRetake}
	}
	return id, nil
}

func (id *identity) write(fsys vfs.FS) error {
	b, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.WriteFS(fsys, identityName, append(b, '\n'))
}

// refuseWithoutState decides whether a member that has no cluster state may start. A member that has never served is
// allowed to start, because it can get the state from another node. A member that has served is refused: it has lost
// its raft votes and log entries, on which the other nodes rely.
func (n *Node) refuseWithoutState(id *identity) error {
	served := len(id.Peers) == 0
	for _, b := range n.env.Bricks {
		super, err := brick.Peek(b.FS)
		served = served || err == nil && uint64(super.Incarnation) > n.generation
	}
	if !served {
		return nil
	}
	return &change.Error{Kind: change.ErrNotFound, Thing: "the cluster state in the directory meta",
		Why:    fmt.Sprintf("it is missing, although the file %s shows that this is node %d of cluster %x", identityName, id.Node, id.Cluster),
		Advice: layout.AdviceRetake}
}

// lostState reports whether the directory has no cluster state although the first brick has been used.
func lostState(env Env) bool {
	if _, err := env.FS.Stat("meta/snapshot"); !errors.Is(err, fs.ErrNotExist) || len(env.Bricks) == 0 {
		return false
	}
	_, err := brick.Peek(env.Bricks[0].FS)
	return err == nil
}

// readFile returns the content of a file. It fails if the file has more than most bytes.
func readFile(fsys vfs.FS, name string, most int64) ([]byte, error) {
	f, err := fsys.Open(name, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	n, err := f.Size()
	if err != nil {
		return nil, err
	}
	if n > most {
		return nil, fmt.Errorf("%s is too large (%d bytes)", name, n)
	}
	b := make([]byte, n)
	if _, err := f.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return b, nil
}

// A node that was removed while it was down is still a member according to its own state, and several such
// nodes may even form a majority. Before it serves, a node therefore sends a Hello to all others. If one of
// them answers that the node was removed, the node records that in its identity file. Asking again at the next start
// would not be enough, because the node that answered may be down by then.

// greetPeers sends a Hello to the nodes that can be reached within Times.Lease.
func (n *Node) greetPeers() {
	t, ok := n.net.(*tcp)
	if !ok || len(n.State().Nodes()) < 2 {
		return
	}
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	defer n.env.Clock.AfterFunc(n.times.Current().Lease, cancel).Stop()
	t.Introduce(ctx)
}

// handleExpelled stops this node because another node reports that it was removed.
func (n *Node) handleExpelled(by placement.NodeID) {
	n.mu.Lock()
	again := n.expelled
	n.expelled = true
	n.mu.Unlock()
	if again {
		return
	}
	who := ", says " + n.State().NameOf(by)
	n.later(func() {
		err := n.notMemberError(who)
		id, failed := readIdentity(n.env.FS)
		if id != nil {
			id.Expelled = who
			failed = id.write(n.env.FS)
		}
		if id == nil || failed != nil {
			n.opt.Log.Error("could not record that this node is no longer a member", "error", failed)
		}
		n.group.Fail(err)
		n.fail(err)
	})
}

func (n *Node) notMemberError(by string) error {
	return &change.Error{Kind: change.ErrNotFound, Thing: fmt.Sprintf("node %d", n.self), Why: "it is no longer a member of the cluster" + by,
		Advice: "empty the node's directory and bricks, and let it join again; if another machine has taken its place, give this machine a new name"}
}
