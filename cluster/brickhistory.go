package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"petal/cluster/atomicfile"
	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// The configuration may list a brick long after its removal: it was removed from another machine, or an old file was put back.
// Its directory then holds the removed brick, or is a bare mount point. So a listing adds a brick only at a path that the node
// has never used. Anywhere else the directory needs the marker of brick.Request, which `petal drive add` creates.
//
// The cluster state keeps only the numbers of removed bricks, and historyFile adds their paths and IDs. If the file lacks one
// of these numbers, that brick may have been anywhere, and every new brick needs the marker. That is the case after a removal under
// petal 0.4, on a machine that has replaced the node, and if the file is lost.

const (
	historyFile = "bricks.json" // in the node's directory
	maxHistory  = 64 << 20      // bytes
)

var errRemoved = errors.New("it may be a drive that was removed")

// pastBrick is a brick that the cluster state has listed for this node. A brick that has moved has an entry for each path.
type pastBrick struct {
	Cluster hexID            `json:"cluster"`
	Node    placement.NodeID `json:"node"`
	Number  uint32           `json:"number"`
	ID      hexID            `json:"id"`
	Path    string           `json:"path"`
	Served  bool             `json:"served"` // false if the node has removed it by itself, because it never opened
}

// brickHistory is the content of historyFile. Its methods are safe for concurrent use.
type brickHistory struct {
	base *base

	mu     sync.Mutex
	bricks []pastBrick // only appended to

	file   sync.Mutex // held while the file is read or written
	loaded bool
	saved  int // number of bricks in the file
}

// load reads the file at the first call. The cluster state must be current.
func (h *brickHistory) load() {
	h.file.Lock()
	defer h.file.Unlock()
	if h.loaded {
		return
	}
	h.loaded = true
	var all []pastBrick
	text, err := readFile(h.base.env.FS, historyFile, maxHistory)
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			h.base.opt.Log.Warn("the list of the node's former drives is unreadable", "file", historyFile, "error", err)
		}
		return
	}
	all = slices.DeleteFunc(all, func(b pastBrick) bool { return b.Cluster != hexID(h.base.State().ClusterID()) || b.Node != h.base.self })
	h.mu.Lock()
	defer h.mu.Unlock()
	h.bricks, h.saved = all, len(all)
}

// add records a brick in memory.
func (h *brickHistory) add(b layout.Brick) {
	past := pastBrick{hexID(h.base.State().ClusterID()), h.base.self, b.Number, hexID(b.ID), b.Path, b.Confirmed != 0}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !slices.Contains(h.bricks, past) {
		h.bricks = append(h.bricks, past)
	}
}

// note records the node's bricks that have served, and saves the file.
func (h *brickHistory) note(s *meta.State) {
	if node := s.Node(h.base.self); node != nil {
		for _, b := range node.AllBricks() {
			if b.Confirmed != 0 && b.Path != "" {
				h.add(b)
			}
		}
	}
	h.save()
}

// save writes the file if it lacks a brick. After a failure, the next call tries again.
func (h *brickHistory) save() {
	h.file.Lock()
	defer h.file.Unlock()
	all := h.all()
	if len(all) == h.saved {
		return
	}
	text, _ := json.MarshalIndent(all, "", "  ") // it cannot fail
	if err := atomicfile.WriteFS(h.base.env.FS, historyFile, append(text, '\n')); err != nil {
		h.base.opt.Log.Warn("the list of the node's drives could not be saved", "file", historyFile, "error", err)
		return
	}
	h.saved = len(all)
}

func (h *brickHistory) all() []pastBrick {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.bricks
}

// servedAt reports whether a brick is known to have served at a path.
func (h *brickHistory) servedAt(path string) bool {
	return slices.ContainsFunc(h.all(), func(b pastBrick) bool { return b.Served && b.Path == path })
}

// mayBeRemoved reports whether a directory may belong to a removed brick. super is nil if it holds no brick.
func (h *brickHistory) mayBeRemoved(node *layout.Node, path string, super *brick.Super) bool {
	all, removed := h.all(), node.RemovedBricks()
	incomplete := slices.ContainsFunc(removed, func(number uint32) bool {
		return !slices.ContainsFunc(all, func(b pastBrick) bool { return b.Number == number })
	})
	if super == nil {
		return incomplete || h.servedAt(path)
	}
	served := slices.ContainsFunc(all, func(b pastBrick) bool { return b.Served && b.ID == super.Brick })
	return len(removed) > 0 && served || incomplete && super.Incarnation != 0
}

// isRequested reports whether the directory has the marker of brick.Request. It may wait for the drive.
// The marker means nothing beside the superblock of a brick that the node has.
func (x *openingBrick) isRequested(super *brick.Super) bool {
	if node := x.n.State().Node(x.n.self); node != nil && super != nil {
		if _, known := node.BrickWithID(super.Brick); known {
			return false
		}
	}
	_, err := x.env.FS.Stat(brick.CreateMarker)
	return err == nil
}

// checkWanted refuses a brick that the cluster state does not know, if it may be one that nobody wants to add.
func (x *openingBrick) checkWanted(node *layout.Node) error {
	if node == nil || x.requested {
		return nil
	}
	if _, known := node.BrickWithID(x.id.Brick); known {
		return nil
	}
	former, listed := node.BrickAt(x.Path)
	switch {
	case listed && (former.Confirmed == 0 || x.AcceptLoss): // a replacement was asked for, or a creation was interrupted
	case listed && node.Absent(former.Number):
		return &change.Error{Kind: change.ErrNotFound, Thing: fmt.Sprintf("brick %s of node %s", x.Path, node.Name),
			Why: "the directory no longer contains the brick that held the node's data",
			Advice: "mount the drive that holds the data, or correct the path in the configuration; if the drive is permanently lost, " +
				"run `petal drive replace " + x.Path + " --drive DRIVE`"}
	case x.n.bricks.history.mayBeRemoved(node, x.Path, x.super):
		return errRemoved
	}
	return nil
}

// isUnused reports whether a configured brick is out of use only because of a removal. That is no fault, whatever has become of
// its drive. The caller holds l.mu.
func (l *brickList) isUnused(c *configuredBrick) bool {
	node := l.State().Node(l.self)
	if node == nil || l.isUsed(c) || c.requested {
		return false
	}
	_, listed := node.BrickAt(c.Path)
	_, known := node.BrickWithID(c.id)
	return !listed && !known && (c.failed == errRemoved || len(node.RemovedBricks()) > 0 && l.history.servedAt(c.Path))
}

// unused returns the paths of the configured bricks for which isUnused is true.
func (l *brickList) unused() (paths []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.list {
		if l.isUnused(c) {
			paths = append(paths, c.Path)
		}
	}
	return paths
}
