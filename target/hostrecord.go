package target

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"petal/target/login"
)

// HostRecord keeps the hosts that have not logged out across a restart. The next server counts them among its LostHosts, and for
// ReconnectWithin among its ExpectedHosts. The zero value keeps nothing.
type HostRecord struct {
	// Store durably replaces the record. The server calls it in the background, at most four times a second, and in Close.
	// Calls are never concurrent, and a failed one is repeated. No login waits for it, so a crash can lose the latest changes.
	Store func(record []byte) error
	// Load returns what an earlier server has stored, or nil. New calls it once.
	Load func() ([]byte, error)
}

// recordPause is the time in which changes of the hosts are gathered for one call of HostRecord.Store.
const recordPause = time.Second / 4

// recordedHosts is the format of a HostRecord.
type recordedHosts struct {
	Initiators map[string][]string `json:"initiators_by_target,omitempty"`
}

// hostRecorder keeps a server's HostRecord up to date.
type hostRecorder struct {
	server    *Server
	due       chan struct{}
	inherited absentHosts // the lost hosts that come from the record
	closed    sync.Once   // for the last store, after run has returned
	stored    []byte      // empty if the content is unknown, and nil after a failed store
}

// open reads the record into the server's absent hosts, and maintains it until ctx is done.
func (r *hostRecorder) open(ctx context.Context, s *Server) {
	r.server, r.due = s, make(chan struct{}, 1)
	if err := r.load(); err != nil {
		s.log.Warn("cannot read which hosts had not logged out before this start; check the hosts of a disk before you delete it or roll it back", "err", err)
		r.stored = []byte{}
	} else {
		r.stored = r.encode()
	}
	if s.cfg.Hosts.Store != nil {
		s.busy.Go(func() { r.run(ctx) })
	}
}

func (r *hostRecorder) load() error {
	s := r.server
	if s.cfg.Hosts.Load == nil {
		return nil
	}
	text, err := s.cfg.Hosts.Load()
	if err != nil || text == nil {
		return err
	}
	var record recordedHosts
	err = json.Unmarshal(text, &record)
	for target, initiators := range record.Initiators {
		for _, initiator := range initiators {
			host := login.Nexus{Initiator: initiator, Target: target}
			s.lostHosts.add(host)
			s.expectedHosts.add(host)
			r.inherited.add(host)
		}
	}
	return err
}

// searchBatch limits the hosts that one call of searchPeers asks about. They are an arbitrary choice, so each gets its turn.
const searchBatch = 16

// searchPeers drops the inherited hosts that have a session at another node. That node will see their logout, and this one might not.
func (r *hostRecorder) searchPeers(ctx context.Context) {
	s, hosts := r.server, r.inherited.all()
	peers := peersUp(s)
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Moving.timeout()/asksPerTimeout)
	defer cancel()
	for _, host := range hosts[:min(len(hosts), searchBatch)] {
		q := question{Kind: askWelcome, Nexus: host, Home: true} // with Home, the guests from other nodes count too
		if ctx.Err() == nil && slices.Contains(s.askAll(ctx, peers, q), answerHasPath) && r.inherited.has(host) {
			hostFound(s, host)
		}
	}
}

// changed must follow each change of the sessions or the lost hosts. It does not block.
func (r *hostRecorder) changed() {
	select {
	case r.due <- struct{}{}:
	default:
	}
}

func (r *hostRecorder) run(ctx context.Context) {
	for {
		select {
		case <-r.due:
			r.store()
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(recordPause):
		case <-ctx.Done():
			return
		}
	}
}

// store saves the record if it has changed. It logs the first of a series of failures.
func (r *hostRecorder) store() {
	s := r.server
	if s.cfg.Hosts.Store == nil {
		return
	}
	text := r.encode()
	if bytes.Equal(text, r.stored) {
		return
	}
	if err := s.cfg.Hosts.Store(text); err != nil {
		if r.stored != nil {
			s.log.Warn("cannot save which hosts have not logged out; trying again", "err", err)
		}
		text = nil
		r.changed()
	}
	r.stored = text
}

// encode returns the record of the lost hosts and of those that have a session.
func (r *hostRecorder) encode() []byte {
	s, record := r.server, recordedHosts{map[string][]string{}}
	hosts := s.lostHosts.all()
	for _, e := range s.sessions.all(func(e *entry) bool { return e.target != "" && e.begun.Load() }) {
		hosts = append(hosts, e.byName())
	}
	hosts = append(hosts, s.lostHosts.all()...) // a host that has come or gone meanwhile is in one of the lists
	for _, host := range hosts {
		record.Initiators[host.Target] = append(record.Initiators[host.Target], host.Initiator)
	}
	for target, initiators := range record.Initiators {
		slices.Sort(initiators)
		record.Initiators[target] = slices.Compact(initiators)
	}
	text, _ := json.Marshal(record) // strings cannot fail
	return text
}
