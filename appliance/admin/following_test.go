package admin

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
	"petal/cluster/query"
	"petal/placement"
)

// TestDueMoves checks for which sessions a home moves, and where.
func TestDueMoves(t *testing.T) {
	s := metatest.Large(t, 4, 1, 16)
	for i, v := range s.DataNodes() {
		v = new(*v)
		v.Addresses = []string{fmt.Sprintf("192.0.2.%d:3261", i+1), "198.51.100.1:3261"}
		metatest.SetNode(s, v)
	}
	number := byte(0)
	add := func(c *metapb.CreateDisk, labels ...string) {
		number++
		c.Id, c.Target, c.Labels = []byte{15: number}, "iqn.2026-11.petal:"+c.Name, labels
		s = metatest.With(t, s, meta.Command(c))
	}
	add(metatest.DiskAt("damaged", 0, "mirror", 1).GetCreateDisk(), followLabel)
	s = metatest.Clone(metatest.MustCut(t, s, "damaged", &metapb.CutDisk{Snapshot: "lost"}, 2))
	metatest.EditDisks(s).MarkLost(true, s.Links()...)
	s = metatest.With(t, s, meta.Command(&metapb.UpdateDisk{Name: "damaged", ClearLoss: true}))
	for name, home := range map[string]placement.NodeID{"new": 0, "homed": 1, "template": 0} {
		add(metatest.DiskAt(name, 0, "mirror", home).GetCreateDisk(), followLabel)
	}
	add(metatest.DiskAt("fixed", 0, "mirror", 1).GetCreateDisk())
	add(metatest.SpreadDisk("parity", 0, "parity:2+1").GetCreateDisk(), followLabel)
	s = metatest.MustCut(t, s, "template", &metapb.CutDisk{Snapshot: "base"}, 1)
	add(&metapb.CreateDisk{Name: "clone", FromDisk: "template", FromSnapshot: "base"}, followLabel)

	type session struct {
		from string
		age  time.Duration
	}
	now, settled, recent := time.Now(), session{"192.0.2.2", followAfter}, session{"192.0.2.2", followAfter - time.Second}
	for _, c := range []struct {
		why      string
		sessions []session
		want     string
	}{
		{"no host", nil, ""},
		{"a host has just arrived", []session{recent}, "new:2"},
		{"a host has stayed", []session{settled, settled}, "clone:2 homed:2 new:2"},
		{"a node has restarted", []session{recent, settled}, "new:2"},
		{"a host is at the home", []session{{"192.0.2.1", followAfter}}, "clone:1 new:1"},
		{"two hosts", []session{settled, {"192.0.2.3", followAfter}}, ""},
		{"one of two hosts is no node", []session{settled, {"203.0.113.1", followAfter}}, ""},
		{"a host is no node", []session{{"203.0.113.1", followAfter}}, ""},
		{"the nodes share the address", []session{{"198.51.100.1", followAfter}}, ""},
	} {
		var sessions []api.NodeSession
		for _, d := range s.Disks() {
			for _, x := range c.sessions {
				sessions = append(sessions, api.NodeSession{
					Session: api.Session{Target: "iqn.2026-11.petal:" + d.Name, Remote: x.from + ":40000", Since: now.Add(-x.age)}})
			}
		}
		var got []string
		for _, m := range dueMoves(s, sessions, now) {
			got = append(got, fmt.Sprint(m.disk.Name, ":", m.to))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: the moves are %q, want %q", c.why, got, c.want)
		}
	}

	canceled := func(ago time.Duration) *meta.State {
		note := change.Note(change.CopyCanceled, change.About{}, "canceled")
		note.UnixMs = time.Now().Add(-ago).UnixMilli()
		return metatest.With(t, s, note)
	}
	if !isCalm(s) || !isCalm(canceled(2*followAfter)) {
		t.Error("no move may begin in a healthy cluster")
	}
	for why, busy := range map[string]*meta.State{
		"a node is down":    metatest.With(t, s, metatest.DownSince(1000, 4)),
		"a node is drained": metatest.With(t, s, metatest.DrainOf(s.NameOf(4))),
		"a disk is copied":  metatest.With(t, s, metatest.CopyOf("copy", 99, "fixed", "mirror")),
		"a node runs 0.3":   metatest.AtRelease(s, 4),
		"a copy was lost":   canceled(0),
	} {
		if isCalm(busy) {
			t.Errorf("a move may begin while %s", why)
		}
	}
}

