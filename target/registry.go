package target

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/target/login"
	"petal/target/lun"
	"petal/target/session"
)

// nexus identifies a session by its initiator port and its target port. The target port consists of the
// target's name and the portal group (RFC 7143, section 4.4.3.1). Discovery sessions have no target port and
// are distinguished by their portal address (section 7.4.2.1). A new login with the same nexus reinstates the
// session.
type nexus struct {
	login.Nexus
	TPGT      uint16
	discovery netip.AddrPort
}

// pair is an initiator and a target, by name.
type pair struct{ initiator, target string }

func (e *entry) pair() pair { return pair{e.initiator, e.target} }

// entry is a session in the registry.
type entry struct {
	nexus     nexus
	tsih, cid uint16
	initiator string
	target    string // empty for a discovery session
	account   string // login.Result.Account
	source    netip.Addr
	portal    *portal
	auth      *authority
	guest     *guest // nil if the session is at its origin
	device    *lun.Device
	session   *session.Session
	info      SessionInfo
	begun     atomic.Bool   // set when this node starts to serve the session; before that, the login may still be redirected
	drained   atomic.Bool   // the server has asked the host to log out
	gone      chan struct{} // closed when the entry has left the registry
	vouched   int           // see moves.vouchFor; guarded by moves.mu

	// The context "replaced" is cancelled when a login of the same host with another ISID has replaced this
	// session.
	replaced     context.Context
	markReplaced func()
}

// registry holds the sessions of a server. It is safe for concurrent use.
type registry struct {
	mu      sync.Mutex
	byTSIH  map[uint16]*entry // a nil entry is reserved for a login in progress
	byNexus map[nexus]*entry
	byPair  map[pair][]*entry // lets a login find the host's other sessions, however many the server has
	last    uint16
	// discovery holds the discovery sessions, oldest first.
	discovery []*entry
}

func (r *registry) init() {
	r.byTSIH, r.byNexus, r.byPair = map[uint16]*entry{}, map[nexus]*entry{}, map[pair][]*entry{}
}

// connection returns the CID of the session with nexus n. A nonzero tsih must match too.
func (r *registry) connection(n nexus, tsih uint16) (cid uint16, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.byNexus[n]
	if e == nil || tsih != 0 && e.tsih != tsih {
		return 0, false
	}
	return e.cid, true
}

// newTSIH reserves a TSIH until add or freeTSIH is called with it.
func (r *registry) newTSIH() (uint16, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.byTSIH) >= MaxSessions {
		return 0, false
	}
	for {
		r.last++
		if _, taken := r.byTSIH[r.last]; !taken && r.last != 0 {
			r.byTSIH[r.last] = nil
			return r.last, true
		}
	}
}

func (r *registry) freeTSIH(tsih uint16) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byTSIH, tsih)
}

// add registers e. If the nexus already has a session, add first closes that session and waits for it to end
// (section 6.3.5). If that takes too long, add returns false without registering e.
func (r *registry) add(e *entry) bool {
	limit := time.NewTimer(reinstateTimeout)
	defer limit.Stop()
	for {
		r.mu.Lock()
		old := r.byNexus[e.nexus]
		if old == nil {
			r.byTSIH[e.tsih], r.byNexus[e.nexus] = e, e
			r.byPair[e.pair()] = append(r.byPair[e.pair()], e)
			crowding := r.addDiscovery(e)
			r.mu.Unlock()
			if crowding != nil {
				crowding.session.Close(errCrowded)
			}
			return true
		}
		r.mu.Unlock()
		old.session.Close(errReinstated)
		select {
		case <-old.gone:
		case <-limit.C:
			return false
		}
	}
}

// addDiscovery tracks e if it is a discovery session. If that exceeds maxDiscovery, it returns the session
// that the caller must end.
func (r *registry) addDiscovery(e *entry) *entry {
	if e.target != "" {
		return nil
	}
	r.discovery = append(r.discovery, e)
	if len(r.discovery) <= maxDiscovery {
		return nil
	}
	count := map[netip.Addr]int{}
	for _, o := range r.discovery {
		count[o.source]++
	}
	most := slices.Max(slices.Collect(maps.Values(count)))
	i := slices.IndexFunc(r.discovery, func(o *entry) bool { return count[o.source] == most })
	out := r.discovery[i]
	r.discovery = slices.Delete(r.discovery, i, i+1)
	return out
}

// remove unregisters e after its session has ended.
func (r *registry) remove(e *entry) {
	r.mu.Lock()
	delete(r.byTSIH, e.tsih)
	delete(r.byNexus, e.nexus)
	is := func(o *entry) bool { return o == e }
	if r.byPair[e.pair()] = slices.DeleteFunc(r.byPair[e.pair()], is); len(r.byPair[e.pair()]) == 0 {
		delete(r.byPair, e.pair())
	}
	r.discovery = slices.DeleteFunc(r.discovery, is)
	r.mu.Unlock()
	close(e.gone)
}

// all returns the sessions that match.
func (r *registry) all(match func(*entry) bool) []*entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	var es []*entry
	for _, e := range r.byTSIH {
		if e != nil && match(e) {
			es = append(es, e)
		}
	}
	return es
}

// of returns the sessions of an initiator with a target that match.
func (r *registry) of(p pair, match func(*entry) bool) []*entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.byPair[p]), func(e *entry) bool { return !match(e) })
}

// count returns the number of sessions and logins that have a TSIH.
func (r *registry) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.byTSIH)
}
