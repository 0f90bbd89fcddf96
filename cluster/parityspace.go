package cluster

import (
	"context"
	"encoding/binary"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/wire"
	"petal/placement"
)

// ParitySpace says what a family with parity holds in the whole cluster, in bytes.
type ParitySpace struct {
	Hot, Sealed uint64 // data, each block counted once
	Stored      uint64 // all copies and shards
	Estimated   bool   // some copies or places were not counted, and are taken to be like the others
}

// familyUsage is what the bricks of a server hold of a family, in bytes. An answer to askParitySpace
// is a list of these, little-endian.
type familyUsage struct {
	Family                placement.Family
	Copies, Named, Shards uint64 // Named are the sealed blocks that the copies stand for
}

// ParitySpace asks all servers, until ctx ends, what they hold of a family with parity, or of all
// such families if it is 0. Families without data are left out.
func (n *Node) ParitySpace(ctx context.Context, only placement.Family) map[placement.Family]ParitySpace {
	answers := n.gather(ctx, askParitySpace, binary.LittleEndian.AppendUint32(nil, uint32(only)), n.parityUsage(only))
	sums := map[placement.Family]familyUsage{}
	for _, body := range answers {
		list := make([]familyUsage, len(body)/binary.Size(familyUsage{}))
		binary.Decode(body, binary.LittleEndian, list) // it is long enough
		for _, u := range list {
			sum := sums[u.Family]
			sums[u.Family] = familyUsage{u.Family, sum.Copies + u.Copies, sum.Named + u.Named, sum.Shards + u.Shards}
		}
	}
	s, out := n.State(), map[placement.Family]ParitySpace{}
	for _, g := range s.GMaps() {
		if !g.Scheme.Seals() {
			continue
		}
		copies, places := counted(s, g, answers)
		for id, sum := range sums {
			if f := s.Family(id); f == nil || f.GMap != g.ID {
				continue
			}
			x := ParitySpace{Hot: uint64(float64(sum.Copies) / copies), Sealed: uint64(float64(sum.Named) / copies)}
			x.Stored = x.Hot*uint64(g.Copies) + uint64(float64(sum.Shards)*float64(g.Scheme.Width())/places)
			x.Estimated = copies != float64(g.Copies) || places != float64(g.Scheme.Width())
			out[id] = x
		}
	}
	return out
}

// counted returns how many copies and places of each link of a placement the answers cover, on
// average. Neither is zero. One that is being filled counts as half.
func counted[T any](s *meta.State, g *placement.GMap, answers map[placement.NodeID]T) (copies, places float64) {
	weight := func(b placement.Brick, filling bool) float64 {
		switch _, answered := answers[b.Server]; {
		case !answered || !s.Serves(b):
			return 0
		case filling:
			return 0.5
		}
		return 1
	}
	for _, id := range s.LinksIn(g.ID) {
		l := s.LinkInfo(id)
		for m, b := range s.LinkBricks(id) {
			copies += weight(b, (l.Blank | l.Coming).Has(placement.Member(m)))
		}
		if !g.Scheme.Seals() {
			continue
		}
		for _, p := range s.Shards(id).Places {
			places += weight(p.At, p.Lacks) + weight(p.To, true)
		}
	}
	return max(copies, 1) / float64(g.NumLinks), max(places, 1) / float64(g.NumLinks)
}

// parityUsage is this server's answer to askParitySpace. One frame has room for 37,000 families;
// those beyond are told only when they are asked for alone.
func (n *Node) parityUsage(only placement.Family) []byte {
	if n.storage.Load() == nil {
		return nil
	}
	s := n.State()
	families := []*meta.Family{s.Family(only)}
	if only == 0 {
		families = s.Families()
	}
	usage := func(f placement.Family) uint64 { return uint64(localBricks{n}.Usage(f, 0)) }
	var list []familyUsage
	for _, f := range families {
		if f == nil || f.Dropped || !s.GMap(f.GMap).Scheme.Seals() {
			continue
		}
		if u := (familyUsage{f.ID, usage(f.ID), usage(f.ID.Seals()), usage(f.ID.DataShards()) + usage(f.ID.ParityShards())}); u != (familyUsage{Family: f.ID}) {
			list = append(list, u)
		}
	}
	body, _ := binary.Append(nil, binary.LittleEndian, list[:min(len(list), wire.MaxBody/binary.Size(familyUsage{}))])
	return body
}

// Freeze has all that a family with parity holds now sealed in the background.
func (n *Node) Freeze(ctx context.Context, f placement.Family) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.Freeze{Family: uint32(f)}))
	return err
}

// AllSealedLinks is the sum of SealedLinks over the servers that answer until ctx ends.
func (n *Node) AllSealedLinks(ctx context.Context, f placement.Family, frozen time.Time) (links int) {
	question := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(nil, uint32(f)), uint64(frozen.UnixMilli()))
	for _, body := range n.gather(ctx, askSealed, question, n.sealedAnswer(question)) {
		if len(body) >= 4 {
			links += int(binary.LittleEndian.Uint32(body))
		}
	}
	return links
}

// sealedAnswer is this server's answer to askSealed.
func (n *Node) sealedAnswer(question []byte) []byte {
	f, frozenMs := binary.LittleEndian.Uint32(question), binary.LittleEndian.Uint64(question[4:])
	return binary.LittleEndian.AppendUint32(nil, uint32(n.SealedLinks(placement.Family(f), time.UnixMilli(int64(frozenMs)))))
}
