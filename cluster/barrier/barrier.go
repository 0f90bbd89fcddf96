// Package barrier waits until commands that were admitted under an older version of a disk (vver) can no
// longer take effect. Snapshots, resets and reservations first commit a new disk version to the cluster
// state, and then raise a barrier:
//
//  1. The node asks every node that has a member in sync. That node waits until it has applied the new disk
//     version and has committed all commands that it admitted before. It then answers with a list of its
//     links and their versions.
//  2. A link is complete when all its members in sync have answered for its current version.
//  3. If a member loses its lease, the cluster excludes it. That changes the version of the link, so the
//     other members are asked again (M13).
//  4. If no member has a lease, the command CompleteBarrier gives the link a new version, so that the link
//     must open again (R10) before it serves (M17).
//
// The barrier cannot simply ignore a member whose lease has expired, because a record that is durable only on
// that member could still be committed when the link next opens. The rules are in docs/internals/protocol.md.
package barrier

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/query"
	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// ErrTimeout means that a barrier did not complete in time. The new disk version stays in the cluster state.
var ErrTimeout = errors.New("a node that stores a part of the disk is down or did not answer in time")

// Raiser raises the barriers of one node. It is safe for concurrent use.
type Raiser struct {
	Queries *query.Service
	State   func() *meta.State
	Propose func(*metapb.Command, func(*meta.State, error))
}

// Barrier is the barrier of one or more disks with the same gmap. The same members answer for all the disks,
// so the first disk represents the others.
type Barrier struct {
	Disk meta.ID // the first disk

	raiser     *Raiser
	others     []meta.ID
	request    query.Request
	completing atomic.Bool // a CompleteBarrier is being proposed

	mu      sync.Mutex
	answers []disks.Answer
	have    map[replica.LinkVer]placement.Members // the contents of answers, indexed by link and version
}

// Raise calls done when the older commands of the disks can no longer take effect. A command is older if it was
// admitted under a disk version lower than the one in s. If there is more than one disk, all must have the same gmap,
// and their writes must be on hold. The error is ErrTimeout if the timeout expires, the node loses its lease or the
// node closes. done may be called before Raise returns, and its Barrier is never nil.
func (r *Raiser) Raise(s *meta.State, disks []meta.ID, timeout time.Duration, done func(*Barrier, error)) {
	b := &Barrier{Disk: disks[0], raiser: r, have: map[replica.LinkVer]placement.Members{}}
	d := s.DiskByID(b.Disk)
	if d == nil {
		done(b, nil)
		return
	}
	b.request = query.Request{
		Message: wire.Message{Kind: wire.Barrier, Key: keyOf(d), VVer: d.VVer},
		Timeout: timeout, Urgent: true, Missing: b.missing, Accept: b.accept, Overdue: b.complete,
		Done: func(silent []placement.NodeID) {
			if len(silent) > 0 {
				done(b, ErrTimeout)
				return
			}
			done(b, nil)
		},
	}
	for _, id := range disks[1:] {
		if d := s.DiskByID(id); d != nil {
			b.others = append(b.others, id)
			b.request.Message.Body = appendVer(b.request.Message.Body, uint32(d.Family), uint32(d.FirstEpoch), d.VVer)
		}
	}
	r.Queries.Start(&b.request)
}

func keyOf(d *disks.Disk) placement.Key { return placement.Key{Family: d.Family, Node: d.FirstEpoch} }

func (b *Barrier) missing() []placement.NodeID {
	s := b.raiser.State()
	if d := s.DiskByID(b.Disk); d != nil && keyOf(d) != b.request.Message.Key {
		return nil // the disk has been replaced by its copy, which happens only after a barrier has completed
	}
	if slices.ContainsFunc(b.others, func(id meta.ID) bool { return s.DiskByID(id) == nil }) {
		return nil // no member answers for a deleted disk; the caller checks Missing and raises another barrier
	}
	return b.Missing(s)
}

// Missing returns the nodes whose answers the barrier still needs in state s. A node must answer for the
// current version of each link in which it has a member in sync. After the barrier has completed, the result
// is empty unless a link has changed since.
func (b *Barrier) Missing(s *meta.State) (out []placement.NodeID) {
	d := s.DiskByID(b.Disk)
	if d == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range s.LinksIn(s.Family(d.Family).GMap) {
		l := s.LinkInfo(id)
		silent := l.InSync &^ b.have[replica.LinkVer{Link: id, Ver: l.Ver}]
		for m, node := range l.Members() {
			if silent.Has(m) && !slices.Contains(out, node) {
				out = append(out, node)
			}
		}
	}
	return out
}

// accept records the answer of a node, which applies to all link members on that node.
func (b *Barrier) accept(from placement.NodeID, body []byte) bool {
	links, ok := parseLinkVers(body)
	s := b.raiser.State()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range links {
		info := s.LinkInfo(l.Link)
		for on := info.On(from) &^ b.have[l]; on != 0; on = on.Without(on.First()) {
			b.answers = append(b.answers, disks.Answer{Link: l.Link, Ver: l.Ver, Member: on.First()})
		}
		b.have[l] |= info.On(from)
	}
	return ok
}

// complete asks the leader to complete the barrier for the links whose members have all lost their leases.
// The leader refuses as long as one of those members may still have a lease.
func (b *Barrier) complete() {
	if !b.completing.CompareAndSwap(false, true) {
		return
	}
	cmd := &metapb.CompleteBarrier{Disk: b.Disk[:], Vver: b.request.Message.VVer}
	b.mu.Lock()
	for _, a := range b.answers {
		cmd.Answers = append(cmd.Answers, &metapb.BarrierAnswer{Gmap: a.Link.GMap, Position: a.Link.Position, Ver: a.Ver, Member: uint32(a.Member)})
	}
	b.mu.Unlock()
	b.raiser.Propose(meta.Command(cmd), func(_ *meta.State, err error) {
		b.completing.Store(false)
		if err == nil {
			b.raiser.Queries.Finish(&b.request, nil)
		}
	})
}

// Handle makes a node answer barriers. The function "await" has the contract of replica.Server.Barrier.
func Handle(q *query.Service, await func(replica.BarrierID, []replica.DiskVer, func([]replica.LinkVer))) {
	q.HandleRaw(wire.Barrier, 0, func(from placement.NodeID, m *wire.Message) {
		disks, ok := parseVers(m.Body, func(family, epoch uint32, vver uint64) replica.DiskVer {
			return replica.DiskVer{Family: placement.Family(family), Epoch: placement.Epoch(epoch), VVer: vver}
		})
		if !ok {
			return
		}
		disks = append(disks, replica.DiskVer{Family: m.Key.Family, Epoch: m.Key.Node, VVer: m.VVer})
		reply := wire.Message{Kind: wire.BarrierDone, Key: m.Key, VVer: m.VVer, Index: m.Index}
		await(replica.BarrierID{Asker: from, Number: m.Index}, disks, func(links []replica.LinkVer) {
			reply.Body = appendLinkVers(nil, links)
			q.Send(from, &reply)
		})
	})
}

// The body of a request lists the disks except the first: family u32, first epoch u32, vver u64. The body of
// an answer lists links: gmap u32, position u32, ver u64. All are little-endian.
const (
	verBytes = 16
	versMax  = 2 * placement.MaxRing * placement.MaxCopies // exceeds both the number of links in a gmap and the number of disks in a cut
)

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
