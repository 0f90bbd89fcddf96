package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"os"
	"slices"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/export"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/query"
	"petal/placement"
	"petal/target"
)

// status reports the status and the events of a node.
type status struct{ *core }

// Status returns the state of the node.
func (a status) Status(ctx context.Context) (api.Status, error) {
	state, n := a.node.State(), a.node.Status()
	agreed := a.clusterStatus(state)
	out := api.Status{
		Node: a.monitor.NodeName(state), Version: a.process.Version, State: api.StatusOK,
		ClusterID: meta.UUID(state.ClusterID()), Incarnation: n.Incarnation,
		PID: os.Getpid(), Started: a.process.Started, RecoveryMS: float64(a.process.Recovery.Microseconds()) / 1000,
		Portals: []api.Portal{}, Bricks: []api.Brick{}, Problems: []string{}, Cluster: agreed, Unhealthy: health.Unwell(state, agreed.Quorum),
		Cache:  api.Cache{Used: n.Cache.Used, Budget: n.Cache.Budget, Hits: n.Cache.Hits, Misses: n.Cache.Misses},
		Config: a.conf.Source.File, Disks: len(state.Disks()), Snapshots: state.SnapshotCount(),
		Targets: len(state.Targets()), Sessions: len(a.server.Sessions()), Access: a.api.ownAccess(ctx),
		IQNBase: a.process.Config().ISCSI.IQNBase, UnusedBricks: n.UnusedBricks,
	}
	for _, p := range a.server.Portals() {
		out.Portals = append(out.Portals, describePortal(p, export.GroupOf(p.TPGT)))
	}
	facts := a.facts(state, agreed, n)
	for i, b := range n.Bricks {
		x := describeBrick(b)
		x.Drives = describeDrives(&facts.Bricks[i], facts.Now)
		out.Bricks = append(out.Bricks, x)
	}
	facts.Stored = a.stored(ctx, 0)
	problems := health.Problems(state, facts)
	out.Conditions = append(append([]api.Condition{}, problems...), health.Members(state, facts)...)
	out.Conditions = append(out.Conditions, health.Protection(state, facts.Now)...)
	for _, p := range problems {
		out.Problems = append(out.Problems, p.String())
	}
	out.Lost, out.Jobs = facts.Lost, slices.DeleteFunc(a.ownJobs(), func(j api.Job) bool { return j.Rate == 0 && j.Seconds == 0 })
	out.Resync, out.Scrub, facts.Scrub.Findings = facts.Resync, &facts.Scrub, nil
	if !agreed.Lease {
		out.State = api.StatusSuspended
	} else if len(problems) > 0 {
		out.State = api.StatusDegraded
	}
	select {
	case <-a.process.Stopping:
		out.State = api.StatusDraining
	default:
	}
	return out, nil
}

// facts gathers what package health needs to know about this node.
func (a status) facts(s *meta.State, c api.Cluster, own cluster.Status) health.Facts {
	now := a.node.Now()
	f := health.Facts{
		Self: a.node.Self(), Name: a.conf.Node.Name, Now: now, Started: a.process.Started, Replace: a.node.Times().Current().Replace, Cluster: c,
		Resync: a.resync(), Scrub: describeScrub(s, a.process.Started, now), Lost: health.Lost(s), Notified: a.notifier.Outcomes(),
		Superseded: a.node.Superseded(), Removed: a.node.Removed(), NotServed: a.exports.Problems(),
		Certificate: a.process.Certificate().Check(now), KeysExposed: own.KeysExposed,
		Sessions: health.SessionRoom{Count: a.server.SessionCount(), Max: target.MaxSessions, Files: own.FilesForSessions},
		Memory:   a.memory(own), Waiting: !a.node.Started(),
	}
	f.Surroundings = health.Surroundings{Dir: a.conf.Node.Dir, Unsaved: a.node.RaftStatus().Unsaved, Stopped: a.node.Failed()}
	if a.process.Addresses != nil {
		f.Surroundings.Unbound, f.Surroundings.NoClusterAddress = a.process.Addresses()
	}
	f.ReloadRefused, f.ConfigIgnored = a.process.ConfigProblems()
	for _, node := range s.Nodes() {
		if !a.isUp(node, c.Quorum) || a.node.Silent(node.ID) {
			f.Silent = append(f.Silent, node.ID)
		}
	}
	for _, t := range s.Targets() {
		if len(t.Nodes)+len(t.PortalGroups) > 0 && len(export.PortalsOf(s, t)) == 0 {
			f.Unoffered = append(f.Unoffered, t.Name)
		}
	}
	for _, j := range a.node.Jobs().Status() {
		if j.Growing > 0 || !j.Late.Due.IsZero() {
			f.Behind = append(f.Behind, health.JobBehind{Name: j.Name, Due: j.Late.Due, Left: j.Late.Left, Growing: j.Growing, Backlog: j.Backlog})
		}
	}
	for _, r := range a.server.Rivalries() {
		f.SharedNames = append(f.SharedNames, health.SharedName(r))
	}
	f.Bricks = a.watch.bricks(s, own)
	return f
}

