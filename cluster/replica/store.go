package replica

import (
	"slices"
	"sync/atomic"

	"petal/cluster/blocklock"
	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/placement"
)

// store is one of the node's bricks, with the Server's state for it. While a link moves from one brick to
// another, it has a member on each, and one lags behind the other. All state about buckets and blocks is
// therefore kept per brick, and the two members treat each other as if they were on different nodes.
type store struct {
	Store
	s              *Server
	number         uint32 // the brick's number in the cluster state
	lostRecords    bool   // records were lost from its journal
	leftoversFound bool   // leftBehind has run; guarded by Server.mu

	drive atomic.Uint32 // a DriveState

	locks      blocklock.Table
	history    history
	arrivals   arrivals
	copyIn     copyQueue  // limits the chunks that are copied to this brick
	copyWindow copyWindow // the limit of copyIn

	leaving map[placement.LinkID]bool // links whose data is being discarded; guarded by Server.mu
	kept    map[placement.LinkID]bool // links without a member whose data stays (see layout.KeptCopy); guarded by Server.mu
	empty   map[placement.LinkID]bool // links that were discarded and not written since; guarded by Server.mu

	inDoubt map[placement.LinkID][]*brick.Record // records found by recovery, until the link's member takes them; guarded by Server.mu

	superWrites superWrites

	withheld atomic.Bool // see Withhold

	avail       atomic.Uint64 // free space in bytes
	mergeRoom   atomic.Uint64 // bytes available to merges when space was last low
	lowSpaceAt  atomic.Int64  // time at which space was last low
	spaceSentAt atomic.Int64  // time at which the free space was last reported
}

func (s *Server) addStore(number uint32, b Store, rec *brick.Recovery) {
	st := &store{Store: b, s: s, number: number, lostRecords: rec != nil && len(rec.Lost) > 0,
		leaving: map[placement.LinkID]bool{}, kept: map[placement.LinkID]bool{}, empty: map[placement.LinkID]bool{}}
	st.history.init(s.c.Times)
	s.takeRecovery(st, rec)
	s.mu.Lock()
	s.stores = append(slices.Clone(s.stores), st)
	s.mu.Unlock()
	st.meterSpace(s.now())
}

// Add starts serving the links of a brick. The argument "number" identifies the brick in the cluster state,
// and rec is the result of its recovery. Call Add after, and not concurrently with, the Apply of a state that
// confirms the brick.
func (s *Server) Add(number uint32, b Store, rec *brick.Recovery) {
	s.notifyMu.Lock()
	defer s.notifyMu.Unlock()
	s.addStore(number, b, rec)
	s.updateMembers(s.view.Load())
}

// Remove forgets a brick, which must have no links and no discard in progress. The caller closes
// the brick.
func (s *Server) Remove(number uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stores = slices.DeleteFunc(slices.Clone(s.stores), func(st *store) bool { return st.number == number })
}

// configure adapts the copying to the kind of the drive, and to the number of bricks that share the node's memory. s may be nil.
func (st *store) configure(s *meta.State, bricks int) {
	st.copyWindow.setMax(min(max(copiesOfNode/bricks, copiesMax/4), copiesMax))
	if s != nil && s.Node(st.s.c.Self) != nil {
		st.Share().SetHardDisk(s.HardDisks(s.Node(st.s.c.Self).Brick(st.number).Class))
	}
}

// bricks returns all stores.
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
