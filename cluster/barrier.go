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

// barrier is one that this node waits for. It may be of several disks with the same gmap: the same
// members answer for all, so the first disk stands for the others.
type barrier struct {
	n       *Node
	disk    meta.ID
	others  []meta.ID
	vver    uint64
	answers []meta.Answer                         // under fanouts.mu, until it is over
	have    map[replica.LinkVer]placement.Members // the same, to be looked up
	fanout  fanout

	completing atomic.Bool
}

// awaitBarrier waits until nothing that was admitted to a disk under an older vver than
// that of s can newly take effect.
func (n *Node) awaitBarrier(s *meta.State, disk meta.ID, done func(error)) {
	n.raiseBarrier(s, []meta.ID{disk}, n.opt.Times.Barrier, func(_ *barrier, err error) { done(err) })
}

// raiseBarrier is awaitBarrier with a limit, for callers that need the answers. Several disks
// have the same gmap, and are held.
func (n *Node) raiseBarrier(s *meta.State, disks []meta.ID, limit time.Duration, done func(*barrier, error)) {
	b := &barrier{n: n, disk: disks[0], have: map[replica.LinkVer]placement.Members{}}
	d := s.DiskByID(b.disk)
	if d == nil {
		done(b, nil)
		return
	}
	b.vver = d.VVer
	b.fanout = fanout{request: wire.Message{Kind: wire.Barrier, Key: placement.Key{Family: d.Family, Node: d.FirstEpoch}, VVer: d.VVer}, limit: limit, urgent: true,
		missing: b.missing, accept: b.accept, overdue: b.complete, done: func(silent []placement.NodeID) {
			if len(silent) > 0 {
				done(b, ErrBarrier)
				return
			}
			done(b, nil)
		}}
	for _, id := range disks[1:] {
		if d := s.DiskByID(id); d != nil {
			b.others = append(b.others, id)
			b.fanout.request.Body = appendVer(b.fanout.request.Body, uint32(d.Family), uint32(d.FirstEpoch), d.VVer)
		}
	}
	n.fanOut(&b.fanout)
}

// missing returns the members in sync that have not answered under the present versions
// of their links.
func (b *barrier) missing() []placement.NodeID {
	s := b.n.State()
	if d := s.DiskByID(b.disk); d != nil && (placement.Key{Family: d.Family, Node: d.FirstEpoch}) != b.fanout.request.Key {
		return nil // before it went on there, nothing older was left here
	}
	if slices.ContainsFunc(b.others, func(id meta.ID) bool { return s.DiskByID(id) == nil }) {
		return nil // nobody answers for a disk that is gone; diskCut.finish asks again without it
	}
	return b.missingIn(s)
}

// missingIn returns the servers for whose sake s.Outstanding would name a link.
func (b *barrier) missingIn(s *meta.State) (out []placement.NodeID) {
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
func (b *barrier) accept(from placement.NodeID, body []byte) bool {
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
	b.n.ProposeAsync(meta.Command(cmd), func(_ *meta.State, err error) {
		b.completing.Store(false)
		if err == nil {
			b.fanout.end(nil)
		}
	})
}

// answerBarrier answers a server that waits for a barrier, as soon as that can be said. The
// body has the disks but for the first: family u32, first node u32, vver u64, little-endian.
func (n *Node) answerBarrier(from placement.NodeID, m *wire.Message) {
	s := n.storage.Load()
	more, ok := parseVers(m.Body, func(family, node uint32, vver uint64) replica.DiskVer {
		return replica.DiskVer{Family: placement.Family(family), Epoch: placement.Epoch(node), VVer: vver}
	})
	if s == nil || !ok {
		return // it asks again
	}
	disks := append(more, replica.DiskVer{Family: m.Key.Family, Epoch: m.Key.Node, VVer: m.VVer})
	reply := wire.Message{Kind: wire.BarrierDone, Key: m.Key, VVer: m.VVer, Index: m.Index}
	s.replica.Barrier(replica.BarrierID{Asker: from, Number: m.Index}, disks, func(links []replica.LinkVer) {
		reply.Body = appendLinkVers(nil, links)
		n.send(from, &reply)
	})
}

const (
	verBytes = 16
	versMax  = 2 * placement.MaxRing * placement.MaxCopies // more links than a disk's servers have of its gmap, and more disks than a cut has
)

// appendVer appends the version of a link or a disk, which two numbers name.
func appendVer(b []byte, x, y uint32, ver uint64) []byte {
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint32(le.AppendUint32(b, x), y), ver)
}

func parseVers[T any](b []byte, one func(x, y uint32, ver uint64) T) (out []T, ok bool) {
	if len(b)%verBytes != 0 || len(b)/verBytes > versMax {
		return nil, false
	}
	for le := binary.LittleEndian; len(b) > 0; b = b[verBytes:] {
		out = append(out, one(le.Uint32(b), le.Uint32(b[4:]), le.Uint64(b[8:])))
	}
	return out, true
}

func appendLinkVers(b []byte, links []replica.LinkVer) []byte {
	for _, l := range links {
		b = appendVer(b, l.Link.GMap, l.Link.Position, l.Ver)
	}
	return b
}

func parseLinkVers(b []byte) ([]replica.LinkVer, bool) {
	return parseVers(b, func(gmap, position uint32, ver uint64) replica.LinkVer {
		return replica.LinkVer{Link: placement.LinkID{GMap: gmap, Position: position}, Ver: ver}
	})
}
