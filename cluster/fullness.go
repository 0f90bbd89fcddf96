package cluster

import (
	"fmt"
	"slices"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/query"
	"petal/cluster/replica"
	"petal/placement"
)

// fullPercents are the thresholds of a brick's usage, in ascending order. All nodes are notified when the
// usage reaches a threshold, and again when it falls to fullSlack below that threshold. Without the slack, a
// brick whose usage hovers at a threshold could cause a notification with each write.
var fullPercents = []int{80, 95}

const fullSlack = 3 // percent

// fullness returns the highest threshold that a brick has passed, or 0. The argument "was" is the previous result for
// that brick.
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

// space returns the brick's used space, and the total space that is available for the data of hosts.
func (b openBrick) space(s *meta.State) query.BrickSpace {
	used, _, total := b.Space()
	if len(s.DataNodes()) > 1 {
		total = replica.Shared(total)
	}
	return query.BrickSpace{Number: b.number, Used: used, Total: total}
}

// Fullest returns, by gmap, the highest threshold in percent that any of the gmap's bricks has passed. It
// leaves out gmaps whose bricks are below all thresholds.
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

// spaceJob returns the job that notifies the cluster when one of this node's bricks fills up. When one brick is full,
// writes that need new space fail at all nodes, however empty the other bricks are.
func (n *Node) spaceJob() job.Job {
	every := n.times.Current().Admission
	items := func() []job.Item { return n.spaceItems() }
	return job.Job{Name: "capacity", Local: true, Items: items, Every: every, Pause: every / 2, ReportAfter: 60 * every, Scale: n.times}
}

// spaceItems returns a job item for each brick whose fullness, capacity, path, class or encryption differs from the
// cluster state. It also returns an item for each brick whose drive has stopped or resumed responding. As a side
// effect, it updates Node.dataBytes and closes the bricks that have been removed.
func (n *Node) spaceItems() (items []job.Item) {
	st, s := n.storage.Load(), n.State()
	self := s.Node(n.self)
	if st == nil || self == nil || !s.Supports(change.SeveralBricks) {
		return nil
	}
	all, held := self.AllBricks(), uint64(0)
	for _, b := range st.bricks {
		space := b.space(s)
		held += space.Used
		at := slices.IndexFunc(all, func(k layout.Brick) bool { return k.Number == b.number })
		if at < 0 {
			n.closeRemoved(b)
			continue
		}
		known, path, total := all[at], b.conf.Path, space.Total
		if cmd := withholdStalled(n.bricks, st.replica, b); cmd != nil {
			name := fmt.Sprintf("the report on the drive of brick %s of node %s", path, self.Name)
			items = append(items, n.proposalItem(fmt.Sprint("stall ", b.number), name, cmd))
		}
		full := fullness(space.Used, total, known.Full)
		exact := b.HasExactSize() && s.Supports(change.ExactCapacities)
		resized := isResized(known, total, exact)
		encrypted := encryptionNews(s, placement.Brick{Server: n.self, Number: b.number}, &b.conf.env)
		class := b.conf.classNews(s, n.self, b.number)
		if b.Failed() != nil || full == known.Full && !resized && path == known.Path && encrypted == nil && class == "" {
			continue
		}
		cmd := meta.Command(&metapb.BrickSpace{
			Node: uint32(n.self), Incarnation: n.incarnation.Load(), Brick: b.number, Path: path, FullPercent: uint32(full), Bytes: total,
			Encrypted: encrypted, Class: class, Exact: exact,
		})
		name := fmt.Sprintf("the report of free space on brick %s of node %s", path, self.Name)
		items = append(items, n.proposalItem(fmt.Sprint(b.number), name, cmd))
	}
	n.dataBytes.Store(held)
	return items
}

// isResized reports whether the capacity of a brick differs enough from the recorded one to be reported. Other users of
// the file system can change it at any time. A capacity that has only ceased to be exact waits for the next report, so
// that a brick on the border does not report again and again.
func isResized(known layout.Brick, total uint64, exact bool) bool {
	by := max(total, known.Capacity) - min(total, known.Capacity)
	return by > total/20 || exact && (!known.Exact || by > total/100)
}

// proposalItem returns a job item that proposes a command.
func (n *Node) proposalItem(subject, name string, cmd *metapb.Command) job.Item {
	return job.Item{Subject: subject, Name: name, Run: func(t *job.Task) error { return n.proposeIn(t, cmd) }}
}

// proposeIn proposes a command in the task of a job, and waits for the result.
func (n *Node) proposeIn(t *job.Task, cmd *metapb.Command) error {
	_, err := job.Call(t, func(done func(*meta.State, error)) { n.ProposeAsync(cmd, done) })
	return err
}

// logSpace writes a log message for each brick, of any node, whose usage has crossed a threshold between the
// two states.
func (n *Node) logSpace(old, now *meta.State) {
	for _, srv := range now.Nodes() {
		was := old.Node(srv.ID)
		if was == nil || was == srv {
			continue
		}
		for _, b := range srv.AllBricks() {
			switch before := was.Brick(b.Number); {
			case before.Full == b.Full:
			case b.Full > before.Full:
				n.opt.Log.Warn("a brick is running out of space", "server", srv.Name, "brick", b.Number, "beyond_percent", b.Full)
			default:
				n.opt.Log.Info("a brick has space again", "server", srv.Name, "brick", b.Number, "below_percent", before.Full)
			}
		}
	}
}
