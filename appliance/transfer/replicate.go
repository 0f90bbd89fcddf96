package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
)

// replicator keeps replicas in other clusters up to date while this node is responsible for replication. It
// reads what to send from the cluster state and asks the other cluster what has arrived, so any node can
// continue its work.
type replicator struct {
	node *cluster.Node
	log  *slog.Logger
	jobs map[meta.ID]*replicateJob // by the first disk
}

// replicateJob is one attempt to send a cut, the snapshots of a replication's disks from one moment.
type replicateJob struct {
	*meta.Replication // as at the start of the job
	stop              context.CancelFunc
	ended             chan struct{}

	// These are valid after ended is closed.
	err    error
	next   time.Time // time of the next attempt
	latest meta.ID   // the latest cut at the start; a newer one ends the pause
}

// The replicator polls the state every replicatePoll. The pause after a failure doubles from replicatePause
// to replicateMaxPause. A transfer fails if the other cluster accepts no data for replicateTimeout.
const (
	replicatePoll     = time.Second
	replicatePause    = 5 * time.Second
	replicateMaxPause = 10 * time.Minute
	replicateTimeout  = 5 * time.Minute
)

// Replicate sends snapshots to other clusters until ctx ends. Every node runs it, and one is active at a
// time.
func Replicate(ctx context.Context, node *cluster.Node, log *slog.Logger) {
	r := &replicator{node: node, log: log, jobs: map[meta.ID]*replicateJob{}}
	ticker := time.NewTicker(replicatePoll)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			r.poll(ctx)
		case <-ctx.Done():
			for _, j := range r.jobs {
				<-j.ended
			}
			return
		}
	}
}

// poll starts the jobs that are due, and stops those whose replication has changed or was removed.
func (r *replicator) poll(ctx context.Context) {
	state, mine := r.node.State(), r.node.Replicates()
	for id, j := range r.jobs {
		if x := state.Replication(id); !mine || x == nil || !j.isFor(x) {
			j.stop()
			<-j.ended
			delete(r.jobs, id)
		}
	}
	if !mine {
		return
	}
	for _, x := range state.Replications() {
		cut := LatestCut(state, x.Disks)
		if cut == nil || cut[0].Cut == x.Sent {
			continue
		}
		last := r.jobs[x.Disks[0]]
		if last != nil && !last.isDue(cut[0].Cut) {
			continue
		}
		j := &replicateJob{Replication: x, ended: make(chan struct{}), latest: cut[0].Cut}
		if before := cutsOf(state, x.Disks, x.Sending); before != nil && (last == nil || last.canResume()) {
			cut = before
		}
		r.jobs[x.Disks[0]] = j
		var job context.Context
		job, j.stop = context.WithCancel(ctx)
		go func() {
			defer close(j.ended)
			defer j.stop()
			j.run(job, r.node, r.log, cut)
		}()
	}
}

// isFor reports whether the job still matches the settings of a replication.
func (j *replicateJob) isFor(x *meta.Replication) bool {
	return slices.Equal(j.Disks, x.Disks) && slices.Equal(j.Names, x.Names) && slices.Equal(j.To, x.To) &&
		slices.Equal(j.Token, x.Token) && j.Keep == x.Keep && j.Scheme == x.Scheme
}

// isDue reports whether the job has ended and another attempt is due. A newer cut makes it due immediately.
func (j *replicateJob) isDue(latest meta.ID) bool {
	select {
	case <-j.ended:
		return j.err == nil || latest != j.latest || !time.Now().Before(j.next)
	default:
		return false
	}
}

// canResume reports whether the next attempt should send the same cut, because the other cluster has not
// refused it.
func (j *replicateJob) canResume() bool {
	kind := errorKind(j.err)
	return kind == "" || kind == api.Unreachable || kind == api.Unavailable
}

// cutsOf returns the snapshots of disks that belong to a cut, or nil if a disk has none.
func cutsOf(s *meta.State, disks []meta.ID, cut meta.ID) (out []*meta.Snapshot) {
	for _, id := range disks {
		x := health.SnapshotOfCut(s, id, cut)
		if x == nil {
			return nil
		}
		out = append(out, x)
	}
	return out
}

