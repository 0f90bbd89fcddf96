package cluster

import (
	"slices"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/query"
	"petal/cluster/replica"
)

// fullPercents are the thresholds, ascending. All nodes are told when a brick gets beyond
// one, or fullSlack below it again, so that a brick at a threshold does not change its side
// with each write.
var fullPercents = []int{80, 95}

const fullSlack = 3 // percent

// fullness returns the threshold that a brick is beyond, given the one it was beyond.
func fullness(used, total uint64, was int) int {
	now := 0
	for _, p := range fullPercents {
		least := p
		if p <= was {
			least -= fullSlack
		}
		if used*100 >= total*uint64(least) {
			now = p
		}
	}
	return now
}

// space returns how full the brick is for writes.
func (b openBrick) space(s *meta.State) query.BrickSpace {
	used, _, total := b.Space()
	if len(s.DataNodes()) > 1 {
		total = replica.Shared(total)
	}
	return query.BrickSpace{Number: b.number, Used: used, Total: total}
}

// Fullest returns for each placement the threshold, in percent, that the fullest of its bricks is
// beyond. Placements whose bricks are below all thresholds are left out.
func Fullest(s *meta.State) map[uint32]int {
	out := map[uint32]int{}
	for _, srv := range s.Nodes() {
		for _, b := range srv.AllBricks() {
			if b.Full == 0 {
				continue
			}
			for _, link := range s.PartsOn(srv.ID, b.Number) {
				out[link.GMap] = max(out[link.GMap], b.Full)
			}
		}
	}
	return out
}

// watchSpace has the cluster told when one of this server's bricks fills up. Writes to new
// places fail at all nodes when it is full, however empty the others are.
func (n *Node) watchSpace() {
	st := n.storage.Load()
	if st == nil || n.ctx.Err() != nil {
		return
	}
	defer n.env.Clock.AfterFunc(n.opt.Times.Admission, func() { n.run(n.watchSpace) })
	s := n.State()
	srv := s.Node(n.self)
	if srv == nil || !s.Supports(meta.SeveralBricks) {
		return
	}
	known, held := srv.AllBricks(), uint64(0)
	for _, b := range st.bricks {
		space := b.space(s)
		held += space.Used
		at := slices.IndexFunc(known, func(k meta.Brick) bool { return k.Number == b.number })
		switch {
		case at < 0:
			n.closeRemoved(b)
		case b.Failed() == nil:
			n.reportSpace(b, &known[at], space.Used, space.Total)
		}
	}
	n.dataBytes.Store(held)
}

// reportSpace tells the cluster of a brick's space if what is known of it has changed.
func (n *Node) reportSpace(b openBrick, known *meta.Brick, used, total uint64) {
	grown := max(total, known.Capacity)-min(total, known.Capacity) > total/20 // or shrunk: what it shares a file system with counts
	path := b.conf.Path
	if now := fullness(used, total, known.Full); now != known.Full || grown || path != known.Path {
		n.ProposeAsync(meta.Command(&metapb.BrickSpace{Server: uint32(n.self), Incarnation: n.incarnation.Load(), Brick: b.number, Path: path, FullPercent: uint32(now), Bytes: total}), func(_ *meta.State, err error) {
			if err != nil {
				n.opt.Log.Info("the cluster could not be told that the brick fills up; trying again", "error", err)
			}
		})
	}
}

// logSpace writes into this server's log what is new about anybody's bricks.
func (n *Node) logSpace(old, now *meta.State) {
	for _, srv := range now.Nodes() {
		was := old.Node(srv.ID)
		if was == nil || was == srv {
			continue
		}
		before := was.AllBricks()
		for i, b := range srv.AllBricks() {
			switch {
			case i >= len(before) || before[i].Full == b.Full:
			case b.Full > before[i].Full:
				n.opt.Log.Warn("a brick fills up", "server", srv.Name, "brick", b.Number, "beyond_percent", b.Full)
			default:
				n.opt.Log.Info("a brick has space again", "server", srv.Name, "brick", b.Number, "below_percent", before[i].Full)
			}
		}
	}
}
