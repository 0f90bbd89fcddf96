package job

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/times"
)

// world is a cluster in virtual time: a clock that runs timers in order on the test's goroutine, and the record of
// failures that all runners share.
type world struct {
	*testing.T
	now    time.Duration
	timers []timer

	leader string
	down   map[string]bool
	record map[string]Failure // by subject
	events []string
}

type timer struct {
	at time.Duration
	f  func()
}

func newWorld(t *testing.T) *world {
	return &world{T: t, leader: "1", down: map[string]bool{}, record: map[string]Failure{}}
}

func (w *world) Now() time.Duration { return w.now }

func (w *world) AfterFunc(d time.Duration, f func()) times.Timer {
	i := slices.IndexFunc(w.timers, func(x timer) bool { return x.at > w.now+d })
	if i < 0 {
		i = len(w.timers)
	}
	w.timers = slices.Insert(w.timers, i, timer{w.now + d, f})
	return nil
}

func (w *world) pass(d time.Duration) {
	end := w.now + d
	for len(w.timers) > 0 && w.timers[0].at <= end {
		next := w.timers[0]
		w.now, w.timers = next.at, w.timers[1:]
		next.f()
	}
	w.now = end
}

func (w *world) Subjects(string) []string { return slices.Sorted(maps.Keys(w.record)) }

func (w *world) Begin(f Failure) {
	if _, known := w.record[f.Subject]; !known {
		w.events = append(w.events, fmt.Sprintf("%s fails: %v; %s", f.Subject, f.Err, f.Hint))
	}
	w.record[f.Subject] = f
}

func (w *world) End(_, subject, outcome string) {
	delete(w.record, subject)
	w.events = append(w.events, subject+" "+outcome)
}

// reported checks the events since its last call.
func (w *world) reported(want ...string) {
	w.Helper()
	if !slices.Equal(w.events, want) {
		w.Errorf("at %v the events are %q, want %q", w.now, w.events, want)
	}
	w.events = nil
}

func (w *world) config(ctx context.Context, node string) Config {
	return Config{
		Context: ctx, Clock: w, Log: slog.New(slog.DiscardHandler), Run: func(f func()) { f() }, Reports: w, Node: node,
		Wall:  func() time.Time { return time.Unix(0, int64(w.now)) },
		Up:    func(node string) bool { return !w.down[node] },
		Leads: func() bool { return w.leader == node },
	}
}

// start starts a node with one job. The job looks for work every second, and reports failures after 10 seconds.
func (w *world) start(node string, j Job) (r *Runner, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	r = New(w.config(ctx, node))
	j.Name, j.Every, j.Pause, j.MaxPause, j.ReportAfter = "test", time.Second, time.Second, 8*time.Second, 10*time.Second
	r.Add(j)
	stop = func() {
		cancel()
		r.Close()
	}
	w.Cleanup(stop)
	return r, stop
}

// run makes one attempt, and returns its result and duration.
func (w *world) run(f func(*Task) error) (took time.Duration, err error) {
	idle, began := false, w.now
	w.start("1", Job{Items: func() []Item {
		return []Item{{Idle: idle, Run: func(t *Task) error {
			err = f(t)
			idle, took = true, w.now-began
			return nil
		}}}
	}})
	w.pass(time.Hour)
	return took, err
}

func list(items ...*Item) func() []Item {
	return func() (all []Item) {
		for _, x := range items {
			if x.Run != nil {
				all = append(all, *x)
			}
		}
		return all
	}
}

func fails(*Task) error    { return Explain(io.EOF, "broken", "fix it") }
func succeeds(*Task) error { return nil }