func (a status) memory(own cluster.Status) health.MemoryRoom {
	stored := uint64(0)
	for _, b := range own.Bricks {
		stored += b.Used
	}
	resident, swapped := config.MemoryInUse()
	return health.MemoryRoom{Used: resident + swapped, Needed: a.conf.MemoryNeeded(stored), Total: config.Memory()}
}

// PeerConditions asks the other nodes for the conditions that only they can detect.
func (a status) PeerConditions(ctx context.Context) ([]api.Condition, error) {
	answers, out := query.Conditions.AskAll(ctx, a.node.Queries(), query.None{}), []api.Condition{}
	for _, node := range a.node.State().Nodes() {
		var own []api.Condition
		if json.Unmarshal(answers[node.ID], &own) == nil {
			out = append(out, own...)
		}
	}
	if a.hasQuorum() {
		health.BesideQuorum(out)
	}
	return out, nil
}

// A node reports at most maxOwnConditions conditions to another node. The text of each condition is shortened
// to maxConditionText bytes.
const maxOwnConditions, maxConditionText = 64, 1024

func (a status) answerConditions(query.None) []byte {
	s := a.node.State()
	own := health.Own(s, a.facts(s, a.clusterStatus(s), a.node.Status()))
	own = own[:min(len(own), maxOwnConditions)]
	for i := range own {
		own[i].Message = api.Excerpt(own[i].Message, maxConditionText)
	}
	answer, _ := json.Marshal(own) // it cannot fail
	return answer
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
		JournalUsed: b.JournalUsed, JournalCapacity: b.JournalCapacity, JournalDir: b.JournalDir, ChecksumErrors: b.ChecksumErrors,
		Encrypted: b.Encrypted, Locked: errors.Is(b.Failed, layout.ErrDriveLocked), JournalFailed: b.JournalFailed}
	if b.Failed != nil {
		out.State, out.Error, out.Opening = "failed", b.Failed.Error(), errors.Is(b.Failed, cluster.ErrOpening)
	}
	return out
}

// clusterStatus returns the state of the cluster as this node knows it.
func (a status) clusterStatus(s *meta.State) api.Cluster {
	agreed := a.node.RaftStatus()
	out := api.Cluster{ID: meta.UUID(s.ClusterID()), Name: s.Name(), Voters: []string{},
		Quorum: agreed.Quorum, Lease: a.node.Leased(), CutOff: a.node.Isolation.From(),
		Alone: a.conf.Cluster.Listen == "", Plain: a.conf.Cluster.Listen != "" && a.conf.Cluster.Plain, Release: s.Release(),
		TimeScale: describeTimeScale(s, a.node.Times()), Encrypted: s.RequiresEncryption()}
	if agreed.Leader != 0 {
		out.Leader = s.NameOf(agreed.Leader)
	}
	for _, id := range s.Conf().Voters {
		out.Voters = append(out.Voters, s.NameOf(id))
	}
	for _, node := range s.Nodes() {
		if out.Nodes++; node.Down.IsZero() && node.Incarnation > 0 && a.isUp(node, agreed.Quorum) {
			out.Up++
		}
	}
	return out
}

