package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/volume"
	"petal/placement"
)

// Isolation handles a partial network failure, in which this node cannot reach another node although both
// hold a lease. A SCSI command that needs the unreachable node cannot run here, but it can run at any node
// that reaches both. Hosts are sent to such a node as follows:
//
//  1. The command fails and closes its session, so that the initiator tries another node. If the command
//     failed with ErrBusy, the initiator would retry it here.
//  2. With its next lease renewal, this node reports to the leader which nodes it cannot reach.
//  3. The leader answers whether another node reaches more nodes. If so, this node closes its portals until
//     it reaches all nodes again.
type Isolation struct {
	*base
	coord *volume.Coordinator

	mu       sync.Mutex
	from     []placement.NodeID // the unreachable nodes for which the portals are closed
	watchers []func()
}

// unreached returns the data nodes that hold a lease but that this node has been unable to reach for a while.
func (x *Isolation) unreached() (out []placement.NodeID) {
	if x.opt.Witness { // a witness has no portals
		return nil
	}
	for _, v := range x.State().DataNodes() {
		if v.ID != x.self && x.coord.Isolated(v.ID) {
			out = append(out, v.ID)
		}
	}
	return out
}

// leasesChanged is called at each lease renewal. The argument "ids" lists the nodes that hold a lease. The argument
// "better" is true if another node reaches more of them than this one does.
func (x *Isolation) leasesChanged(ids []placement.NodeID, better bool) {
	x.coord.SetLive(ids)
	lost := x.unreached()
	x.mu.Lock()
	was := x.from
	if x.from = nil; better {
		x.from = lost
	}
	is, watchers := x.from, x.watchers
	x.mu.Unlock()
	if slices.Equal(was, is) {
		return
	}
	at := x.env.Wall().UTC().Format(time.TimeOnly) // include the time, because the event log would drop a second outage with the same text
	if len(is) > 0 {
		x.logEvent(change.CutOffBegan,
			fmt.Sprintf("%s does not reach %s, although another node does; it closed its portals at %s UTC, so that hosts use other nodes",
				x.opt.Name, strings.Join(x.nodeNames(is), " and "), at), nil)
	} else {
		x.logEvent(change.CutOffEnded, fmt.Sprintf("%s reaches %s again, or the other nodes have lost contact too; it opened its portals again at %s UTC",
			x.opt.Name, strings.Join(x.nodeNames(was), " and "), at), nil)
	}
	for _, f := range watchers {
		f()
	}
}

func (x *Isolation) nodeNames(ids []placement.NodeID) (out []string) {
	for _, id := range ids {
		out = append(out, x.State().NameOf(id))
	}
	return out
}

// From returns the names of the nodes from which this node is cut off. These are nodes that it has been
// unable to reach for longer than a lease, although another node reaches them. While there are any, this node
// should not serve initiators.
func (x *Isolation) From() []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.nodeNames(x.from)
}

// Watch registers f to be called whenever From changes. f must not block.
func (x *Isolation) Watch(f func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.watchers = append(x.watchers, f)
}
