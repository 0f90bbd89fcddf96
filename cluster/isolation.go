package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/cluster/meta"
	"petal/cluster/volume"
	"petal/placement"
)

// Two nodes may both be in service and not reach each other. A command that needs the
// unreachable server can't be carried out here, but any node that reaches both can do it:
//
//	the command               ends its session, so that the initiator goes elsewhere;
//	                          after ErrBusy it would ask this node again
//	with the next renewal     the node tells the leader which servers it does not reach
//	with the lease            the leader says whether another node reaches more. If so,
//	                          this one closes its portals until it reaches all again
type Isolation struct {
	*base
	coord *volume.Coordinator

	mu       sync.Mutex
	from     []placement.NodeID // the unreachable nodes for which the portals are closed
	watchers []func()
}

// unreached are the servers with data that have a lease and that this node has not
// reached for a while.
func (x *Isolation) unreached() (out []placement.NodeID) {
	if x.opt.Witness { // it has no portals
		return nil
	}
	for _, v := range x.State().DataNodes() {
		if v.ID != x.self && x.coord.Isolated(v.ID) {
			out = append(out, v.ID)
		}
	}
	return out
}

// leasesChanged is called with each lease of this node: ids are the servers that have one,
// and better says that another node reaches more of them.
func (x *Isolation) leasesChanged(ids []placement.NodeID, better bool) {
	x.coord.SetLive(ids)
	lost := x.unreached()
	x.mu.Lock()
	was := x.from
	if x.from = nil; better {
		x.from = lost
	}
	same := slices.Equal(was, x.from)
	watchers := x.watchers
	is := x.from
	x.mu.Unlock()
	if same {
		return
	}
	at := x.env.Wall().UTC().Format(time.TimeOnly) // without it the log takes a second outage for a repetition, and drops it
	if len(is) > 0 {
		x.logEvent(meta.CutOffBegan, fmt.Sprintf("%s does not reach %s, although another node does: it closed its portals at %s UTC",
			x.opt.Name, strings.Join(x.nodeNames(is), " and "), at), nil)
	} else {
		x.logEvent(meta.CutOffEnded, fmt.Sprintf("%s reaches %s again, or no other node does: it opened its portals at %s UTC",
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

// From names the servers that are in service and that another node reaches, but
// this one has not reached for longer than a lease lasts. While there are any, this node
// should serve no initiators.
func (x *Isolation) From() []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.nodeNames(x.from)
}

// Watch registers f to be called after From has changed. It must return soon.
func (x *Isolation) Watch(f func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.watchers = append(x.watchers, f)
}