// TestBackOff checks that the pauses of a failing item grow, that it does not hold up its lane, and that a new
// version ends the pause.
func TestBackOff(t *testing.T) {
	w := newWorld(t)
	var tried []int
	good := 0
	bad := &Item{Subject: "bad", Lane: 1, Run: func(*Task) error { tried = append(tried, int(w.now.Seconds())); return io.EOF }}
	w.start("1", Job{Items: list(bad, &Item{Subject: "good", Lane: 1, Run: func(*Task) error { good++; return nil }})})
	w.pass(25 * time.Second)
	bad.Version = 2
	w.pass(2 * time.Second)
	if want := []int{0, 1, 3, 7, 15, 23, 26, 27}; !slices.Equal(tried, want) || good != 28 {
		t.Errorf("attempts at seconds %v, want %v; the good item ran %d times, want 28", tried, want, good)
	}
}

// TestReports checks when a report begins and ends, also across a takeover.
func TestReports(t *testing.T) {
	w := newWorld(t)
	a, b := &Item{Subject: "a", Run: fails}, &Item{Subject: "b", Run: fails}
	j := Job{Items: list(a, &Item{Subject: "a", Key: 2, Run: succeeds}, b), Gone: "is deleted"}
	_, stop := w.start("1", j)
	w.start("2", j)
	w.pass(14 * time.Second)
	w.reported()
	w.pass(2 * time.Second)
	w.reported("a fails: broken; fix it", "b fails: broken; fix it")

	stop()
	w.leader = "2"
	w.pass(5 * time.Second)
	w.reported() // the new node has not seen a success
	a.Run, b.Run = succeeds, nil
	w.pass(10 * time.Second)
	w.reported("b is deleted", "a works again")
}

// TestLocalReports checks that each node reports its own items, and that the leader cleans up after a node that is down.
func TestLocalReports(t *testing.T) {
	w := newWorld(t)
	w.start("1", Job{Local: true, Items: list(&Item{Subject: "a", Run: succeeds})})
	w.start("2", Job{Local: true, Items: list(&Item{Subject: "a", Run: fails})})
	w.pass(time.Minute)
	w.reported("2/a fails: broken; fix it")
	w.down["2"] = true
	w.pass(time.Minute)
	w.reported("2/a has stopped, because its node is down or was removed")
}

func TestReportsAreBounded(t *testing.T) {
	w := newWorld(t)
	var items []*Item
	for i := range 40 {
		items = append(items, &Item{Subject: fmt.Sprint(i), Run: fails})
	}
	w.start("1", Job{Items: list(items...)})
	if w.pass(time.Minute); len(w.record) != defaultMaxReports {
		t.Errorf("%d reports", len(w.record))
	}
}

// TestStatus checks the states of an item that waits for space, then runs, and then is done.
func TestStatus(t *testing.T) {
	w := newWorld(t)
	full, failures := NoSpace("full"), 0
	x := &Item{Subject: "a", Space: func() error { return full }, Failed: func(*Task, error) { failures++ }}
	x.Run = func(t *Task) error {
		t.Recovered()
		t.Progress(1, 4)
		t.Postpone(time.Hour)
		return t.Sleep(time.Minute)
	}
	r, _ := w.start("1", Job{Items: list(x)})
	w.pass(20 * time.Second)
	w.reported("a fails: full; delete or discard data, or add space")
	if s := r.Status()[0]; s.State != WaitingForSpace || s.LastError != full || s.Items[0].FailingSince.Unix() != 0 || failures != 5 {
		t.Errorf("without space: %+v after %d failures", s, failures)
	}
	full = nil
	w.pass(10 * time.Second)
	w.reported("a works again")
	if s := r.Status()[0]; s.State != Running || s.Total != 1 || s.Items[0].Done != 1 || s.Items[0].Total != 4 {
		t.Errorf("with space: %+v", s)
	}
	w.pass(10 * time.Minute)
	if s := r.Status()[0]; s.State != Waiting || s.Total != 0 || s.LastSuccess.Unix() != 83 {
		t.Errorf("afterwards: %+v", s)
	}
}

