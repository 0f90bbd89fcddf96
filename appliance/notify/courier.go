package notify

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/health"
	"petal/cluster/job"
)

// These are the intervals of a courier. The constants without a unit are multiples of the setting
// notify.gather.
const (
	lookEvery     = time.Second
	betweenSends  = 6               // minimum pause, so that a long burst of events does not become many messages
	longestRetry  = 30              // maximum pause after failures; the pause doubles after each failure
	turnLimit     = 3 * sendLimit   // how long other nodes wait for a sender that is up but does not finish
	quorumStagger = 5 * time.Minute // delays the report of a lost quorum by this much for each connected node with a lower number
)

// The limits of a courier, in events.
const (
	maxPending = 1000
	maxOwn     = 10
	skipAfter  = 200 // advance Progress after this many events that need no message, so that they do not count as missed when the log drops them
)

// courier sends the messages for one receiver of petal.toml, or for one Destination. Any goroutine may use the fields
// ownFailure and works. The courier's other mutable fields belong to the goroutine that runs the method look.
type courier struct {
	receiver
	name   string // of its Progress
	stored bool   // it works for the Destination of that name
	node   Node
	outage func() time.Duration
	log    *slog.Logger

	ownFailure atomic.Pointer[string] // why the events in ownWatch.own could not be delivered; nil if they were
	works      atomic.Bool            // a test message was delivered since the method look last ran

	conf        config.Notify // petal.toml when the method look last ran
	destination Destination   // likewise; zero unless the field stored is set
	backlog
	ownWatch
}

// backlog is a courier's position in the cluster's event log.
type backlog struct {
	turn    uint64    // Turn of the latest Progress
	changed time.Time // when this node first saw that Progress; zero if there is no reason to pause

	seen     uint64      // number of the last event that was examined
	sent     uint64      // number of the last event that this node delivered
	pending  []api.Event // unsent events up to seen
	since    time.Time   // when the oldest unsent event was found
	missed   uint64      // number of events that were dropped before they were sent
	missedTo uint64      // number of the last dropped event
}

// A fault is a condition in which a node cannot add events to the cluster's log, and so sends its own.
type fault struct {
	condition    health.Code
	kind         string // of its events
	began, ended string // the codes of its events
	text, relief string // their texts, after the name of the node
	extraDelay   time.Duration
}

var (
	duplicate = &fault{health.NodeDuplicate, "node-duplicate", "node-duplicate.began", "node-duplicate.ended",
		" runs twice, or was reverted to a snapshot; stop the process whose status reports that", " no longer runs twice", 0}
	noQuorum = &fault{health.NoQuorum, "quorum", "quorum.lost", "quorum.regained",
		" has lost the quorum and serves no disks", " has the quorum again", 0}
	noLease = &fault{health.NoLease, "no-lease", "no-lease.began", "no-lease.ended",
		" has no lease and serves no disks", " has a lease again", time.Minute} // normal after a start
)

// ownWatch tracks the faults of the node, and queues the events about them.
type ownWatch struct {
	faults   map[*fault]faultState
	own      []api.Event // unsent events about faults
	failures uint32
	tried    time.Time
}

type faultState struct {
	since    time.Time // zero while the node does not have the fault
	reported bool      // an event about its beginning is queued in own, or was delivered
}

// look runs the courier's job once, and sends a message if one is due. It returns the result of the delivery,
// or job.ErrInterrupted if no message was due.
func (c *courier) look(t *job.Task) error {
	conf := c.node.Config()
	if c.works.Swap(false) || !reflect.DeepEqual(conf, c.conf) { // the cause of a failure may be gone
		c.conf, c.changed, c.tried = conf, time.Time{}, time.Time{}
	}
	var wanted bool
	if c.destination, wanted = c.settings(conf); !wanted {
		c.ownWatch = ownWatch{}
		c.ownFailure.Store(nil)
		t.Recovered()
		return job.ErrInterrupted
	}
	v := c.node.View(c.name)
	share := c.share(v)
	if share.idle {
		c.ownWatch = ownWatch{}
		c.ownFailure.Store(nil)
	} else {
		c.watchFaults(v)
	}
	if len(c.own) == 0 && v.Progress.Failures == 0 { // another node may have delivered the message
		t.Recovered()
	}
	if len(c.own) > 0 && time.Since(c.tried) >= c.retryAfter(c.failures) {
		return c.sendOwn(t.Context())
	}
	if v.Quorum && v.Agrees {
		return c.sendEvents(t.Context(), v, share)
	}
	return job.ErrInterrupted
}