// run sends one cut, and records the outcome in the cluster state.
func (j *replicateJob) run(ctx context.Context, node *cluster.Node, log *slog.Logger, cut []*meta.Snapshot) {
	now := j.Replicated
	if now.Sending != cut[0].Cut { // record it first, so that retention keeps the snapshots
		now.Sending = cut[0].Cut
		if j.err = node.Submit(ctx, j.Replication.Note(now)); j.err != nil {
			return
		}
	}
	if j.err = j.send(ctx, node, cut); ctx.Err() != nil {
		return // another node continues
	}
	if j.err == nil {
		now = meta.Replicated{Sent: cut[0].Cut, SentAt: time.Now()}
		log.Info("replicated", "disks", j.Names, "snapshot", cut[0].Name, "to", j.To)
	} else {
		now.Failed, now.Advice, now.Failures = j.err.Error(), meta.HintOf(j.err), now.Failures+1
		if now.Since.IsZero() {
			now.Since = time.Now()
		}
		pause := min(replicatePause<<min(now.Failures-1, 16), replicateMaxPause)
		j.next = time.Now().Add(pause)
		log.Warn("not replicated; trying again", "disks", j.Names, "snapshot", cut[0].Name, "to", j.To, "pause", pause, "error", j.err)
	}
	if err := node.Submit(ctx, j.Replication.Note(now)); err != nil {
		j.err = cmp.Or(j.err, err)
	}
}

// send sends all snapshots of a cut, and then deletes the surplus snapshots of the replicas.
func (j *replicateJob) send(ctx context.Context, node *cluster.Node, cut []*meta.Snapshot) error {
	remote, err := connect(ctx, node, j.Replication)
	if err != nil {
		return err
	}
	for i, x := range cut {
		if err := sendSnapshot(ctx, node, remote, x, j.Names[i], j.Scheme); err != nil {
			return err
		}
	}
	for i, name := range j.Names {
		if err := pruneReplica(ctx, remote, name, j.Keep, ContentsID(cut[i])); err != nil {
			return err
		}
	}
	return nil
}