// TestWiden checks that a lane runs several items only after Widen, only of one job and priority, and one at a time again
// once its attempts stop calling Widen.
func TestWiden(t *testing.T) {
	w := newWorld(t)
	var began []string
	item := func(name string, priority, width int) *Item {
		x := &Item{Subject: name, Lane: "lane", Priority: priority}
		x.Run = func(t *Task) error {
			began, x.Idle = append(began, fmt.Sprint(name, " ", int(w.now.Seconds()), " ", t.Extra())), true
			t.Widen(width)
			return t.Sleep(time.Second)
		}
		return x
	}
	r, _ := w.start("1", Job{Items: list(item("a", 1, 3), item("b", 1, 0), item("c", 1, 0), item("d", 1, 0), item("e", 1, 3),
		item("f", 1, 3), item("lower", 0, 3))})
	r.Add(Job{Name: "other", Every: time.Second, Items: list(item("other", 0, 0))})
	w.pass(time.Minute)
	want := []string{"a 0 false", "b 1 false", "c 1 true", "d 1 true", "e 2 false", "f 3 false", "lower 4 false", "other 5 false"}
	if !slices.Equal(began, want) || len(r.lanes) != 0 {
		t.Errorf("the attempts are %q, want %q; %d lanes are left", began, want, len(r.lanes))
	}
}

// TestLanes checks that items of one lane take turns, and that an urgent one can make another give way.
func TestLanes(t *testing.T) {
	w := newWorld(t)
	var order []string
	item := func(name string, priority int) *Item {
		x := &Item{Subject: name, Lane: "lane", Priority: priority}
		x.Run = func(t *Task) error {
			order = append(order, name)
			if err := t.Sleep(1500 * time.Millisecond); err != nil || t.Outranked() {
				return ErrInterrupted
			}
			order, x.Idle = append(order, "done"), true
			t.Postpone(time.Hour)
			return nil
		}
		return x
	}
	urgent := item("urgent", 1)
	urgent.Idle = true
	r, _ := w.start("1", Job{Items: list(item("a", 0), item("b", 0), urgent)})
	w.pass(1200 * time.Millisecond)
	urgent.Idle = false
	r.Wake("test")
	w.pass(time.Minute)
	if got, want := strings.Join(order, " "), "a urgent done b done a done"; got != want {
		t.Errorf("the order is %q, want %q", got, want)
	}
}

// TestInterruptions checks that an attempt returns when its item disappears and when the runner closes.
func TestInterruptions(t *testing.T) {
	w := newWorld(t)
	var slept, awaited error
	sleeper := &Item{Subject: "a", Run: func(t *Task) error { slept = t.Sleep(time.Hour); return slept }}
	stuck := &Item{Subject: "b", Run: func(t *Task) error {
		return t.Each(1, 1, func(t *Task, _ int) error { awaited = t.Await(func(func(error)) {}); return awaited })
	}}
	r, stop := w.start("1", Job{Items: list(sleeper, stuck)})
	w.pass(time.Second)
	sleeper.Run = nil
	w.pass(2 * time.Second)
	if s := r.Status()[0]; slept != ErrInterrupted || awaited != nil || s.LastError != nil {
		t.Errorf("after an item has disappeared: %v, %v, %+v", slept, awaited, s)
	}
	if stop(); awaited != ErrInterrupted {
		t.Errorf("after Close: %v", awaited)
	}
}

func TestEach(t *testing.T) {
	var begun []int
	took, err := newWorld(t).run(func(t *Task) error {
		return t.Each(100, 3, func(t *Task, i int) error {
			if begun = append(begun, i); i == 7 {
				return io.EOF
			}
			return t.Sleep(time.Second)
		})
	})
	if err != io.EOF || len(begun) != 8 || took != 3*time.Second {
		t.Errorf("%v after %v, with calls for %v", err, took, begun)
	}
}

