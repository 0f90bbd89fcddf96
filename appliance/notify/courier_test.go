package notify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/job"
	"petal/cluster/times"
)

// world is a cluster of three nodes and its webhook, in virtual time.
type world struct {
	t  *testing.T
	mu sync.Mutex

	events   []api.Event
	last     uint64
	progress Progress // of the webhook in petal.toml
	stored   []*storedWebhook
	nodes    [4]*testNode // from 1
	got      []*Message
	byURL    map[config.Secret]string // the spans of the messages that each webhook got
	attempts int
}

type testNode struct {
	duplicate, unleased bool

	w        *world
	id       uint32
	notifier *Notifier
	jobs     *job.Runner
	stop     func()

	conf                       config.Notify
	down, cut, before, removed bool
	// send, if not nil, decides the fate of a message. It is called without the lock.
	send func(context.Context) (delivered bool, err error)
}

func inWorld(t *testing.T, f func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, byURL: map[config.Secret]string{}}
		w.log(3, api.Event{Attention: true}) // older than the receiver
		for id := uint32(1); id <= 3; id++ {
			w.nodes[id] = &testNode{w: w, id: id, conf: config.Notify{Webhook: "x", Gather: config.DefaultGather}}
		}
		for _, n := range w.nodes[1:] {
			n.start()
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		f(w)
	})
}

func (w *world) do(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) each(f func(*testNode)) {
	w.do(func() {
		for _, n := range w.nodes[1:] {
			f(n)
		}
	})
}

func (w *world) log(count int, e api.Event) {
	w.do(func() {
		for range count {
			w.last++
			e.Number = w.last
			w.events = append(w.events[max(0, len(w.events)-999):], e)
		}
	})
}

// after lets time pass, and checks the messages that have arrived since the last call.
func (w *world) after(d time.Duration, want string) {
	w.t.Helper()
	time.Sleep(d)
	synctest.Wait() // a courier that is due at this instant must not run between the test's next steps
	var got []string
	w.do(func() {
		for _, m := range w.got {
			text := m.span()
			if len(m.Events) == 0 || m.Events[0].Number == 0 {
				text = m.Title
			}
			if m.More > 0 || m.Missed > 0 {
				text += fmt.Sprintf(" more %d missed %d", m.More, m.Missed)
			}
			got = append(got, text)
		}
		w.got = nil
	})
	if strings.Join(got, "; ") != want {
		w.t.Errorf("after %v: %q, want %q", d, got, want)
	}
}

func (w *world) wantFailure(want string) {
	w.t.Helper()
	for _, n := range w.nodes[1:] {
		if got := n.notifier.Outcomes(); !slices.Equal(got, []api.Notified{{Receiver: "webhook", Error: want}}) {
			w.t.Errorf("node %d says %v, want %q", n.id, got, want)
		}
	}
}

func (n *testNode) start() {
	n.notifier = New(n, func() time.Duration { return 2 * time.Second }, slog.New(slog.DiscardHandler))
	n.notifier.couriers[0].send = func(ctx context.Context, conf config.Notify, m *Message) (err error) {
		if conf.Webhook == deadURL {
			return errors.New("dead")
		}
		var send func(context.Context) (bool, error)
		n.w.do(func() { n.w.attempts++; send = n.send })
		delivered := true
		if time.Sleep(3 * time.Second); send != nil {
			delivered, err = send(ctx)
		}
		if delivered {
			n.w.do(func() { n.w.got = append(n.w.got, m); n.w.byURL[conf.Webhook] += " " + m.span() })
		}
		return err
	}
	n.jobs = job.New(job.Config{Context: context.Background(), Clock: virtualClock{}, Wall: time.Now, Log: slog.New(slog.DiscardHandler),
		Run: func(f func()) { f() }, Up: func(string) bool { return true }, Reports: noReports{t: n.w.t}})
	n.stop = n.jobs.Add(n.notifier.Job())
	n.w.t.Cleanup(func() { n.stop(); time.Sleep(lookEvery) }) // lets the coroutines that are about to start end
}

type virtualClock struct{}

func (virtualClock) Now() time.Duration { return time.Duration(time.Now().UnixNano()) }

func (virtualClock) AfterFunc(d time.Duration, f func()) times.Timer { return time.AfterFunc(d, f) }

// noReports fails the test if the runner reports a failure, which would be another event to deliver.
type noReports struct {
	job.Reports
	t *testing.T
}

func (noReports) Subjects(string) []string { return nil }
func (r noReports) Begin(f job.Failure)    { r.t.Errorf("reported: %+v", f) }

func (n *testNode) Config() (c config.Notify) {
	n.w.do(func() { c = n.conf })
	return c
}

func (n *testNode) Status() api.Status { return api.Status{Node: fmt.Sprint("n", n.id)} }

