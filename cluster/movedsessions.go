package cluster

import (
	"errors"
	"io/fs"
)

// A node that stops sends initiators to other nodes. The iSCSI targets of the nodes arrange that
// among themselves. This package carries their questions and keeps their notes, and reads neither.

// RestsSoon reports whether this node is so slow that it will lose its lease in a few seconds.
func (n *Node) RestsSoon() bool { return n.group.RestsSoon() }

// movedName is the file in the node's directory that says where sessions were sent.
const movedName = "moved-sessions.json"

// maxMoved limits its bytes.
const maxMoved = 16 << 20

// StoreMovedSessions replaces the target's notes. They are durable when it returns nil. One call
// may run at a time.
func (n *Node) StoreMovedSessions(notes []byte) error { return writeFile(n.env.FS, movedName, notes) }

// MovedSessions returns what StoreMovedSessions has stored last, or nil if it never has.
func (n *Node) MovedSessions() ([]byte, error) {
	notes, err := readFile(n.env.FS, movedName, maxMoved)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return notes, err
}