// resync lists the copies that this node is resyncing.
func (a status) resync() []api.Resync {
	out := []api.Resync{}
	for _, l := range a.node.Links() {
		if l.Missing == 0 && !l.Full {
			continue
		}
		r := api.Resync{Link: l.Link.String(), Left: l.Missing * placement.BlockSize, Copied: l.Copied * placement.BlockSize,
			Rate: float64(l.Rate), Unrecoverable: l.Unrecoverable * placement.BlockSize, Full: l.Full}
		if r.Rate > 0 {
			r.Seconds = float64(r.Left) / r.Rate
		}
		out = append(out, r)
	}
	return out
}

// The job list shows at most maxJobItems items per job, and maxJobText bytes per text.
const maxJobItems, maxJobText = 8, 512

// Jobs lists the background jobs of all nodes that answer.
func (a status) Jobs(ctx context.Context) (api.Jobs, error) {
	answers := query.Jobs.AskAll(ctx, a.node.Queries(), query.None{})
	out := api.Jobs{Jobs: a.ownJobs()}
	for _, node := range a.node.State().Nodes() {
		var jobs []api.Job
		if json.Unmarshal(answers[node.ID], &jobs) == nil {
			out.Jobs = append(out.Jobs, jobs...)
		} else if node.ID != a.node.Self() {
			out.Silent = append(out.Silent, node.Name)
		}
	}
	slices.Sort(out.Silent)
	slices.SortFunc(out.Jobs, func(x, y api.Job) int { return cmp.Or(cmp.Compare(x.Name, y.Name), cmp.Compare(x.Node, y.Node)) })
	return out, nil
}

func (a status) answerJobs(query.None) []byte {
	answer, _ := json.Marshal(a.ownJobs()) // after an error the answer is empty, and this node is listed as silent
	return answer
}

// ownJobs describes the jobs that this node runs at present.
func (a status) ownJobs() []api.Job {
	out, node := []api.Job{}, a.monitor.NodeName(a.node.State())
	for _, s := range a.node.Jobs().Status() {
		if s.Active {
			out = append(out, describeJob(node, s))
		}
	}
	return out
}

func describeJob(node string, s job.Status) api.Job {
	j := api.Job{Name: s.Name, Node: node, State: string(s.State)}
	if len(s.Items) > 0 {
		j.Done, j.Total, j.Seconds, j.Rate = s.Done, s.Total, math.Ceil(s.Left.Seconds()), math.Round(s.Rate)
	}
	if !s.LastSuccess.IsZero() {
		j.LastSuccess = &s.LastSuccess
	}
	if s.LastError != nil {
		j.LastFailure, j.LastError = &s.LastFailure, api.Excerpt(s.LastError.Error(), maxJobText)
	}
	for _, state := range []job.State{job.Failing, job.WaitingForSpace, job.Running, job.Paused} {
		for _, it := range s.Items {
			if it.State != state || len(j.Items) == maxJobItems {
				continue
			}
			x := api.JobItem{Subject: it.Subject, Name: api.Excerpt(it.Name, maxJobText), State: string(state), Hint: api.Excerpt(it.Hint, maxJobText)}
			if it.Total > 0 {
				x.Percent, x.Seconds = int(100*it.Done/it.Total), math.Ceil(it.Left.Seconds())
			}
			if it.Err != nil {
				x.Error = api.Excerpt(it.Err.Error(), maxJobText)
			}
			// Several items can have the same name, such as the items of one brick. List only the first of
			// them.
			if !slices.ContainsFunc(j.Items, func(other api.JobItem) bool { return other.Name == x.Name }) {
				j.Items = append(j.Items, x)
			}
		}
	}
	return j
}