func (n *testNode) View(receiver string) (v View) {
	n.w.do(func() {
		p := *n.w.progressOf(receiver)
		v = View{Removed: n.removed, Self: n.id, Quorum: !n.cut, Agrees: true, Duplicate: n.duplicate, Unleased: n.unleased,
			LastEvent: n.w.last, Progress: p, SenderUp: p.Sender != 0 && !n.w.nodes[p.Sender].down}
		if n.before {
			v.Before = 1
		}
	})
	return v
}

func (n *testNode) Events(after uint64) (out []api.Event) {
	n.w.do(func() {
		out = slices.DeleteFunc(slices.Clone(n.w.events), func(e api.Event) bool { return e.Number <= after })
	})
	return out
}

func (n *testNode) Agree(_ context.Context, receiver string, p Progress) (err error) {
	time.Sleep(10 * time.Millisecond) // so that the other nodes compete for the same turn
	n.w.do(func() {
		if err = errors.New("refused"); !n.cut && !n.down && p.Turn == n.w.progressOf(receiver).Turn+1 {
			*n.w.progressOf(receiver), err = p, nil
		}
	})
	return err
}

var (
	trouble = api.Event{Attention: true}
	refuse  = func(context.Context) (bool, error) { return false, errors.New("no") }
)

func TestOneMessageForAllNodes(t *testing.T) {
	inWorld(t, func(w *world) {
		w.log(1, api.Event{})
		w.after(time.Minute, "")
		w.log(1, trouble)
		w.after(8*time.Second, "")
		w.log(1, api.Event{Resolved: true})
		w.after(8*time.Second, "5-6")
		w.after(10*time.Minute, "")
	})
}

func TestStorm(t *testing.T) {
	inWorld(t, func(w *world) {
		w.log(500, trouble)
		w.after(20*time.Second, "404-503 more 400 missed 0")
		for range 40 {
			w.log(1, trouble)
			w.after(time.Second, "")
		}
		w.after(time.Minute, "504-543")
	})
}

// TestReceiverIsAway checks that an alert is delivered after an outage so long that its event has left the
// log.
func TestReceiverIsAway(t *testing.T) {
	inWorld(t, func(w *world) {
		w.each(func(n *testNode) { n.send = refuse })
		w.log(1, trouble)
		for range 12 {
			w.after(5*time.Minute, "")
			w.log(100, api.Event{})
		}
		w.wantFailure("no")
		w.each(func(n *testNode) {
			if n.send = nil; w.attempts < 12 || w.attempts > 20 {
				t.Errorf("%d attempts in an hour", w.attempts)
			}
		})
		w.after(6*time.Minute, "4-4")
		w.wantFailure("")
	})
}

func TestReloadTriesAtOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.each(func(n *testNode) { n.send = refuse })
		w.log(1, trouble)
		w.after(6*time.Minute, "")
		w.each(func(n *testNode) { n.send, n.conf.Webhook = nil, "y" })
		w.after(5*time.Second, "4-4")
	})
}

func TestOneNodeReachesTheReceiver(t *testing.T) {
	inWorld(t, func(w *world) {
		w.do(func() { w.nodes[1].send, w.nodes[2].conf.Webhook, w.nodes[3].conf.Webhook = refuse, "", "" })
		w.log(1, trouble)
		w.after(time.Minute, "")
		w.do(func() { w.nodes[3].conf.Webhook = "x" })
		w.after(time.Minute, "4-4")
	})
}

// TestSenderFails checks that no alert is lost when a node fails after it has taken the turn.
func TestSenderFails(t *testing.T) {
	for name, c := range map[string]struct {
		delivered bool
		fail      func(*testNode)
		soon, end string
	}{
		"dies before it has sent":         {false, func(n *testNode) { n.down = true }, "4-4", ""},
		"dies after it has sent":          {true, func(n *testNode) { n.down = true }, "4-4; 4-4", ""},
		"stops, and is not declared down": {false, func(n *testNode) { n.cut, n.conf.Webhook = true, "" }, "", "4-4"},
		"cannot record it for a moment": {true, func(n *testNode) {
			n.cut = true
			time.AfterFunc(5*time.Second, func() { n.w.do(func() { n.cut = false }) })
		}, "4-4", ""},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.each(func(n *testNode) {
					n.send = func(context.Context) (bool, error) {
						w.each(func(n *testNode) { n.send = nil })
						w.do(func() { c.fail(n) })
						return c.delivered, nil
					}
				})
				w.log(1, trouble)
				w.after(30*time.Second, c.soon)
				w.after(5*time.Minute, c.end)
			})
		})
	}
}

