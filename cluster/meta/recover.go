package meta

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/placement"
)

// When the majority of the voters is lost for good, nobody can agree on anything
// any more. Then a survivor goes on from what it has, as the only voter:
//
//	lost      ... 103 | 104  105                       never heard again
//	survivor  ... 103 |                  2^32+103 ...  the same cluster, without the lost
//	another   ... 103 |                  follows by a snapshot, as one far behind
//
// The survivor may lack the last entries, and cannot know. So nothing that they may
// have used is used again: every number that grows takes a leap. Whoever has
// applied one of them does not follow (conflict): what it knows can't be merged.

// How far numbers leap. The incarnation and the version of a link have 32 bits in a
// brick's superblock.
const (
	leapIndex       = 1 << 32
	leapTerm        = 1 << 20
	leapIncarnation = 1 << 20
	leapVersion     = 1 << 20
	leapFamily      = 1 << 16
	leapEpoch       = 1 << 16
	leapGMap        = 1 << 16
	leapServer      = 16 // there are few
)

// Recovered says where a survivor went on without the majority.
type Recovered struct {
	Term, Index uint64 // of the last entry that it had from before
	Time        time.Time
}

// Recovered returns when survivors went on without the majority, oldest first.
func (s *State) Recovered() []Recovered { return s.recovered }

// Survivor is the agreed state of a server that is not running, opened so that the
// cluster can go on from there. It is not safe for concurrent use.
type Survivor struct {
	g     *Group
	state *State
}

