package meta

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// This file presents the state machine to package consensus. It provides the first state, the state after
// each entry of the log, and the encoding of a state. Beyond this file, consensus uses control.Controller and
// State.Recover.

// The errors of Unmarshal, DecodeCopy and ApplyEntry that are not refusals of a command.
var (
	ErrCorrupt   = errors.New("meta: the stored state is damaged")
	ErrNewer     = errors.New("meta: the stored state was written by a newer release")
	ErrDuplicate = errors.New("meta: the proposal has been applied before")
)

// FirstState returns the state after cmd, the Init command of a new cluster. It is entry 1 of term 1, and node 1
// is the only voter.
func FirstState(cmd *metapb.Command) (*State, error) {
	s, err := new(State).Apply(cmd)
	if err != nil {
		return nil, err
	}
	n := s.edit(cmd)
	n.term, n.index = 1, 1
	n.layout().SoleVoter(1)
	return n.State, nil
}

// CheckRelease refuses a command that some member is too old to apply.
func (s *State) CheckRelease(cmd *metapb.Command) error {
	return s.RequireRelease(ReleaseOf(cmd), cmd.GetReplaceNode().GetName())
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
	if v := s.Node(placement.NodeID(p.Origin)); v != nil && v.Evicting {
		return keep(s), p, change.Refuse(change.ErrStale, layout.NamedNodeThing(v.Name), "another machine has taken its place", "")
	}
	n, err = s.Apply(p.Command)
	if err != nil {
		refused := s.edit(p.Command)
		refused.recordRefusal(p.Command, err)
		n = refused.State
	}
	if n.Node(placement.NodeID(p.Origin)) != nil { // a removed node needs no session
		n.sessions[placement.NodeID(p.Origin)] = seen
	}
	n.term, n.index = term, index
	return n, p, err
}

// ApplyConf returns the state after an entry of the log that changes raft's members to conf. context is the
// Context field of raft's change. It is empty, or holds the time of the proposal in Unix milliseconds,
// little-endian.
func (s *State) ApplyConf(term, index uint64, conf layout.Conf, context []byte) *State {
	n := s.edit(&metapb.Command{UnixMs: s.confTime(context)})
	n.layout().SetConf(conf)
	n.dropRemovedNodes()
	n.term, n.index = term, index
	return n.State
}

// confTime returns the time at which the leader proposed a membership change. A joint change takes two log entries,
// and raft proposes the second one itself, without a context. For the second entry, confTime returns the time of
// the latest event in the state. That time is close enough, because the second entry immediately follows the first.
func (s *State) confTime(context []byte) int64 {
	switch {
	case len(context) == 8:
		return int64(binary.LittleEndian.Uint64(context))
	case len(s.Events()) > 0:
		return conv.Millis(s.Events()[len(s.Events())-1].Time)
	}
	return 0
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

// Has reports whether the proposal with that number has been applied.
func (s Session) Has(number uint64) bool {
	_, in := slices.BinarySearch(s.numbers, number)
	return in || number < s.floor
}