// settings returns the courier's Destination, if it works for one, and reports whether its receiver still exists.
func (c *courier) settings(conf config.Notify) (Destination, bool) {
	if !c.stored {
		return Destination{}, c.set(conf)
	}
	for _, d := range c.node.Destinations() {
		if d.Receiver == c.name {
			return d, true
		}
	}
	return Destination{}, false
}

// retryAfter returns the pause after a number of consecutive failures.
func (c *courier) retryAfter(failures uint32) time.Duration {
	return min(c.conf.Gather<<min(failures, 16)/2, longestRetry*c.conf.Gather)
}

// watchFaults queues an event in c.own when a fault has lasted for some time, and when it ends.
func (c *courier) watchFaults(v View) {
	if c.faults == nil {
		c.faults = map[*fault]faultState{}
	}
	c.watch(v, duplicate, v.Duplicate)
	c.watch(v, noQuorum, !v.Quorum)
	c.watch(v, noLease, v.Unleased && (v.Quorum && !v.Duplicate || c.faults[noLease].reported))
}

func (c *courier) watch(v View, f *fault, present bool) {
	add := func(at time.Time, code, text string) {
		name := c.node.Status().Node
		c.own = append(c.own[max(0, len(c.own)+1-maxOwn):], api.Event{Time: at, Kind: f.kind, Code: code, Node: name, Text: "node " + name + text,
			Attention: present, Resolved: !present, Subject: f.kind + " " + name, Condition: string(f.condition), Severity: f.condition.Severity()})
	}
	delay := c.outage() + c.conf.Gather + f.extraDelay
	if f == noQuorum { // the connected nodes have this fault too
		delay += time.Duration(v.Before) * quorumStagger
	}
	switch state := c.faults[f]; {
	case !present:
		if state.reported {
			add(time.Now(), f.ended, f.relief)
		}
		delete(c.faults, f)
	case v.Removed: // the administrator has removed the node on purpose
	case state.since.IsZero():
		c.faults[f] = faultState{since: time.Now()}
	case !state.reported && time.Since(state.since) >= delay:
		add(state.since, f.began, f.text)
		c.faults[f] = faultState{since: state.since, reported: true}
	}
}

func (c *courier) sendOwn(ctx context.Context) error {
	err := c.deliver(ctx, c.own, 0)
	if c.tried = time.Now(); err != nil {
		c.failures++
		c.ownFailure.Store(new(err.Error()))
		return err
	}
	c.own, c.failures = nil, 0
	c.ownFailure.Store(nil)
	return nil
}

func (c *courier) deliver(ctx context.Context, events []api.Event, missed uint64) error {
	m := newMessage(c.node.Status(), events, missed)
	var err error
	// If petal.toml has the address of the Destination, its settings come first. A wrong password from the API then does no harm.
	inFile := !c.stored || SameAddress(c.kind, c.conf, c.destination.Settings)
	if inFile {
		err = c.sendInTime(ctx, c.conf, m)
	}
	if !inFile || c.stored && c.kind == Mail && err != nil && !errors.As(err, new(partlyError)) {
		err = c.destination.send(ctx, c.receiver, m)
	}
	if errors.As(err, new(partlyError)) {
		c.log.Warn("a notification has not reached all recipients", "by", c.name, "id", m.ID, "err", err)
		return nil
	}
	if err == nil {
		c.log.Info("a notification was delivered", "by", c.name, "id", m.ID)
	} else if ctx.Err() == nil {
		c.log.Warn("a notification could not be delivered; trying again", "by", c.name, "err", err)
	}
	return err
}

