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
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// A transfer fails if the other cluster accepts no data for replicateTimeout.
const replicateTimeout = 5 * time.Minute

// replicator keeps replicas in other clusters up to date. It reads what to send from the cluster state and asks the
// other cluster what has arrived, so any node can continue its work.
type replicator struct {
	node   *cluster.Node
	log    *slog.Logger
	routes *routes
}

// ReplicationJob returns the job that sends snapshots to other clusters. The job stores its failures in the
// plans.Replication, where nodes of petal 0.2 also find them. The job runner must therefore not report them a
// second time.
func ReplicationJob(node *cluster.Node, log *slog.Logger) job.Job {
	return job.Job{Name: "replication", Items: replicator{node, log, new(routes)}.items, Every: time.Second,
		Pause: 5 * time.Second, MaxPause: 10 * time.Minute, ReportAfter: job.Never}
}

// items returns one job item for each replication. The item's Key holds the replication's settings, so changing them
// interrupts a running transfer. The item's Version is the cut to send, so a failed item is retried without a pause
// when a newer cut appears.
func (r replicator) items() (items []job.Item) {
	state := r.node.State()
	for _, x := range state.Replications() {
		subject := fmt.Sprintf("replication/%x", x.Disks[0])
		item := job.Item{Subject: subject, Lane: subject, Key: settingsOf(x), Idle: true,
			Name: "the replication of " + phrase.Named("disk", health.DiskNames(state, x.Disks)),
			Run:  func(t *job.Task) error { return r.run(t, x) }}
		if cut := unsentCut(state, x); cut != nil {
			item.Idle, item.Version = false, cut[0].Cut
		}
		items = append(items, item)
	}
	return items
}

// settingsOf returns the settings of a replication as a comparable value.
func settingsOf(x *plans.Replication) string {
	return fmt.Sprintf("%x %q %q %x %d %q %q %q %d", x.Disks, x.Names, x.To, x.Token, x.Keep, x.Scheme, x.Class, x.SealedClass, x.Limit)
}

// requestOf returns the options with which a replication sends its streams.
func requestOf(x *plans.Replication) api.Receive {
	return api.Receive{Replica: true, Scheme: x.Scheme, Class: x.Class, SealedClass: x.SealedClass, Keep: x.Keep}
}

// unsentCut returns the latest snapshots that were taken of all of a replication's disks at the same moment.
// It returns nil if they have already been sent.
func unsentCut(s *meta.State, x *plans.Replication) []*disks.Snapshot {
	if cut := LatestCut(s, x.Disks); cut != nil && cut[0].Cut != x.Sent {
		return cut
	}
	return nil
}

// canResume reports whether the next attempt should send the same cut again. It should unless err shows that
// the other cluster has refused that cut.
func canResume(err error) bool {
	kind := errorKind(err)
	return kind == "" || kind == api.Unreachable || kind == api.Unavailable
}

// run sends one cut, and records the outcome in the cluster state.
func (r replicator) run(t *job.Task, listed *plans.Replication) error {
	ctx, state := t.Context(), r.node.State()
	x := state.Replication(listed.Disks[0])
	if x == nil || settingsOf(x) != settingsOf(listed) {
		return job.ErrInterrupted
	}
	work := shipment{progress: x.Replicated, latest: unsentCut(state, x)}
	if work.latest != nil && canResume(t.LastError()) {
		work.begun = cutsOf(state, x.Disks, x.Sending)
	}
	work.record = func(now plans.Replicated) error { return r.node.Submit(ctx, x.Note(now)) }
	work.send = func(cut []*disks.Snapshot) error {
		err := r.send(t, x, cut)
		if err == nil {
			r.log.Info("replicated", "disks", x.Names, "snapshot", cut[0].Name, "to", x.To)
		} else if ctx.Err() == nil {
			r.log.Warn("not replicated; trying again", "disks", x.Names, "snapshot", cut[0].Name, "to", x.To, "error", err)
		}
		return err
	}
	return work.attempt(t)
}

