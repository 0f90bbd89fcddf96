package cluster

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// The barrier of a disk's version (vver), from the side of the node that needs it. A new
// vver has been agreed on. The barrier is complete when nothing that was admitted under
// an older one can newly take effect:
//
//	ask every member in sync: "applied? what you had admitted committed?"
//	   <- yes, with the vers of its links under which that holds
//	for each link, under its present ver:
//	   every member in sync has answered                   -> done
//	   one has no lease: raft excludes it, the ver moves,
//	       the others are asked again (M13)
//	   none has a lease: CompleteBarrier gives the link a
//	       new ver, so R10 precedes any service (M17)      -> done
//
// The end of a lease alone is not enough: a record that is durable only there
// would be committed by a later union.

// ErrBarrier says that it could not be confirmed in time that older commands can have no effect
// any more. The cluster has agreed that they must have none.
var ErrBarrier = errors.New("cluster: not all nodes that hold the disk have answered in time")

// barrier is one that this node waits for.
type barrier struct {
	n       *Node
	disk    meta.ID
	vver    uint64
	answers []meta.Answer                         // under fanouts.mu, until it is over
	have    map[replica.LinkVer]placement.Members // the same, to be looked up
	fanout  fanout

	completing atomic.Bool
}

// awaitBarrier waits until nothing that was admitted to a disk under an older vver than
// that of s can newly take effect.
func (n *Node) awaitBarrier(s *meta.State, disk meta.ID, done func(error)) {
	n.raiseBarrier(s, disk, n.opt.Times.Barrier, func(_ *barrier, err error) { done(err) })
}

// raiseBarrier is awaitBarrier with a limit, for callers that need the answers.
func (n *Node) raiseBarrier(s *meta.State, disk meta.ID, limit time.Duration, done func(*barrier, error)) {
	b := &barrier{n: n, disk: disk, have: map[replica.LinkVer]placement.Members{}}
	d := s.DiskByID(disk)
	if d == nil {
		done(b, nil)
		return
	}
	b.vver = d.VVer
	b.fanout = fanout{request: wire.Message{Kind: wire.Barrier, Key: placement.Key{Family: d.Family, Node: d.FirstNode}, VVer: d.VVer}, limit: limit, urgent: true,
		missing: b.missing, accept: b.accept, overdue: b.complete, done: func(silent []placement.Server) {
			if len(silent) > 0 {
				done(b, ErrBarrier)
				return
			}
			done(b, nil)
		}}
	n.fanOut(&b.fanout)
}

// missing returns the members in sync that have not answered under the present versions
// of their links.
func (b *barrier) missing() []placement.Server {
	s := b.n.State()
	if d := s.DiskByID(b.disk); d != nil && (placement.Key{Family: d.Family, Node: d.FirstNode}) != b.fanout.request.Key {
		return nil // before it went on there, nothing older was left here
	}
	return b.missingIn(s)
}

// missingIn returns the servers for whose sake s.Outstanding would name a link.
func (b *barrier) missingIn(s *meta.State) (out []placement.Server) {
	d := s.DiskByID(b.disk)
	if d == nil {
		return nil
	}
	for _, id := range s.LinksIn(s.Family(d.Family).GMap) {
		l := s.LinkInfo(id)
		silent := l.InSync &^ b.have[replica.LinkVer{Link: id, Ver: l.Ver}]
		for m, srv := range l.Members() {
			if silent.Has(m) && !slices.Contains(out, srv) {
				out = append(out, srv)
			}
		}
	}
	return out
}

// accept takes a server's answer: for each link gmap u32, position u32, ver u64,
// little-endian.
func (b *barrier) accept(from placement.Server, body []byte) bool {
	links, ok := parseLinkVers(body)
	s := b.n.State()
	for _, l := range links {
		info := s.LinkInfo(l.Link)
		for on := info.On(from) &^ b.have[l]; on != 0; on = on.Without(on.First()) { // it speaks for all its members
			b.answers = append(b.answers, meta.Answer{Link: l.Link, Ver: l.Ver, Member: on.First()})
		}
		b.have[l] |= info.On(from)
	}
	return ok
}

// complete asks the leader to end the barrier for links of which no member has a lease.
// The leader refuses while one may have it.
func (b *barrier) complete() {
	if !b.completing.CompareAndSwap(false, true) {
		return
	}
	cmd := &metapb.CompleteBarrier{Disk: b.disk[:], Vver: b.vver}
	b.n.fanouts.mu.Lock()
	for _, a := range b.answers {
		cmd.Answers = append(cmd.Answers, &metapb.BarrierAnswer{Gmap: a.Link.GMap, Position: a.Link.Position, Ver: a.Ver, Member: uint32(a.Member)})
	}
	b.n.fanouts.mu.Unlock()
	b.n.ProposeAsync(command(cmd), func(_ *meta.State, err error) {
		b.completing.Store(false)
		if err == nil {
			b.fanout.end(nil)
		}
	})
}

// answerBarrier answers a server that waits for a barrier, as soon as that can be said.
func (n *Node) answerBarrier(from placement.Server, m *wire.Message) {
	s := n.storage.Load()
	if s == nil {
		return // it asks again
	}
	reply := wire.Message{Kind: wire.BarrierDone, Key: m.Key, VVer: m.VVer, Index: m.Index}
	s.replica.Barrier(replica.BarrierID{Asker: from, Number: m.Index}, m.Key.Family, m.Key.Node, m.VVer, func(links []replica.LinkVer) {
		reply.Body = appendLinkVers(nil, links)
		n.send(from, &reply)
	})
}

const (
	linkVerBytes = 16
	linkVersMax  = 2 * placement.MaxRing * placement.MaxCopies // more links than a disk's servers have of its gmap
)

func appendLinkVers(b []byte, links []replica.LinkVer) []byte {
	for _, l := range links {
		b = binary.LittleEndian.AppendUint32(b, l.Link.GMap)
		b = binary.LittleEndian.AppendUint32(b, l.Link.Position)
		b = binary.LittleEndian.AppendUint64(b, l.Ver)
	}
	return b
}

func parseLinkVers(b []byte) (out []replica.LinkVer, ok bool) {
	if len(b)%linkVerBytes != 0 || len(b)/linkVerBytes > linkVersMax {
		return nil, false
	}
	for ; len(b) > 0; b = b[linkVerBytes:] {
		le := binary.LittleEndian
		out = append(out, replica.LinkVer{Link: placement.LinkID{GMap: le.Uint32(b), Position: le.Uint32(b[4:])}, Ver: le.Uint64(b[8:])})
	}
	return out, true
}