func TestRetry(t *testing.T) {
	for cause, want := range map[error]time.Duration{
		nil: 0, syscall.ENOSPC: 0, context.Canceled: 0, ErrInterrupted: 0,
		io.EOF: time.Second + retryPause, context.DeadlineExceeded: time.Second + retryPause,
	} {
		took, err := newWorld(t).run(func(t *Task) error { return t.Retry(time.Second, func() error { return cause }) })
		if !errors.Is(err, cause) || took != want {
			t.Errorf("%v: got %v after %v, want %v", cause, err, took, want)
		}
	}
}

// bubbleClock is the clock of a synctest bubble.
type bubbleClock struct{ began time.Time }

func (c bubbleClock) Now() time.Duration { return time.Since(c.began) }

func (bubbleClock) AfterFunc(d time.Duration, f func()) times.Timer {
	return time.AfterFunc(max(d, 1), f)
}

// TestBlockingWork checks that an attempt may block on a node with goroutines, and that removing its job waits for it.
func TestBlockingWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWorld(t).config(t.Context(), "1")
		c.Clock = bubbleClock{time.Now()}
		r, begun, ended := New(c), make(chan struct{}), false
		remove := r.Add(Job{Every: time.Second, Items: list(&Item{Run: func(t *Task) error {
			close(begun)
			<-t.Context().Done()
			<-time.After(time.Minute)
			ended = true
			return t.Context().Err()
		}})})
		<-begun
		if remove(); !ended || len(r.Status()) > 0 {
			t.Errorf("ended: %v; status: %+v", ended, r.Status())
		}
	})
}

// TestBriefAbsence checks that the report of a failing item outlasts an absence that is shorter than GoneAfter.
func TestBriefAbsence(t *testing.T) {
	w, x := newWorld(t), &Item{Subject: "x", Run: fails}
	w.start("1", Job{Items: list(x), Local: true, GoneAfter: 5 * time.Second})
	w.pass(30 * time.Second)
	w.reported("1/x fails: broken; fix it")
	x.Run = nil
	w.pass(3 * time.Second)
	x.Run = fails
	w.pass(30 * time.Second)
	w.reported()
	x.Run = nil
	w.pass(7 * time.Second)
	w.reported("1/x has no work left")
}

// TestTimeLeft checks the expected end of a resumed attempt, and that of a job with many items.
func TestTimeLeft(t *testing.T) {
	w, finished := newWorld(t), 0
	r, _ := w.start("1", Job{Items: func() (items []Item) {
		for i := finished; i < 10; i++ {
			items = append(items, Item{Key: i, Lane: 1, Run: func(t *Task) (err error) {
				for done := uint64(80); done < 100 && err == nil; done++ {
					t.Progress(done, 100)
					err = t.Sleep(time.Second)
				}
				finished++
				return err
			}})
		}
		return items
	}})
	if w.pass(2 * time.Second); r.Status()[0].Left != 0 || r.Status()[0].Items[0].Left != 0 {
		t.Errorf("there is an estimate after 2 s: %+v", r.Status()[0])
	}
	w.pass(86 * time.Second)
	if s := r.Status()[0]; s.Left != 132*time.Second || s.Items[0].Left != 12*time.Second {
		t.Errorf("the job has %v left, and its item %v", s.Left, s.Items[0].Left)
	}
}

// TestOwnedSubjects checks that a node leaves the reports about the subjects of other nodes alone.
func TestOwnedSubjects(t *testing.T) {
	w, owner := newWorld(t), "1"
	for _, node := range []string{"1", "2"} {
		w.start(node, Job{Active: func() bool { return true }, Owns: func(string) bool { return node == owner }, Items: func() []Item {
			if node != owner {
				return nil
			}
			return []Item{{Subject: "a", Run: func(*Task) error { return map[string]error{"1": io.EOF}[node] }}}
		}})
	}
	w.pass(time.Minute)
	w.reported("a fails: EOF; ")
	owner = "2"
	w.pass(time.Minute)
	w.reported("a works again")
}