// send sends all snapshots of a cut, and then deletes the surplus snapshots of the replicas. With a token that has the
// role replica, the other cluster deletes them instead.
func (r replicator) send(t *job.Task, x *plans.Replication, cut []*disks.Snapshot) error {
	ctx := t.Context()
	remote, status, err := connect(ctx, r.node, x)
	if err != nil {
		return err
	}
	if x.Uncounted {
		if x, err = r.count(ctx, remote, x); err != nil {
			return err
		}
	}
	limit := bandwidth{x.Limit, r.routes.to(status.Cluster.ID)}
	for i, snapshot := range cut {
		if !snapshot.LostSince.IsZero() && !change.TravellingLoss.In(status.Cluster.Release) {
			return errCannotMark
		}
		progress := progressOf(t, cut, i)
		replica, err := findReplica(ctx, remote, status, x.Names[i], requestOf(x))
		if err == nil {
			err = sendSnapshot(ctx, r.node, remote, snapshot, x.Names[i], replica != nil, requestOf(x), limit, progress)
		}
		if err != nil {
			return err
		}
	}
	if onlyAdds(status) {
		return nil
	}
	for i, name := range x.Names {
		if err := pruneReplica(ctx, remote, name, x.Keep, ContentsID(cut[i])); err != nil {
			return err
		}
	}
	return nil
}

// count records how many snapshots the replicas hold, which delays a lower Keep. It returns the resulting settings.
func (r replicator) count(ctx context.Context, remote *api.Client, x *plans.Replication) (*plans.Replication, error) {
	held, err := heldAt(ctx, remote, x)
	if err != nil {
		return nil, err
	}
	note := x.Note(cmp.Or(r.node.State().Replication(x.Disks[0]), x).Replicated)
	note.Held = new(uint32(held))
	counted := *x
	counted.Keep = max(x.Keep, min(held, disks.MaxKeep))
	return &counted, apierr.From(r.node.Submit(ctx, note))
}

// connect returns a client for the first node of the other cluster that answers, and that node's status.
func connect(ctx context.Context, node *cluster.Node, x *plans.Replication) (*api.Client, api.Status, error) {
	token, err := node.ReplicationToken(x)
	if err != nil {
		return nil, api.Status{}, apierr.From(err)
	}
	return connectTo(ctx, x.To, token)
}

