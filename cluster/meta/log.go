package meta

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// This file presents the state machine to package consensus. It provides the first state, the state after
// each entry of the log, and the encoding of a state. Beyond this file, consensus uses Controller and
// State.Recover.

var (
	ErrCorrupt   = errors.New("meta: the stored state is damaged")
	ErrNewer     = errors.New("meta: the stored state was written by a newer release")
	ErrDuplicate = errors.New("meta: the proposal has been applied before")
)

// FirstState returns the state after cmd, the Init command of a new cluster. It is entry 1 of term 1, and node 1
// is the only voter.
func FirstState(cmd *metapb.Command) (*State, error) {
	s, err := apply(&State{}, cmd)
	if err != nil {
		return nil, err
	}
	s.term, s.index, s.conf = 1, 1, Conf{Voters: []placement.NodeID{1}}
	return s, nil
}

// CheckRelease refuses a command that some member is too old to apply.
func (s *State) CheckRelease(cmd *metapb.Command) error {
	_, r := unwrap(cmd)
	return s.checkRelease(r.release, cmd.GetReplaceNode().GetName())
}

// ApplyEntry returns the state after an entry of the log. The result depends only on s and the arguments. p
// is nil if the entry holds no proposal. An error is either ErrDuplicate or the reason why the command was
// refused. After an error, the command has had no effect, except that the refusal may be logged as an event.
func (s *State) ApplyEntry(term, index uint64, data []byte) (n *State, p *metapb.Proposal, err error) {
	keep := func(s *State) *State {
		c := *s
		c.term, c.index = term, index
		return &c
	}
	if len(data) == 0 {
		return keep(s), nil, nil
	}
	p = &metapb.Proposal{}
	if proto.Unmarshal(data, p) != nil || p.Command == nil {
		return keep(s), nil, nil
	}
	seen, fresh := s.sessions[placement.NodeID(p.Origin)].take(p)
	if !fresh {
		return keep(s), p, ErrDuplicate
	}
	// Refuse a proposal from a machine that has been replaced. The leader accepted the proposal before it knew of
	// the replacement.
	if v := s.nodes[placement.NodeID(p.Origin)]; v != nil && v.Evicting {
		return keep(s), p, refuse(ErrStale, namedNodeThing(v.Name), "another machine has taken its place", "")
	}
	n, err = apply(s, p.Command)
	if err != nil {
		n = s.clone()
		n.recordRefusal(p.Command, err)
	}
	if n.nodes[placement.NodeID(p.Origin)] != nil { // a removed node needs no session
		n.sessions[placement.NodeID(p.Origin)] = seen
	}
	n.term, n.index = term, index
	return n, p, err
}

// ApplyConf returns the state after an entry of the log that changes raft's members to conf. context is the
// Context field of raft's change. It is empty, or holds the time of the proposal in Unix milliseconds,
// little-endian.
func (s *State) ApplyConf(term, index uint64, conf Conf, context []byte) *State {
	n := s.clone()
	n.now = n.confTime(context)
	n.setConf(conf)
	n.now, n.term, n.index = 0, term, index
	return n
}

// confTime returns the time at which the leader proposed a membership change. A joint change takes two log entries,
// and raft proposes the second one itself, without a context. For the second entry, confTime returns the time of
// the latest event in the state. That time is close enough, because the second entry immediately follows the first.
func (n *State) confTime(context []byte) int64 {
	switch {
	case len(context) == 8:
		return int64(binary.LittleEndian.Uint64(context))
	case len(n.events) > 0:
		return toMs(n.events[len(n.events)-1].Time)
	}
	return 0
}

// setConf stores raft's members, and deletes the leaving nodes that are not among them.
func (n *State) setConf(c Conf) {
	old := n.conf
	n.conf = c
	for _, v := range n.Nodes() {
		switch {
		case c.Voter(v.ID) && !old.Voter(v.ID):
			n.event("voter.added", AboutNode(v.ID), "node %s became a voter", n.NameOf(v.ID))
		case !c.Voter(v.ID) && old.Voter(v.ID):
			n.event("voter.removed", AboutNode(v.ID), "node %s is no longer a voter", n.NameOf(v.ID))
		}
	}
	n.dropRemovedNodes()
	n.endEvictions()
}

// snapshotFormat is the value of Snapshot.format in all released versions.
const snapshotFormat = 2

// Marshal returns the Snapshot message: equal states give equal bytes.
func (s *State) Marshal() ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.Marshal(&metapb.Snapshot{Format: snapshotFormat, Term: s.term, Index: s.index, State: s.encode()})
}

// Unmarshal is the inverse of Marshal.
func Unmarshal(b []byte) (*State, error) {
	var msg metapb.Snapshot
	if err := proto.Unmarshal(b, &msg); err != nil {
		return nil, fmt.Errorf("%w: %v", ErrCorrupt, err)
	}
	if msg.State == nil {
		return nil, fmt.Errorf("%w: snapshot without a state", ErrCorrupt)
	}
	s, err := decode(msg.State)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", ErrCorrupt, err)
	}
	s.term, s.index = msg.Term, msg.Index
	return s, nil
}

// MaxProposals is how many unanswered proposals a node may have.
const MaxProposals = 4096

// Session records which raft proposals of a node were applied, so that a proposal that is sent twice takes
// effect once. It is unrelated to iSCSI sessions.
type Session struct {
	ID      uint64
	floor   uint64   // all proposals with lower numbers are treated as applied
	numbers []uint64 // applied numbers from floor on, ascending; replaced, not modified
}

// Session returns which proposals of a node have been applied.
func (s *State) Session(id placement.NodeID) Session { return s.sessions[id] }

// take returns the session with p recorded in it, and reports whether p is new.
func (s Session) take(p *metapb.Proposal) (Session, bool) {
	if p.Session < s.ID || p.Session == s.ID && s.Has(p.Number) {
		return s, false
	}
	n := Session{ID: p.Session, floor: p.Floor}
	if p.Session == s.ID {
		n.floor = max(s.floor, p.Floor)
		n.numbers = slices.DeleteFunc(slices.Clone(s.numbers), func(x uint64) bool { return x < n.floor })
	}
	if at, had := slices.BinarySearch(n.numbers, p.Number); !had && p.Number >= n.floor {
		n.numbers = slices.Insert(n.numbers, at, p.Number)
	}
	if over := len(n.numbers) - MaxProposals; over > 0 { // a correct node never has this many
		n.numbers = n.numbers[over:]
		n.floor = n.numbers[0]
	}
	return n, true
}

// Highest returns the greatest number that was applied.
func (s Session) Highest() uint64 {
	if n := len(s.numbers); n > 0 {
		return s.numbers[n-1]
	}
	return max(s.floor, 1) - 1
}

func (s Session) Has(number uint64) bool {
	_, in := slices.BinarySearch(s.numbers, number)
	return in || number < s.floor
}