func TestMissedEventsAreCounted(t *testing.T) {
	inWorld(t, func(w *world) {
		for range 6 { // these events were examined and raised no alert
			w.log(skipAfter, api.Event{})
			w.after(5*time.Second, "")
		}
		for _, n := range w.nodes[1:] {
			n.stop()
			n.start()
		}
		w.after(time.Minute, "")
		w.log(1010, api.Event{})
		w.log(1, trouble)
		w.after(time.Minute, "2214-2214 more 0 missed 11")
		w.after(5*time.Minute, "")
	})
}

func TestQueueIsBounded(t *testing.T) {
	inWorld(t, func(w *world) {
		w.each(func(n *testNode) { n.send = refuse })
		for range 3 {
			w.log(500, trouble)
			w.after(5*time.Second, "")
		}
		w.each(func(n *testNode) { n.send = nil })
		w.after(time.Minute, "1404-1503 more 900 missed 500")
	})
}

func TestQuorumIsLost(t *testing.T) {
	inWorld(t, func(w *world) {
		cut := func(on bool) { w.do(func() { w.nodes[1].cut, w.nodes[2].cut, w.nodes[2].before = on, on, true }) }
		cut(true)
		w.after(3*time.Second, "") // an election
		cut(false)
		w.after(time.Minute, "")
		cut(true)
		w.after(time.Minute, "petal n1: ATTENTION: node n1 has lost the quorum and serves no disks")
		cut(false)
		w.after(time.Minute, "petal n1: resolved: node n1 has the quorum again")

		// The first node cannot reach the receiver either.
		w.do(func() { w.nodes[1].send = refuse })
		cut(true)
		w.after(6*time.Minute, "petal n2: ATTENTION: node n2 has lost the quorum and serves no disks")
		if got := w.nodes[1].notifier.Outcomes(); got[0].Error != "no" {
			t.Errorf("its status has %v", got)
		}
		w.do(func() { w.nodes[1].cut, w.nodes[1].send = false, nil })
		w.after(6*time.Minute, "petal n1: resolved: node n1 has the quorum again (and 1 more)")
		w.wantFailure("")
	})
}

// TestOwnFaults checks the other conditions that a node cannot record in the cluster state.
func TestOwnFaults(t *testing.T) {
	inWorld(t, func(w *world) {
		w.do(func() { w.nodes[1].unleased = true })
		w.after(30*time.Second, "") // a start
		w.after(time.Minute, "petal n1: ATTENTION: node n1 has no lease and serves no disks")
		w.do(func() { w.nodes[1].unleased = false })
		w.after(time.Minute, "petal n1: resolved: node n1 has a lease again")

		w.do(func() { w.nodes[2].duplicate, w.nodes[2].unleased, w.nodes[2].before = true, true, true })
		w.after(time.Minute, "petal n2: ATTENTION: node n2 runs twice, or was reverted to a snapshot; stop the process whose status reports that")
		w.after(time.Hour, "")
	})
}

func TestRemovedNodeSendsNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.do(func() { w.nodes[1].cut, w.nodes[1].removed = true, true })
		w.after(time.Hour, "")
	})
}

// TestTestEndsThePause checks that unsent events are sent as soon as a test message has been delivered.
func TestTestEndsThePause(t *testing.T) {
	inWorld(t, func(w *world) {
		w.each(func(n *testNode) { n.send = func(context.Context) (bool, error) { return false, errors.New("away") } })
		w.log(1, api.Event{Attention: true})
		w.after(time.Hour, "")
		for attempts, was := 0, 0; was == 0 || attempts == was; time.Sleep(time.Second) { // until the next long pause begins
			w.do(func() { was, attempts = attempts, w.attempts })
		}
		time.Sleep(10 * time.Second)
		w.each(func(n *testNode) { n.send = nil })
		w.nodes[1].notifier.Test(w.t.Context())
		w.do(func() { w.got = nil })
		w.after(10*time.Second, "4-4")
	})
}

// TestJobStatus checks that the job is failing between failed deliveries, and on no node after one has delivered.
func TestJobStatus(t *testing.T) {
	inWorld(t, func(w *world) {
		count := func() (failing, succeeded int) {
			for _, n := range w.nodes[1:] {
				s := n.jobs.Status()[0]
				if s.State == job.Failing && s.LastError.Error() == "no" {
					failing++
				}
				if !s.LastSuccess.IsZero() {
					succeeded++
				}
			}
			return failing, succeeded
		}
		w.each(func(n *testNode) { n.send = refuse })
		w.log(1, trouble)
		w.after(10*time.Minute, "")
		if failing, succeeded := count(); failing < 2 || succeeded != 0 {
			w.t.Errorf("while the webhook refuses: failing on %d nodes, succeeded on %d", failing, succeeded)
		}
		w.each(func(n *testNode) { n.send = nil })
		time.Sleep(10 * time.Minute)
		if failing, succeeded := count(); failing != 0 || succeeded != 1 {
			w.t.Errorf("after the delivery: failing on %d nodes, succeeded on %d", failing, succeeded)
		}
	})
}