func connectTo(ctx context.Context, addresses []string, token string) (*api.Client, api.Status, error) {
	var first error
	for _, to := range addresses {
		remote, err := api.NewRemoteClient(to, token)
		if err != nil {
			return nil, api.Status{}, err
		}
		status, err := remote.Status(ctx)
		if err == nil {
			return remote, status, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, api.Status{}, first
}

// onlyAdds reports whether the token with which a status was fetched has the role replica.
func onlyAdds(s api.Status) bool { return s.Access != nil && s.Access.Role == api.Replica }

// WithStrongTokens returns the replications whose tokens can delete disks in the other cluster. It asks the other
// clusters, and leaves out those that do not answer within a few seconds.
func WithStrongTokens(ctx context.Context, node *cluster.Node) []*plans.Replication {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	list := node.State().Replications()
	var all sync.WaitGroup
	for i, x := range list {
		all.Go(func() {
			if _, status, err := connect(ctx, node, x); err != nil || onlyAdds(status) {
				list[i] = nil
			}
		})
	}
	all.Wait()
	return slices.DeleteFunc(list, func(x *plans.Replication) bool { return x == nil })
}

// sendSnapshot updates a replica to snapshot x. It sends the changes since the latest common snapshot, or all
// data if the replica does not exist.
func sendSnapshot(ctx context.Context, node *cluster.Node, remote *api.Client, x *disks.Snapshot, name string, exists bool, ask api.Receive,
	limit bandwidth, progress progressFunc) (err error) {
	state := node.State()
	d := state.DiskByID(x.Disk)
	if d == nil {
		return apierr.NoDisk(name)
	}
	var base *disks.Snapshot
	since := ""
	var has []api.Snapshot
	if exists {
		ask.Class, ask.SealedClass = "", "" // the replica keeps its classes, and the requested ones may have been renamed
		if has, err = remote.Snapshots(ctx, name); err != nil {
			return err
		}
		base = baseOf(state, x, has)
		if base == nil && cannotFollow(has, x) {
			return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the replica %q has no snapshot in common with disk %q", name, d.Name),
				Advice: fmt.Sprintf("start a new replica: repeat `petal replicate set` for %s with --as NEW-NAME, then delete the old replica", d.Name)}
		}
		if base != nil {
			since = ContentsID(base)
		}
	}
	from, err := remote.Reached(ctx, name, api.Reached{ID: ContentsID(x), Since: since, Class: ask.Class, SealedClass: ask.SealedClass})
	if err != nil {
		return err
	}
	if from.Offset == 0 && hasContents(has, x) {
		base = x // the disk was rolled back, and the replica follows on a stream without data
	}
	send := func(ctx context.Context, w io.Writer) error {
		return sendSince(ctx, node, "replication", x, base, from.Offset, true, w, progress)
	}
	return explainUsedName(pipe(ctx, remote, name, ask, limit, send), has, x)
}

// findReplica returns a replica in the other cluster, or nil if it does not exist yet. It fails if the name belongs to an
// ordinary disk, or if that cluster cannot give a new replica the requested classes.
func findReplica(ctx context.Context, remote *api.Client, status api.Status, name string, ask api.Receive) (*api.Disk, error) {
	d, err := remote.Disk(ctx, name)
	switch {
	case errorKind(err) == api.NotFound:
		return nil, checkClasses(ctx, remote, status, name, ask)
	case err != nil:
		return nil, err
	case !d.Replica:
		err := disks.RefuseTaken(name)
		return nil, &api.Error{Kind: api.InUse, Message: "the other cluster: " + err.Error(), Advice: phrase.HintOf(err)}
	}
	return &d, nil
}

// checkClasses returns an error unless the other cluster has the classes that are requested for a new replica.
func checkClasses(ctx context.Context, remote *api.Client, status api.Status, name string, ask api.Receive) error {
	if ask.Class+ask.SealedClass == "" {
		return nil
	}
	if !change.DriveClasses.In(status.Cluster.Release) { // it would ignore the request
		return &api.Error{Kind: api.Invalid, Message: "the other cluster has nodes older than petal 0.3, so it cannot put a replica into a class",
			Advice: "upgrade all its nodes, or repeat `petal replicate set` without --class and --sealed-class"}
	}
	_, err := remote.Reached(ctx, name, api.Reached{Class: ask.Class, SealedClass: ask.SealedClass})
	if errorKind(err) == api.NotFound {
		return &api.Error{Kind: api.NotFound, Message: "the other cluster: " + err.Error(),
			Advice: "add bricks of that class there, or repeat `petal replicate set` with a class that `petal drive class list` shows there"}
	}
	return err
}

func hasContents(list []api.Snapshot, x *disks.Snapshot) bool {
	id := ContentsID(x)
	return slices.ContainsFunc(list, func(s api.Snapshot) bool { return s.Contents == id })
}

// cannotFollow reports whether a replica is unable to receive x, given that it has no snapshot on which x is based.
// The first argument lists the replica's snapshots. Even without such a base, the replica can receive x in two cases:
// if it already has x, or if it has no snapshots because its first stream was interrupted in the last step.
func cannotFollow(has []api.Snapshot, x *disks.Snapshot) bool {
	return len(has) > 0 && !hasContents(has, x)
}

// baseOf returns the latest ancestor of x that is in list, or nil.
func baseOf(s *meta.State, x *disks.Snapshot, list []api.Snapshot) *disks.Snapshot {
	for _, base := range snapshotsUpTo(s, x.Disk, x.Family, x.Epoch) {
		if base != x && hasContents(list, base) {
			return base
		}
	}
	return nil
}

// errRemoteComplete stops a stream when the other cluster needs no more of it.
var errRemoteComplete error = &api.Error{Kind: api.Exists, Message: "the other cluster already has the snapshot"}

// pipe calls the function send to produce a stream, and passes that stream to a replica in the other cluster.
func pipe(ctx context.Context, remote *api.Client, name string, ask api.Receive, limit bandwidth, send func(context.Context, io.Writer) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r, w := io.Pipe()
	var all sync.WaitGroup
	var failed error
	all.Go(func() {
		failed = send(ctx, w)
		w.CloseWithError(failed)
	})
	silent := time.AfterFunc(replicateTimeout, func() {
		cancel(&api.Error{Kind: api.Unreachable, Message: fmt.Sprintf("the other cluster has accepted no data for %v", replicateTimeout),
			Advice: "check its nodes and the network"})
	})
	defer silent.Stop()
	_, err := remote.Receive(ctx, name, ask, &watchdogReader{limit.limit(ctx, r), silent})
	ended := cmp.Or(err, errRemoteComplete)
	r.CloseWithError(ended)
	all.Wait()
	if failed != nil && failed != ended {
		return failed // prefer the sender's error, because the other cluster can only report that the stream has stopped
	}
	return err
}

type watchdogReader struct {
	r     io.Reader
	timer *time.Timer
}

func (m *watchdogReader) Read(b []byte) (int, error) {
	m.timer.Reset(replicateTimeout)
	return m.r.Read(b)
}

// pruneReplica deletes the oldest snapshots that a replica has received, until their number is down to the argument
// keep. It never deletes the snapshot that holds the replica's current contents. After a rollback, that snapshot is
// not necessarily the newest one. It also keeps those of keptForLoss, in addition to the others.
func pruneReplica(ctx context.Context, remote *api.Client, name string, keep int, current string) error {
	ctx, cancel := context.WithTimeout(ctx, replicateTimeout) // the client has no timeout for changes
	defer cancel()
	all, err := remote.Snapshots(ctx, name)
	if err != nil {
		return err
	}
	sent := slices.DeleteFunc(all, func(x api.Snapshot) bool { return x.Labels["received"] == "" })
	spared := keptForLoss(sent, func(x api.Snapshot) bool { return x.Labels[lossKey] != "" },
		func(x api.Snapshot) time.Duration { return time.Since(x.Created) })
	sent = slices.DeleteFunc(sent, func(x api.Snapshot) bool { return x.Contents == current })
	for _, x := range sent[:max(0, len(sent)-(keep-1))] {
		if slices.ContainsFunc(spared, func(y api.Snapshot) bool { return y.Name == x.Name }) {
			continue
		}
		err := remote.DeleteSnapshot(api.IfVersion(ctx, x.Contents), name, x.Name) // after a takeover, another disk can take the name
		if err != nil && errorKind(err) != api.InUse && errorKind(err) != api.NotFound {
			return err
		}
	}
	return nil
}

// HeldSnapshots returns the most snapshots that one of the existing replicas of x holds, apart from those that
// are locked or released. A lower x.Keep would delete some of them. x need not be set up yet.
func HeldSnapshots(ctx context.Context, x *plans.Replication, token string) (most int, _ error) {
	remote, _, err := connectTo(ctx, x.To, token)
	if remote == nil {
		return 0, err
	}
	return heldAt(ctx, remote, x)
}

func heldAt(ctx context.Context, remote *api.Client, x *plans.Replication) (most int, _ error) {
	for _, name := range x.Names {
		all, err := remote.Snapshots(ctx, name)
		if err != nil && errorKind(err) != api.NotFound {
			return 0, err
		}
		held := slices.DeleteFunc(all, func(x api.Snapshot) bool {
			return x.Labels["received"] == "" || x.Expires != nil || x.LockedUntil != nil
		})
		most = max(most, len(held))
	}
	return most, nil
}

// CheckReplication checks that the other cluster is reachable and would accept the replicas. It warns of replicas that
// exist in other classes than the requested ones.
func CheckReplication(ctx context.Context, node *cluster.Node, x *plans.Replication) error {
	remote, status, err := connect(ctx, node, x)
	if err != nil {
		return err
	}
	if !change.Guards.In(status.Cluster.Release) {
		api.Warn(ctx, "the other cluster has nodes older than petal 0.3, so its replicas do not get the access rules of these disks: "+
			"upgrade the other cluster, or set the access rules by hand after a takeover")
	} else if !onlyAdds(status) {
		api.Warn(ctx, "this token can delete disks in the other cluster, so an intruder in this cluster could destroy the replicas too: "+
			"use a token from `petal auth token create NAME --role replica`")
	}
	for _, name := range x.Names {
		d, err := findReplica(ctx, remote, status, name, requestOf(x))
		if err != nil {
			return err
		}
		if d != nil && !isIn(*d, requestOf(x)) {
			api.Warn(ctx, fmt.Sprintf("the replica %q exists already, and stays in class %s: "+
				"to start a new replica in the requested class, repeat the command with --as NEW-NAME", name, d.ClassText()))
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

// explainUsedName gives a clearer error if the other cluster runs petal 0.2 and has refused a snapshot
// because the replica already has one of that name. It returns other errors unchanged.
func explainUsedName(err error, has []api.Snapshot, x *disks.Snapshot) error {
	if errorKind(err) == api.Exists {
		for _, old := range has {
			if old.Name == x.Name && old.Contents != ContentsID(x) {
				return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("the other cluster already has a different snapshot named %s, "+
					"and its version of petal cannot rename snapshots", old),
					Advice: "upgrade all nodes of the other cluster; until then, create a snapshot with a new name, or delete the earlier snapshot"}
			}
		}
	}
	return err
}