// sendEvents takes the next step in delivering the cluster's events. Each step stores a new Progress in the cluster
// state. If the cluster refuses the change, for example because another node has taken the turn first, the next call
// starts over.
func (c *courier) sendEvents(ctx context.Context, v View, s share) error {
	p := v.Progress
	next := func(to Progress) bool {
		to.Turn = p.Turn + 1
		p = to
		return c.node.Agree(ctx, c.name, to) == nil
	}
	if p.Turn == 0 { // a new receiver gets no past events; a Destination without a Progress has just been dropped
		if !c.stored {
			next(Progress{Through: v.LastEvent})
		}
		return job.ErrInterrupted
	}
	if p.Turn != c.turn {
		c.turn, c.changed = p.Turn, time.Now()
	}
	c.collect(max(p.Through, c.sent), s.last)
	switch {
	case c.finished(p):
		c.node.Drop(ctx, c.name) // if this fails, the next call tries again
	case s.done > p.Through:
		next(Progress{Through: s.done})
	case c.sent > p.Through:
		next(Progress{Through: c.sent, Sender: v.Self})
	case c.since.IsZero():
		if c.seen >= p.Through+skipAfter || s.bounded && c.seen > p.Through {
			next(Progress{Through: c.seen})
		}
	case time.Since(c.since) < c.conf.Gather || time.Since(c.changed) < c.pause(v):
	case next(Progress{Through: p.Through, Sender: v.Self, Sending: true, Failures: p.Failures, Failed: p.Failed}):
		err := c.deliver(ctx, c.pending, c.missed)
		if err == nil {
			c.sent = c.seen
			next(Progress{Through: c.sent, Sender: v.Self})
		} else if ctx.Err() == nil {
			next(Progress{Through: p.Through, Sender: v.Self, Failures: p.Failures + 1, Failed: err.Error()})
		}
		return err
	}
	return job.ErrInterrupted
}

// pause returns how long a Progress must stay unchanged before this node takes the next turn.
func (c *courier) pause(v View) time.Duration {
	switch p := v.Progress; {
	case p.Sending && v.SenderUp && p.Sender != v.Self:
		return turnLimit
	case p.Sending || p.Sender == 0:
		return 0
	case p.Failures == 0:
		return betweenSends * c.conf.Gather
	case p.Sender == v.Self: // this node failed last; give another node, which may be able to reach the receiver, time to try first
		return c.retryAfter(p.Failures) + 2*c.conf.Gather
	default:
		return c.retryAfter(p.Failures)
	}
}

// collect updates c.pending from the event log. The events with numbers up to the parameter through need no
// more sending. Those after last are left for later.
func (c *courier) collect(through, last uint64) {
	c.pending = slices.DeleteFunc(c.pending, func(e api.Event) bool { return e.Number <= through || e.Number > last })
	if through >= c.missedTo {
		c.missed = 0
	}
	if len(c.pending) == 0 && c.missed == 0 {
		c.since = time.Time{}
	}
	if c.seen = max(min(c.seen, last), through); last <= c.seen {
		return
	}
	for _, e := range c.node.Events(c.seen) {
		if before := min(e.Number-1, last); before > c.seen {
			c.missed, c.missedTo, c.seen = c.missed+before-c.seen, before, before
		}
		if e.Number > last {
			break
		}
		if c.seen = e.Number; e.Attention || e.Resolved {
			c.pending = append(c.pending, e)
		}
	}
	if over := len(c.pending) - maxPending; over > 0 {
		c.missed, c.missedTo = c.missed+uint64(over), max(c.missedTo, c.pending[over-1].Number)
		c.pending = slices.Delete(c.pending, 0, over)
	}
	if c.since.IsZero() && (len(c.pending) > 0 || c.missed > 0) {
		c.since = time.Now()
	}
}