// TestMoveGivesWay checks that requests which a conversion blocks cancel the move of a home, and that a refused rollback does not.
func TestMoveGivesWay(t *testing.T) {
	a, ctx, must, number := loneService(t), t.Context(), succeeds(t), 0
	// duringMove makes a request while a new disk is moving, and reports whether the move has survived it. A move that
	// completes first proves nothing, so the request is then repeated with another disk.
	duringMove := func(request func(disk string)) (survived bool) {
		t.Helper()
		for range 50 {
			number++
			name := fmt.Sprint("data", number)
			d, err := a.node.CreateDisk(ctx, cluster.DiskSpec{Name: name, Size: 1 << 20, BlockSize: 512, Labels: []string{followLabel}})
			must(nil, err)
			must(a.node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: name, Snapshot: "one"}}, nil))
			must(nil, a.api.rewrite(ctx, a.node.State().Disk(name), api.DiskChange{Home: new("n1")}, []string{moveLabel}))
			request(name)
			s := a.node.State()
			if !slices.ContainsFunc(s.Events(), func(e *change.Event) bool { return e.Code == "disk.converted" && e.About == disks.AboutDisk(d) }) {
				return moveOf(s, d) != nil
			}
		}
		t.Fatal("each move was complete before the request")
		return false
	}
	for what, request := range map[string]func(string){
		"a rollback": func(disk string) { must(a.api.RollBack(ctx, disk, api.Rollback{Snapshot: "one"})) },
		"a deletion": func(disk string) { must(nil, a.api.DeleteDisk(ctx, disk, api.DeleteDisk{Snapshots: true})) },
		"--home none": func(disk string) {
			must(a.api.ChangeDisk(ctx, disk, api.DiskChange{Home: new(api.NoHome)}))
			if follows(a.node.State().Disk(disk)) {
				t.Error("the disk still follows its host")
			}
		},
	} {
		if duringMove(request) {
			t.Errorf("the move continues after %s", what)
		}
	}
	for kind, r := range map[api.Kind]api.Rollback{api.NotFound: {Snapshot: "two"}, api.Exists: {Snapshot: "one", KeepAs: "one"}} {
		if !duringMove(func(disk string) {
			if _, err := a.api.RollBack(ctx, disk, r); !api.IsKind(err, kind) {
				t.Errorf("the rollback %+v: %v", r, err)
			}
		}) {
			t.Errorf("the refused rollback %+v has canceled the move", r)
		}
	}
}

// TestUncachedDisks checks which write-back disks get the warning that they are not cached.
func TestUncachedDisks(t *testing.T) {
	for _, c := range []struct {
		nodes  int
		scheme string
		home   placement.NodeID
		want   bool
	}{{1, "stripe", 0, false}, {4, "stripe", 0, true}, {4, "stripe", 2, false}, {4, "mirror", 2, true}} {
		create := metatest.DiskAt("fast", 99, c.scheme, c.home)
		create.GetCreateDisk().WriteBack = true
		s := metatest.With(t, metatest.Large(t, c.nodes, 1, 16), create)
		if got := isUncached(s, s.Disk("fast")); got != c.want {
			t.Errorf("%+v: the result is %v", c, got)
		}
	}
}

// TestRoomToFollow checks that the data of a disk, and the data that a clone shares, must fit below followsPercent.
func TestRoomToFollow(t *testing.T) {
	const mib = 1 << 20
	a, ctx := loneService(t), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	d, err := a.node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 8 * mib, BlockSize: 512})
	must(nil, err)
	v, err := a.node.Volume(d.ID)
	must(nil, err)
	for i := range uint64(2) {
		vec, loan, err := v.Reserve(i*mib, mib)
		must(nil, err)
		for _, piece := range vec {
			rand.Read(piece)
		}
		done := make(chan error, 1)
		v.Write(loan, true, func(err error) { done <- err })
		must(nil, <-done)
	}
	must(a.node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: "one"}}, nil))
	clone, err := a.node.CreateDisk(ctx, cluster.DiskSpec{Name: "clone", FromDisk: "data", FromSnapshot: "one"})
	must(nil, err)
	s := a.node.State()
	for _, m := range []homeMove{{s.DiskByID(d.ID), 1}, {clone, 1}} {
		for free, fits := range map[uint64]bool{10 * mib: false, 21 * mib: false, 25 * mib: true} {
			err := a.api.checkRoomToFollow(ctx, s, m, map[placement.NodeID]query.CopyProgress{1: {Available: free, Total: 100 * mib}})
			if fits != (err == nil) || !fits && !strings.Contains(err.Error(), "n1 would be more than 80 % full") {
				t.Errorf("disk %s, with %d %% free: %v", m.disk.Name, free/mib, err)
			}
		}
	}
}
