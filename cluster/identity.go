package cluster

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/journal/vfs"
	"petal/placement"
)

// Files in a node's directory. Beside them are meta (the agreed state) and tls
// (the server's certificate).
const (
	identityName = "server.json" // who this server is in its cluster; none: it is alone, number 1
	keyFile      = "seal.key"    // 32 bytes that open the secrets in the agreed state
)

// identity is what a server has to know of itself before it can ask anybody.
// It is written when the server begins a cluster with others, or joins one, and when it
// hears that it is no member any more.
type identity struct {
	Cluster hexID            `json:"cluster"`
	Node    placement.NodeID `json:"server"`
	Peers   []Peer           `json:"peers,omitempty"` // members at that time
	// Expelled, if not empty, is who said that this server is no member any more.
	Expelled string `json:"expelled,omitempty"`
}

// hexID is an id that people can read.
type hexID meta.ID

// MarshalText and UnmarshalText are encoding's.
func (id hexID) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, id[:]), nil }

func (id *hexID) UnmarshalText(b []byte) error {
	if len(b) != 2*len(id) {
		return fmt.Errorf("an id of %d characters", len(b))
	}
	_, err := hex.Decode(id[:], b)
	return err
}

// Member reports whether the server with that directory has begun a cluster with others, or
// joined one.
func Member(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, identityName))
	return err == nil
}

// readIdentity returns nil if there is none.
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
		return nil, &meta.Error{Kind: meta.ErrInvalid, Thing: identityName, Why: fmt.Sprintf("not readable (%v)", err),
			Advice: "remove it: it is made anew from the node's certificate; without one, restore it from a backup, or let the node join anew with an empty directory"}
	}
	return id, nil
}

func (id *identity) write(fsys vfs.FS) error {
	b, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return err
	}
	return writeFile(fsys, identityName, append(b, '\n'))
}

// refuseWithoutState refuses the start of a member that has lost its agreed state, if it has
// served its brick before or there is no other server to get the state from. Raft relies
// on what this member has promised the others.
func (n *Node) refuseWithoutState(id *identity) error {
	served := len(id.Peers) == 0
	for _, b := range n.env.Bricks {
		super, err := brick.Peek(b.FS)
		served = served || err == nil && super.Incarnation != 0
	}
	if !served {
		return nil
	}
	return &meta.Error{Kind: meta.ErrNotFound, Thing: "the agreed state in the directory meta", Why: fmt.Sprintf("%s says that this is node %d of cluster %x", identityName, id.Node, id.Cluster),
		Advice: "if the node is alone, run `petal cluster recover`, which takes the state from the bricks; " +
			"otherwise run `petal node remove` on another node, and let this one join again with an empty directory and brick"}
}

// lostState reports whether the directory has no agreed state although the first brick has been used.
func lostState(env Env) bool {
	if _, err := env.FS.Stat("meta/snapshot"); !errors.Is(err, fs.ErrNotExist) || len(env.Bricks) == 0 {
		return false
	}
	_, err := brick.Peek(env.Bricks[0].FS)
	return err == nil
}

// readFile returns a file's content, which is most bytes at most.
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
		return nil, fmt.Errorf("%s: %d bytes, more than it ever has", name, n)
	}
	b := make([]byte, n)
	if _, err := f.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return b, nil
}

// writeFile puts a file in place, as a whole or not at all; durable on return.
func writeFile(fsys vfs.FS, name string, b []byte) error {
	temp := name + ".new"
	if err := fsys.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(temp, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil {
		err = fsys.Rename(temp, name)
	}
	if err != nil {
		return err
	}
	return fsys.SyncDir(".")
}
