package disks_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// sentReplica is the replica "data", whose sender has a token that keeps snapshots for a week.
type sentReplica struct {
	t    *testing.T
	s    *meta.State
	now  time.Time
	sent int
}

// crowded is the number of snapshots above which a replica is thinned.
const crowded = 448

const aWeek = 7 * 24 * time.Hour

func newSentReplica(t *testing.T) *sentReplica {
	disk := CreateCmd("data", 1, "")
	disk.GetCreateDisk().Replica, disk.GetCreateDisk().Sender = true, "far"
	return &sentReplica{t: t, now: time.Unix(2e9, 0),
		s: With(t, ClusterOf(t, 1), meta.Command(logins.Access{Name: "far", Role: logins.ReplicaRole, KeepFor: aWeek}.Command()), disk)}
}

func (r *sentReplica) wait(d time.Duration) {
	r.s, r.now = Clone(r.s), r.now.Add(d)
	r.s.SkipTime(d)
}

// receive adds n snapshots at an interval, and deletes the surplus ones after each. Their names are numbers. It fills
// in the table of snapshots directly, because nothing here merges epochs.
func (r *sentReplica) receive(n int, every time.Duration, keep uint32) {
	for range n {
		r.wait(every)
		r.sent++
		d, name := r.s.Disk("data"), fmt.Sprint(r.sent)
		r.s.PutSnapshot(&disks.Snapshot{Disk: d.ID, Name: name, Family: d.Family, Epoch: d.Epoch + placement.Epoch(r.sent),
			Labels: []string{disks.ReceivedLabel + name}, Cut: meta.ID{byte(r.sent), byte(r.sent >> 8)}})
		c := meta.Command(&metapb.NoteArrival{Disk: "data", Snapshot: name, Sender: "far", Keep: keep})
		c.UnixMs = r.now.UnixMilli()
		r.s = With(r.t, r.s, c)
		r.thin()
	}
}

func (r *sentReplica) surplus(now time.Time) []*disks.Snapshot {
	return r.s.Surplus(r.s.Disk("data"), now, func(x *disks.Snapshot) bool { return x.Name == fmt.Sprint(r.sent) })
}

func (r *sentReplica) thin() {
	for _, x := range r.surplus(r.now) {
		r.s.RemoveSnapshot(x)
	}
}

func (r *sentReplica) all() []*disks.Snapshot { return r.s.Snapshots(r.s.Disk("data").ID) }

func (r *sentReplica) early() int { return len(r.s.ReleasedEarly(r.s.Disk("data"))) }

// TestFloodDisplacesNothing checks that a flood of snapshots deletes no earlier snapshot before the token's time has
// passed, however old these snapshots are, and that the flood is noticed.
func TestFloodDisplacesNothing(t *testing.T) {
	for _, keep := range []uint32{1, disks.MaxKeep} {
		r := newSentReplica(t)
		r.receive(40, 24*time.Hour, 30)
		if n := len(r.all()); n != 30+7 || r.early() != 0 {
			t.Fatalf("an honest sender has %d snapshots, %d of them released early", n, r.early())
		}
		r.wait(100 * 24 * time.Hour)
		r.thin()
		good := conv.Map(r.all(), func(x *disks.Snapshot) string { return x.Name })
		r.receive(disks.MaxSnapshots, time.Second, keep)
		r.wait(aWeek - time.Hour)
		r.thin()
		left := conv.Map(r.all(), func(x *disks.Snapshot) string { return x.Name })
		if len(good) != 30 || len(left) != crowded || !slices.Equal(left[:30], good) || r.early() < 29 {
			t.Fatalf("keep %d: of %v, the flood has left %v; %d were released early", keep, good, left, r.early())
		}
		if n := len(r.surplus(r.now.Add(1000 * 24 * time.Hour))); n != 0 {
			t.Errorf("a jump of the calendar makes %d snapshots expire", n)
		}
		r.wait(2 * time.Hour)
		if n := len(r.surplus(r.now)); n < 30 {
			t.Errorf("only %d snapshots expire after a week", n)
		}
		if r.s = With(t, r.s, meta.Command(&metapb.RemoveAccess{Name: "far"})); len(r.surplus(r.now)) > 0 {
			t.Error("snapshots expire although the token is removed")
		}
	}
}

// TestCrowdedReplica checks that a sender with a short interval keeps its newest snapshots and an even history.
func TestCrowdedReplica(t *testing.T) {
	r := newSentReplica(t)
	r.receive(700, 5*time.Minute, 24)
	all := r.all()
	if len(all) != crowded || all[0].Name != "1" || all[len(all)-24].Name != "677" || r.early() != 0 {
		t.Errorf("%d snapshots from %s; the newest 24 begin with %s; %d were released early", len(all), all[0].Name, all[len(all)-24].Name, r.early())
	}
	for i, x := range all[1:] {
		if gap := x.Arrived.Sub(all[i].Arrived); gap > 10*time.Minute {
			t.Errorf("there is a gap of %v before snapshot %s", gap, x.Name)
		}
	}
}

// TestSenderIsStored checks that the sender and the receipts survive encoding, and that only the sender can release
// snapshots.
func TestSenderIsStored(t *testing.T) {
	r := newSentReplica(t)
	for i, name := range []string{"one", "two"} {
		r.s = With(t, r.s, CutOf(r.s, "data", byte(i+1), &metapb.CutDisk{Snapshot: name}, disks.ReceivedLabel+name)...)
		c := meta.Command(&metapb.NoteArrival{Disk: "data", Snapshot: name, Sender: "far", Keep: 1, OtherRules: true})
		c.UnixMs = r.now.UnixMilli()
		r.s = With(t, r.s, c)
	}
	s, err := Decode(Encode(r.s))
	if err != nil {
		t.Fatal(err)
	}
	d := s.Disk("data")
	if x := s.Snapshot(d.ID, "one"); d.Sender != "far" || !d.OtherRules || x.Receipt != r.all()[0].Receipt || !x.Expires.At.Equal(r.now.Add(aWeek)) {
		t.Errorf("%+v has %+v", d, x)
	}
	Refused(t, s, meta.Command(&metapb.NoteArrival{Disk: "data", Snapshot: "one", Sender: "near"}), change.ErrInUse)
	Refused(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Sender: new("near")}), change.ErrNotFound, "role replica")
}
