package appliance

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/target"
)

// Status returns the state of the node.
func (a *appliance) Status(context.Context) (api.Status, error) {
	state, n := a.node.State(), a.node.Status()
	agreed := a.clusterStatus(state)
	out := api.Status{
		Node: nodeName(state, a), Version: Version, State: "ok", ClusterID: uuid(state.ClusterID()), Incarnation: n.Incarnation,
		PID: os.Getpid(), Started: a.started, RecoveryMS: float64(a.recovery.Microseconds()) / 1000,
		Portals: []api.Portal{}, Bricks: []api.Brick{}, Cluster: agreed, Unhealthy: health.Unwell(state, agreed.Quorum),
		Cache:  api.Cache{Used: n.Cache.Used, Budget: n.Cache.Budget, Hits: n.Cache.Hits, Misses: n.Cache.Misses},
		Config: a.conf.Source.File, Disks: len(state.Disks()), Snapshots: state.SnapshotCount(), Targets: len(state.Targets()), Sessions: len(a.server.Sessions()),
	}
	for _, p := range a.server.Portals() {
		out.Portals = append(out.Portals, describePortal(p, groupOf(p.TPGT)))
	}
	for _, b := range n.Bricks {
		out.Bricks = append(out.Bricks, describeBrick(b))
	}
	facts := a.facts(state, agreed, n.Bricks)
	out.Resync, out.Problems = facts.Resync, health.Problems(state, facts)
	out.Scrub, facts.Scrub.Findings = &facts.Scrub, nil
	if len(out.Problems) > 0 {
		out.State = "degraded"
		if !agreed.Lease {
			out.State = "suspended"
		}
	} else {
		out.Problems = []string{}
	}
	select {
	case <-a.draining:
		out.State = "draining"
	default:
	}
	return out, nil
}

// facts gathers what package health needs to know about this node.
func (a *appliance) facts(s *meta.State, c api.Cluster, bricks []cluster.BrickStatus) health.Facts {
	now := time.Now()
	f := health.Facts{
		Now: now, Started: a.started, Replace: Times(a.conf.Time).Replace, Cluster: c,
		Resync: a.resync(), Scrub: describeScrub(s, a.started, now), NotServed: a.exports.Problems(),
		Other:      slices.Concat(offerProblems(s), certificateProblems(a.admin.certificate.Load()), a.notifyProblems()),
		Superseded: a.node.Superseded(), Removed: a.node.Removed(),
	}
	for _, p := range []*string{a.refused.Load(), a.unheard.Load()} {
		if p != nil {
			f.Other = append(f.Other, *p)
		}
	}
	for _, b := range bricks {
		x := health.Brick{Path: b.Path, Available: b.Available, Total: b.Total, Kept: b.Kept}
		if !errors.Is(b.Failed, cluster.ErrOpening) {
			x.Failed = b.Failed
		}
		if !b.DamageOver {
			x.ChecksumErrors = b.ChecksumErrors
		}
		f.Bricks = append(f.Bricks, x)
	}
	return f
}

// nodeName returns the node's name in the cluster.
func nodeName(s *meta.State, a *appliance) string {
	if srv := s.Node(a.node.Self()); srv != nil {
		return srv.Name
	}
	return a.conf.Node.Name
}

func describePortal(p target.PortalInfo, group uint16) api.Portal {
	out := api.Portal{Listen: p.Address, Group: group, State: "closed"}
	if p.Listening {
		out.State = "listening"
	}
	if p.Err != nil {
		out.Error = p.Err.Error()
	}
	return out
}

func describeBrick(b cluster.BrickStatus) api.Brick {
	out := api.Brick{Path: b.Path, State: "ok", Direct: b.Direct, Used: b.Used, Available: b.Available, Total: b.Total,
		JournalUsed: b.JournalUsed, JournalCapacity: b.JournalCapacity, ChecksumErrors: b.ChecksumErrors}
	if b.Failed != nil {
		out.State, out.Error, out.Opening = "failed", b.Failed.Error(), errors.Is(b.Failed, cluster.ErrOpening)
	}
	return out
}

// usage returns the space that a disk occupies, in bytes.
func (a *appliance) usage(d *meta.Disk) (used uint64) {
	if v, err := a.node.Volume(d.ID); err == nil {
		used = v.Used()
	}
	return used
}
