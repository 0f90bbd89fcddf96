package target

import (
	"context"
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"petal/target/login"
)

// redirection records that a session of this node was redirected to another node and may still be there.
//
// If the stored list of redirections is unreadable, any session may be on any node. The server then creates a
// wildcard record with the zero nexus, which stands for every nexus that has no separate record. The wildcard
// and the records derived from it have Node 0 and Ticket 0, which match any node and any move.
type redirection struct {
	Nexus  login.Nexus
	TPGT   uint16
	Source netip.Addr // the host's address; invalid if an older version stored the record
	Node   uint32
	Ticket uint64
	Sent   time.Time

	back     time.Time // when the host first logged in here again; zero if it has not
	orphaned time.Time // when Node was first found to have left the cluster; zero if it is a member

	// The next two fields concern logins of the same host with another ISID (see awaitGuests). During such a login,
	// this server asks Node about the redirected session. The field "unanswered" is the time of the first question
	// that Node has not answered, and is reset to zero when Node answers. The field "missed" is set once the server
	// has kept such a login here because the redirected session never arrived at Node.
	unanswered time.Time
	missed     bool
}

func (n *redirection) nexus() nexus { return nexus{Nexus: n.Nexus, TPGT: n.TPGT} }

// redirections holds the sessions that a server has redirected. The list survives restarts. A dropped record
// stays in the stored list until the next add or reconcile; after a restart, it causes at worst an
// unnecessary recall. The methods are safe for concurrent use.
type redirections struct {
	store   func([]byte) error
	storing sync.Mutex // serializes calls of store; acquired before mu
	stored  uint64     // the last version stored; guarded by storing

	mu      sync.Mutex // guards the fields below
	all     map[nexus]*redirection
	version uint64        // incremented by each change that must be stored
	added   chan struct{} // closed and replaced after each successful store
}

// open loads the stored list. After an error it assumes that any session may be on any node.
func (rs *redirections) open(m Moving) error {
	rs.store, rs.all, rs.added = m.Store, map[nexus]*redirection{}, make(chan struct{})
	var list []redirection
	err := m.Unreadable
	if err == nil && m.Stored != nil {
		err = json.Unmarshal(m.Stored, &list)
	}
	if err != nil {
		list = []redirection{{Sent: time.Now()}}
	}
	for _, n := range list {
		rs.all[n.nexus()] = &n
	}
	return err
}

// add records a redirection, which is durable if add returns nil. Concurrent calls share a write.
func (rs *redirections) add(n redirection) error {
	rs.mu.Lock()
	rs.put(&n)
	rs.version++
	rs.mu.Unlock()
	err := rs.flush()
	if err != nil {
		rs.drop(n.nexus(), n.Ticket)
	}
	return err
}

// put inserts a redirection. If there are already MaxSessions of them, it drops the oldest, whose session is
// the least likely to still exist. The caller holds mu.
func (rs *redirections) put(n *redirection) {
	if len(rs.all) >= MaxSessions {
		oldest := slices.MinFunc(slices.Collect(maps.Values(rs.all)), func(x, y *redirection) int { return x.Sent.Compare(y.Sent) })
		delete(rs.all, oldest.nexus())
	}
	n.Sent = time.Now()
	rs.all[n.nexus()] = n
}

// flush makes all earlier changes durable.
func (rs *redirections) flush() error {
	rs.mu.Lock()
	version := rs.version
	rs.mu.Unlock()
	rs.storing.Lock()
	defer rs.storing.Unlock()
	if rs.stored >= version {
		return nil
	}
	rs.mu.Lock()
	version = rs.version
	text, err := json.Marshal(slices.Collect(maps.Values(rs.all)))
	rs.mu.Unlock()
	if err == nil {
		err = rs.store(text)
	}
	if err != nil {
		return err
	}
	rs.stored = version
	rs.mu.Lock()
	defer rs.mu.Unlock()
	close(rs.added)
	rs.added = make(chan struct{})
	return nil
}

// comeBack notes that the host of a nexus is logging in here again, and returns its redirection, if any.
func (rs *redirections) comeBack(id nexus) (redirection, bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	n := rs.all[id]
	if n == nil && rs.all[nexus{}] == nil {
		return redirection{}, false
	}
	if n == nil {
		n = &redirection{Nexus: id.Nexus, TPGT: id.TPGT}
		rs.put(n)
	}
	if n.back.IsZero() {
		n.back = time.Now()
	}
	return *n, true
}

// mayHave reports whether a nexus may have a session on another node.
func (rs *redirections) mayHave(id nexus) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.all[id] != nil || rs.all[nexus{}] != nil
}

// drop deletes the redirection of a nexus if the ticket matches.
func (rs *redirections) drop(id nexus, ticket uint64) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if n := rs.all[id]; n != nil && n.Ticket == ticket {
		delete(rs.all, id)
		rs.version++
	}
}

// orphan records that the node to which a session was redirected has left the cluster, so the guest there has
// ended. orphan is called repeatedly, and drops the redirection once timeout has passed since the first call.
func (rs *redirections) orphan(of redirection, now time.Time, timeout time.Duration) {
	if !of.orphaned.IsZero() && now.Sub(of.orphaned) > timeout {
		rs.drop(of.nexus(), of.Ticket)
		return
	}
	rs.update(of, func(n *redirection) {
		if n.orphaned.IsZero() {
			n.orphaned = now
		}
	})
}

// update calls f to change those fields of a redirection that are not stored. It does nothing if the
// redirection has been dropped or replaced.
func (rs *redirections) update(of redirection, f func(*redirection)) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if n := rs.all[of.nexus()]; n != nil && n.Ticket == of.Ticket {
		f(n)
	}
}

// list returns copies of all redirections.
func (rs *redirections) list() (out []redirection) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for _, n := range rs.all {
		out = append(out, *n)
	}
	return out
}

// await waits until the nexus has a current redirection, which is one whose host has not logged in here
// again. It returns false if ctx is done first.
func (rs *redirections) await(ctx context.Context, id nexus) bool {
	for {
		rs.mu.Lock()
		n := rs.all[id]
		there, added := n != nil && n.back.IsZero(), rs.added
		rs.mu.Unlock()
		if there {
			return true
		}
		select {
		case <-added:
		case <-ctx.Done():
			return false
		}
	}
}
