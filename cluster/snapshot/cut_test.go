package snapshot

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"petal/cluster/barrier"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/query"
	"petal/cluster/times"
	"petal/placement"
	"petal/tools/testenv"
)

type wallClock struct{ began time.Time }

func (c wallClock) Now() time.Duration { return time.Since(c.began) }

func (wallClock) AfterFunc(d time.Duration, f func()) times.Timer { return time.AfterFunc(d, f) }

// swapRig is a Manager in whose cluster the disks a and b exchange their names. It refuses the first step of each cut.
type swapRig struct {
	*Manager
	state, swapped *meta.State
	held           []meta.ID // the disks of the last cut
}

func newSwapRig(t *testing.T, s *meta.State) *swapRig {
	rename := func(from, to string) *metapb.Command { return meta.Command(&metapb.UpdateDisk{Name: from, Rename: to}) }
	r := &swapRig{state: s, swapped: With(t, s, rename("a", "c"), rename("b", "a"), rename("c", "b"))}
	clock := wallClock{time.Now()}
	r.Manager = New(Config{Self: 1, Clock: clock, Times: times.Default(), Wall: time.Now,
		Jobs: job.New(job.Config{Context: t.Context(), Clock: clock, Wall: time.Now, Log: slog.New(slog.DiscardHandler),
			Run: func(f func()) { go f() }, Up: func(string) bool { return false }}),
		// Barriers complete at once, because their state has no disks.
		Barriers: &barrier.Raiser{Queries: query.New(query.Config{Clock: clock}), State: func() *meta.State { return &meta.State{} }},
		State:    func() *meta.State { return r.state },
		NewID:    func() meta.ID { return meta.ID{9} },
		Workers:  func() []placement.NodeID { return []placement.NodeID{1} },
		Propose: func(cmd *metapb.Command, done func(*meta.State, error)) {
			for _, id := range cmd.GetHold().GetDisks() {
				r.held = append(r.held, meta.ID(id))
			}
			done(nil, change.Refuse(change.ErrInvalid, "", "the test ends here", ""))
		}})
	return r
}

func (r *swapRig) swap() { r.state = r.swapped }

// run makes one attempt at the only item of a list.
func (r *swapRig) run(t *testing.T, items ...job.Item) {
	if len(items) != 1 {
		t.Fatalf("the job has %d items", len(items))
	}
	ended := make(chan error, 1)
	once := job.Item{Run: func(task *job.Task) error {
		ended <- items[0].Run(task)
		return errors.New("done")
	}}
	defer r.c.Jobs.Add(job.Job{Name: "test", Local: true, Every: time.Hour, Pause: time.Hour, Items: func() []job.Item { return []job.Item{once} }})()
	t.Log(<-ended)
}

// TestJobsCutByID gives the name of a disk to another one after a job has looked it up.
func TestJobsCutByID(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 1), SizedDisk("a", 1, 1<<20), SizedDisk("b", 2, 1<<20), meta.Command(&metapb.UpdateDisk{Name: "a", ByMap: new(true)}))
	meant := s.Disk("a").ID
	for name, start := range map[string]func(*testing.T) *swapRig{
		"schedule": func(t *testing.T) *swapRig {
			seen := With(t, s, LockingSchedule(s, time.Hour, 0, "a"))
			r := newSwapRig(t, seen)
			r.swap()
			r.run(t, job.Item{Run: func(task *job.Task) error { return r.takeDue(task, seen, seen.NamedSchedule("plan"), time.UTC) }})
			return r
		},
		"copy": func(t *testing.T) *swapRig {
			r := newSwapRig(t, With(t, s, CopyOf("copy", 3, "a", "stripe")))
			d, workers := r.state.Disk("copy"), r.c.Workers
			r.c.Workers = func() []placement.NodeID { r.swap(); return workers() } // the job asks this after it has read the state
			r.run(t, job.Item{Run: func(task *job.Task) error {
				_, err := (&copier{m: r.Manager, id: d.ID, run: d.Copy.Run}).takeSnapshot(task, d)
				return err
			}})
			return r
		},
		"offload": func(t *testing.T) *swapRig {
			r := newSwapRig(t, s)
			r.c.Wall = func() time.Time { r.swap(); return time.Now() }
			r.cutForCopies(meant, func() {})
			return r
		},
		"gap": func(t *testing.T) *swapRig {
			seen, links := Clone(s), placement.Positions{1}
			Alter(seen, func(p *metapb.Snapshot) {
				p.State.Disks[0].Gaps = []*metapb.Gap{{Links: links[:], Below: 2, Size: 1 << 20}}
			})
			r := newSwapRig(t, seen)
			items := r.gapItems()
			r.swap()
			r.run(t, items...)
			return r
		},
		"cleanup": func(t *testing.T) *swapRig {
			seen := With(t, s, CutOf(s, "a", 1, &metapb.CutDisk{Snapshot: "source"}, disks.SourceLabel)...)
			d := seen.Disk("a")
			reference := disks.Reference{At: 1, End: 2, Source: disks.Source{Disk: d.ID, Snapshot: "source"}}
			add := &metapb.AddReference{Disk: d.ID[:], Family: uint32(d.Family), Epoch: uint32(d.Epoch), Vver: d.VVer, Reference: reference.Encode()}
			r := newSwapRig(t, With(t, seen, meta.Command(add), meta.Command(&metapb.DeleteSnapshot{Disk: "a", Name: "source"})))
			items := r.cleanupItems()
			r.swap()
			r.run(t, items...)
			return r
		},
	} {
		t.Run(name, func(t *testing.T) {
			if r := start(t); len(r.held) != 1 || r.held[0] != meant || r.state != r.swapped {
				t.Errorf("the cut is for the disks %x, want %x", r.held, meant)
			}
		})
	}
}