// connect returns a client for the first node of the other cluster that answers.
func connect(ctx context.Context, node *cluster.Node, x *meta.Replication) (*api.Client, error) {
	token, err := node.ReplicationToken(x)
	if err != nil {
		return nil, apierr.From(err)
	}
	var first error
	for _, to := range x.To {
		remote, err := api.NewRemoteClient(to, token)
		if err != nil {
			return nil, err
		}
		if _, err = remote.Status(ctx); err == nil {
			return remote, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, first
}

// sendSnapshot updates a replica to snapshot x. It sends the changes since the latest common snapshot, or all
// data if the replica does not exist.
func sendSnapshot(ctx context.Context, node *cluster.Node, remote *api.Client, x *meta.Snapshot, name, scheme string) error {
	state := node.State()
	d := state.DiskByID(x.Disk)
	if d == nil {
		return apierr.NoDisk(name)
	}
	of, since := api.Contents{Snapshot: x.Name}, ""
	found, err := hasReplica(ctx, remote, name)
	if err != nil {
		return err
	}
	var has []api.Snapshot
	if found {
		if has, err = remote.Snapshots(ctx, name); err != nil {
			return err
		}
		base := baseOf(state, x, has)
		if base == nil && cannotFollow(has, x) {
			return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the replica %q has no snapshot in common with disk %q", name, d.Name),
				Advice: fmt.Sprintf("start a new replica: repeat `petal replicate set` for %s with --as NEW-NAME, then delete the old replica", d.Name)}
		}
		if base != nil {
			of.Since, since = base.Name, ContentsID(base)
		}
	}
	from, err := remote.Reached(ctx, name, api.Reached{ID: ContentsID(x), Since: since})
	if err != nil {
		return err
	}
	return explainUsedName(pipe(ctx, node, remote, d.Name, name, scheme, of, from.Offset), has, x)
}

// hasReplica reports whether the other cluster has the replica. It fails if the name belongs to an ordinary
// disk.
func hasReplica(ctx context.Context, remote *api.Client, name string) (bool, error) {
	d, err := remote.Disk(ctx, name)
	switch {
	case errorKind(err) == api.NotFound:
		return false, nil
	case err != nil:
		return false, err
	case !d.Replica:
		err := meta.RefuseTaken(name)
		return false, &api.Error{Kind: api.InUse, Message: "the other cluster: " + err.Error(), Advice: meta.HintOf(err)}
	}
	return true, nil
}

func hasContents(list []api.Snapshot, x *meta.Snapshot) bool {
	id := ContentsID(x)
	return slices.ContainsFunc(list, func(s api.Snapshot) bool { return s.Contents == id })
}

// cannotFollow reports whether a replica without a common base cannot receive x. It can if it already has x,
// or if it has no snapshots because its first stream was interrupted in the last step.
func cannotFollow(has []api.Snapshot, x *meta.Snapshot) bool {
	return len(has) > 0 && !hasContents(has, x)
}

// baseOf returns the latest ancestor of x that is in list, or nil.
func baseOf(s *meta.State, x *meta.Snapshot, list []api.Snapshot) *meta.Snapshot {
	for _, base := range snapshotsUpTo(s, x.Disk, x.Family, x.Epoch) {
		if base != x && hasContents(list, base) {
			return base
		}
	}
	return nil
}

// errRemoteComplete stops a stream when the other cluster needs no more of it.
var errRemoteComplete error = &api.Error{Kind: api.Exists, Message: "the other cluster already has the snapshot"}

// pipe streams a snapshot to the other cluster, beginning at offset from.
func pipe(ctx context.Context, node *cluster.Node, remote *api.Client, disk, name, scheme string, of api.Contents, from uint64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r, w := io.Pipe()
	var all sync.WaitGroup
	var failed error
	all.Go(func() {
		failed = Send(ctx, node, disk, of, from, true, w)
		w.CloseWithError(failed)
	})
	silent := time.AfterFunc(replicateTimeout, func() {
		cancel(&api.Error{Kind: api.Unreachable, Message: fmt.Sprintf("the other cluster has accepted no data for %v", replicateTimeout),
			Advice: "check its nodes and the network"})
	})
	defer silent.Stop()
	_, err := remote.Receive(ctx, name, api.Receive{Replica: true, Scheme: scheme}, &watchdogReader{r, silent})
	ended := cmp.Or(err, errRemoteComplete)
	r.CloseWithError(ended)
	all.Wait()
	if failed != nil && failed != ended {
		return failed // the other cluster only sees that the stream has stopped
	}
	return err
}

// watchdogReader restarts a timer on each read.
type watchdogReader struct {
	r     io.Reader
	timer *time.Timer
}

func (m *watchdogReader) Read(b []byte) (int, error) {
	m.timer.Reset(replicateTimeout)
	return m.r.Read(b)
}

// pruneReplica deletes the oldest snapshots that a replica has received, until keep are left. The snapshot
// with the current contents always stays, because after a rollback it is not the newest.
func pruneReplica(ctx context.Context, remote *api.Client, name string, keep int, current string) error {
	ctx, cancel := context.WithTimeout(ctx, replicateTimeout) // the client has no timeout for changes
	defer cancel()
	all, err := remote.Snapshots(ctx, name)
	if err != nil {
		return err
	}
	sent := slices.DeleteFunc(all, func(x api.Snapshot) bool { return x.Labels["received"] == "" || x.Contents == current })
	for _, x := range sent[:max(0, len(sent)-(keep-1))] {
		if err := remote.DeleteSnapshot(ctx, name, x.Name); err != nil && errorKind(err) != api.InUse && errorKind(err) != api.NotFound {
			return err
		}
	}
	return nil
}

// CheckReplication checks that the other cluster is reachable and would accept the replicas.
func CheckReplication(ctx context.Context, node *cluster.Node, x *meta.Replication) error {
	remote, err := connect(ctx, node, x)
	if err != nil {
		return err
	}
	if status, err := remote.Status(ctx); err == nil && !meta.Guards.In(status.Cluster.Release) {
		api.Warn(ctx, "the other cluster has nodes older than petal 0.3, so its replicas do not get the access rules of these disks: "+
			"upgrade it, or give --to and set CHAP when you take over there")
	}
	for _, name := range x.Names {
		if _, err := hasReplica(ctx, remote, name); err != nil {
			return err
		}
	}
	return nil
}

// errorKind returns the kind of an error of the API, or "" for any other error.
func errorKind(err error) api.Kind {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e.Kind
	}
	return ""
}

// explainUsedName replaces the error with which petal 0.2 refuses a snapshot whose name the replica already
// uses. It returns other errors unchanged.
func explainUsedName(err error, has []api.Snapshot, x *meta.Snapshot) error {
	if errorKind(err) == api.Exists {
		for _, old := range has {
			if old.Name == x.Name && old.Contents != ContentsID(x) {
				return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("the other cluster has an earlier snapshot %s, and cannot rename it", old),
					Advice: "upgrade all its nodes; until then, make a snapshot with another name here, or delete that one there"}
			}
		}
	}
	return err
}