// OpenSurvivor opens the group in a directory for Recover. All entries of its log count
// as agreed on: they may have been, and if not, they can be agreed on now. The
// directory does not change before Recover. FS, Dir, Self, Clock, Rand and Times of cfg
// are needed.
func OpenSurvivor(cfg Config) (*Survivor, error) {
	cfg.Manual, cfg.survivor, cfg.Transport = true, true, noTransport{}
	if err := cfg.check(); err != nil {
		return nil, err
	}
	g := &Group{cfg: cfg, dead: map[placement.NodeID]uint64{}}
	if err := g.load(); err != nil {
		return nil, err
	}
	g.enter(func() {}) // applies the log
	s := &Survivor{g, g.view}
	if err := g.Err(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

type noTransport struct{}

func (noTransport) Send(placement.NodeID, []byte) bool { return false }

// State returns the state that the cluster would go on from: the survivor's own, including every
// entry of its log, unless Consider has found a newer one.
func (v *Survivor) State() *State { return v.state }

// Consider takes the state that a brick holds if the survivor's state is older, and reports whether
// it did.
func (v *Survivor) Consider(copied *State) bool {
	older := v.state.CheckNotOlder(copied) != nil
	if older {
		v.state = copied
	}
	return older
}

// Recovery is how a cluster goes on without a majority.
type Recovery struct {
	Keep []placement.NodeID // other survivors: they stay members
	Who  string             // for the audit
	Now  time.Time
	// What the survivor's own bricks bear witness of (R14): a state that was set back
	// must not use these numbers again.
	Incarnation uint64
	Versions    map[placement.LinkID]uint64
	Index       uint64
	Holdings    Holdings
	// Stale says that the state is known to be older than the bricks. Doubtful are links whose data
	// is not what the state says, for example because they have moved to another brick.
	Stale    bool
	Doubtful []placement.LinkID
	// NewID makes ids for the disks and snapshots of a Salvage.
	NewID func() ID
	// Certificate and SealedKey, if set, are a certificate authority that replaces one whose key is
	// lost. All tokens end with the old authority.
	Certificate, SealedKey []byte
}

// Salvage returns what Recover would do about data that the state does not describe.
func (v *Survivor) Salvage(r Recovery) (Salvage, error) {
	_, salvage, err := v.survive(r)
	return salvage, err
}

// Recover makes the survivor the only voter, and removes all members except it and the
// kept ones. The result is durable on return; if Recover is interrupted, it has
// happened completely or not at all.
func (v *Survivor) Recover(r Recovery) (*State, error) {
	g := v.g
	g.mu.Lock()
	defer g.runAndUnlock()
	if g.failed != nil {
		return nil, g.failed
	}
	s, _, err := v.survive(r)
	if err != nil {
		return nil, err
	}
	g.wal.session = max(g.wal.session, s.sessions[g.cfg.Self].session+1) // the state may be newer than the log
	g.wal.format = g.formatWith(s, nil)
	if err := writeStateFile(g.cfg.FS, g.cfg.Dir, s, g.wal.format); err != nil {
		return nil, g.fail(fmt.Errorf("meta: snapshot: %w", err))
	}
	if err := g.restart(s); err != nil {
		return nil, g.fail(err)
	}
	return s, nil
}

// Close ends the use of the directory.
func (v *Survivor) Close() error { return errors.Join(v.g.log.Close(), v.g.lock.Close()) }

// Majority reports whether these servers could agree without any other. Then there is
// nothing to recover.
func (s *State) Majority(nodes []placement.NodeID) bool {
	most := func(voters []placement.NodeID) bool {
		n := 0
		for _, id := range voters {
			if slices.Contains(nodes, id) {
				n++
			}
		}
		return n > len(voters)/2
	}
	return most(s.conf.Voters) && (!s.conf.Joint() || most(s.conf.Outgoing))
}

// survive returns the state that a survivor goes on with.
func (v *Survivor) survive(r Recovery) (*State, Salvage, error) {
	s, own, self := v.state, v.g.view, v.g.cfg.Self
	n := s.clone()
	n.now = max(r.Now.UnixMilli(), 1)
	// Restored servers may have held elections in terms that the bricks have not seen.
	end := Recovered{Term: max(s.term, own.term), Index: max(s.index, own.index), Time: unixMs(n.now)}
	n.recovered = append(slices.Clone(s.recovered), end)
	n.index, n.term = max(end.Index, r.Index)+leapIndex, end.Term+leapTerm
	n.nextGMap += leapGMap
	n.nextNode = min(n.nextNode+leapServer, max(n.nextNode, maxNodes))
	n.conf = Conf{Voters: []placement.NodeID{self}}
	stays := func(id placement.NodeID) bool { return id == self || slices.Contains(r.Keep, id) }
	lost := n.loseNodes(stays)
	salvage, err := n.salvage(&r)
	if err != nil {
		return nil, salvage, err
	}
	n.leapFamilies()
	if r.Certificate != nil {
		n.caCert, n.caKey, n.trust = r.Certificate, r.SealedKey, trust{}
		n.tokens, n.access = map[string]Token{}, table[string, Access, byText]{}
		n.event("access", 0, "the cluster has a new certificate authority, because the key of the old one is lost; all tokens have to be created again")
	}
	for _, id := range n.Links() {
		l := n.LinkInfo(id)
		var left placement.Members
		for m, srv := range l.Members() {
			if stays(srv) {
				left = left.With(m)
			} else if s.nodes[srv] != nil {
				n.former[srv] = s.NameOf(srv)
			}
		}
		if in := l.InSync & left; in&^l.Coming != 0 { // else it waits for ForceLink
			l.InSync = in
			l.Head = l.headOf()
		}
		l.Ver = max(l.Ver, r.Versions[id]) + leapVersion
		n.newVersion(&l)
		if x := n.shards.get(id); x != nil {
			n.shards.set(id, &Shards{Ver: x.Ver + leapVersion, Places: x.Places})
		}
	}
	for _, old := range n.Nodes() {
		srv := *old
		if srv.ID != self {
			srv.Incarnation += leapIncarnation
		} else { // its bricks know
			srv.Incarnation = max(srv.Incarnation, r.Incarnation)
		}
		n.nodes[srv.ID] = &srv
	}
	n.dropAllFreed()
	n.event("loss", self, "%s: the cluster goes on from the copy of node %s, as of entry %d of term %d; %s",
		strings.ToValidUTF8(r.Who[:min(len(r.Who), maxWho)], ""), n.NameOf(self), s.index, s.term, lost)
	n.now = 0
	return n, salvage, nil
}

// leapFamilies skips the numbers of families and epoch nodes that entries unknown here may have
// given out. Any brick may hold data under such a number, and a new disk would show that data.
func (n *State) leapFamilies() {
	n.nextFamily += leapFamily
	for _, f := range n.Families() {
		f = f.clone()
		f.NextEpoch += leapEpoch
		n.setFamily(f)
	}
}

// loseNodes removes all servers for which stays is false, and returns a text that
// names them.
func (n *State) loseNodes(stays func(placement.NodeID) bool) string {
	var names []string
	var sealed []placement.LinkID
	for _, v := range n.Nodes() {
		if stays(v.ID) {
			continue
		}
		delete(n.nodes, v.ID)
		delete(n.sessions, v.ID)
		names, sealed = append(names, v.Name), unionOf(sealed, n.vacatePlaces(v.ID))
		n.event("member", v.ID, "node %s is lost for good, and no longer a member", v.Name)
	}
	n.loseSealed(sealed)
	if len(names) == 0 {
		return "no node is given up"
	}
	return "lost for good: " + someOf(names)
}

// conflict returns an error if a server whose own state is s can't follow a survivor's
// state, because it has applied entries that the survivor never had. Entries of the
// same index may be of different terms: the later one was agreed on.
func (s *State) conflict(survivor *State) error {
	for _, r := range survivor.recovered {
		if s.index < r.Index+leapIndex && cmp.Or(cmp.Compare(s.term, r.Term), cmp.Compare(s.index, r.Index)) > 0 {
			return conflictError(r, s)
		}
	}
	return nil
}

func conflictError(r Recovered, s *State) error {
	return refuse(ErrOld, "the state that the cluster was recovered from",
		fmt.Sprintf("it ends with entry %d of term %d, and this node knows what was agreed on until entry %d of term %d: "+
			"what only it knows would be lost", r.Index, r.Term, s.index, s.term),
		"if nothing has been written since the recovery, stop the other nodes and run `petal cluster recover` here; "+
			"otherwise let this node join again with an empty directory and brick")
}
