package replica

import (
	"slices"
	"sync/atomic"

	"petal/cluster/blocklock"
	"petal/cluster/brick"
	"petal/placement"
)

// store is one of the node's bricks, with what the node knows about it. Each member has the
// store that its link is stored on. While a link moves from one brick to another, it has a member on
// each, and one of them is behind the other. So all knowledge of buckets and blocks belongs to the
// brick, and the two members treat each other as if they were on two nodes.
type store struct {
	Store
	s              *Server
	number         uint32 // as the cluster state has it; 0: the first
	lostRecords    bool   // records were lost from its journal
	leftoversFound bool   // what has been left behind on it is being discarded; under Server.mu

	silent atomic.Bool // the drive does not answer

	locks   blocklock.Table
	history history

	leaving map[placement.LinkID]bool // links whose data is being discarded; under Server.mu
	empty   map[placement.LinkID]bool // links that were discarded and not written since; under Server.mu

	inDoubt map[placement.LinkID][]*brick.Record // found when the brick was opened; a new member takes those of its link. Under Server.mu

	superWrites superWrites

	avail       atomic.Uint64 // bytes
	mergeRoom   atomic.Uint64 // bytes for merges, when it was last short of space
	lowSpaceAt  atomic.Int64  // when it was last short of space
	spaceSentAt atomic.Int64  // time at which the free space was last reported
}

// addStore adds a brick to the node's, with what opening it has found.
func (s *Server) addStore(number uint32, b Store, rec *brick.Recovery) {
	st := &store{Store: b, s: s, number: number, lostRecords: rec != nil && len(rec.Lost) > 0,
		leaving: map[placement.LinkID]bool{}, empty: map[placement.LinkID]bool{}}
	st.history.init(s.c.Times)
	s.takeRecovery(st, rec)
	s.mu.Lock()
	s.stores = append(slices.Clone(s.stores), st)
	s.mu.Unlock()
	st.meterSpace(s.now())
}

// Add starts serving the links of an additional brick. number identifies the brick in the cluster state, and
// rec is the result of its recovery. Call Add after, and not concurrently with, the Apply of a state that
// confirms the brick.
func (s *Server) Add(number uint32, b Store, rec *brick.Recovery) {
	s.notifyMu.Lock()
	defer s.notifyMu.Unlock()
	s.addStore(number, b, rec)
	s.updateMembers(s.view.Load())
}

// Silent reports that a brick's drive has stopped or resumed responding. Meanwhile its links are left to
// their other copies, if any.
func (s *Server) Silent(number uint32, silent bool) {
	for _, st := range s.bricks() {
		if st.number == number {
			st.silent.Store(silent)
		}
	}
}

// Remove forgets an additional brick, which must have no links and no discard in progress. The caller closes
// the brick.
func (s *Server) Remove(number uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stores = slices.DeleteFunc(slices.Clone(s.stores), func(st *store) bool { return st.number == number })
}

// bricks returns all stores, the first brick's first.
func (s *Server) bricks() []*store {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stores
}

// storeOf returns the brick that a link is stored on, or nil if it is not open. s.mu is held.
func (s *Server) storeOf(v *linkView) *store {
	for _, st := range s.stores {
		if st.number == v.brick {
			return st
		}
	}
	return nil
}
