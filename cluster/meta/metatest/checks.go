package metatest

import (
	"slices"
	"strings"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// CheckLinks checks that every link has a head in sync, and that no configuration changes without a new
// version.
func CheckLinks(t *rapid.T, old, s *meta.State) {
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		var all placement.Members
		for m, node := range l.Members() {
			at := s.LinkBricks(id)
			if all = all.With(m); slices.Contains(at[:m], at[m]) || l.On(node).Len() > 2 {
				t.Fatalf("%v: a brick has two slots, or a server three: %v", id, at)
			}
		}
		copies := s.GMap(id.GMap).Copies
		if l.Slots != all || len(l.Nodes) > copies+1 || l.Nodes[len(l.Nodes)-1] == 0 {
			t.Fatalf("%v of %d copies: members %v in slots %#x", id, copies, l.Nodes, l.Slots)
		}
		if l.Ver == 0 || l.InSync == 0 || !l.InSync.Has(l.Head) || (l.InSync|l.Filling|l.Fenced|l.Confirmed|l.Blank|l.Coming|l.Leaving)&^all != 0 {
			t.Fatalf("%v: %+v of members %#x", id, l, all)
		}
		if l.Leaving&^l.Fenced != 0 || l.Coming&l.Whole() != 0 || l.InSync&^l.Coming == 0 {
			t.Fatalf("%v: %+v", id, l)
		}
		if l.Filling&^l.InSync != 0 || l.Fenced&^l.InSync != 0 || l.Confirmed&^l.Fenced != 0 || l.Fenced == l.InSync {
			t.Fatalf("%v: %+v", id, l)
		}
		if l.Blank&l.InSync != 0 && l.Blank&l.InSync != l.InSync {
			t.Fatalf("%v: a blank member beside a good one: %+v", id, l)
		}
		if (l.Copies(l.Whole()) >= copies) != l.Degraded.IsZero() {
			t.Fatalf("%v: members %#x of %#x, filling %#x, and degraded since %v", id, l.InSync, all, l.Filling, l.Degraded)
		}
		was := old.LinkInfo(id)
		if l.Ver != was.Ver && l.Fenced != 0 {
			t.Fatalf("%v: a fence outlives its version: %+v", id, l)
		}
		if was.Ver > 0 && (l.Ver < was.Ver || l.Ver == was.Ver && l.Config != was.Config) {
			t.Fatalf("%v: from %+v to %+v without a new version", id, was, l)
		}
	}
	for _, e := range s.Events() {
		if e.Text == "" || strings.Contains(e.Text, "%!") {
			t.Fatalf("event %+v", e)
		}
	}
}

// CheckShards checks that no node is in two places, and that only a head's report completes a move or changes
// a place under the same version.
func CheckShards(t *rapid.T, old, s *meta.State, cmd *metapb.Command) {
	for id, x := range AllShards(s) {
		in, was, byHead := map[placement.NodeID]int{}, old.Shards(id), cmd.GetShardsChecked() != nil
		for i, p := range x.Places {
			for _, b := range []placement.Brick{p.At, p.To} {
				same := func(o layout.Brick) bool { return o.Number == b.Number }
				if o, had := in[b.Server]; b.Server != 0 && (had && o != i || !slices.ContainsFunc(s.Node(b.Server).AllBricks(), same)) {
					t.Fatalf("%v: %v has %+v", cmd, id, x)
				}
				in[b.Server] = i
			}
			if was == nil || p == was.Places[i] {
				continue
			}
			then := was.Places[i]
			if byHead == (x.Ver > was.Ver) || p.At != then.At && !(byHead && p.At == then.To) && cmd.GetLeave() == nil && cmd.GetForceLink() == nil {
				t.Fatalf("%v: %v goes from %+v to %+v", cmd, id, was, x)
			}
		}
	}
}

// CheckSnapshots checks that every disk and snapshot has a separate epoch with all its ancestors, and that no
// other epoch is kept.
func CheckSnapshots(t *rapid.T, s *meta.State) {
	type place struct {
		family placement.Family
		epoch  placement.Epoch
	}
	named := map[place]string{}
	needed := map[place]bool{}
	name := func(f placement.Family, epoch placement.Epoch, who string) {
		if other := named[place{f, epoch}]; other != "" {
			t.Fatalf("%s and %s share node %d of family %d", other, who, epoch, f)
		}
		named[place{f, epoch}] = who
		for _, x := range s.Family(f).Lineage(epoch) {
			needed[place{f, x}] = true
		}
	}
	for _, d := range s.AllDisks() {
		name(d.Family, d.Epoch, d.Name)
		f := s.Family(d.Family)
		if x := f.Epoch(d.Epoch); x.Frozen || x.Unnamed || s.DiskAt(f, d.Epoch) != d || s.DiskFrom(f, d.FirstEpoch) != d {
			t.Fatalf("disk %q is at %+v", d.Name, x)
		}
		if line := f.Lineage(d.Epoch); !slices.Contains(line, d.FirstEpoch) || f.Epoch(line[len(line)-1]).Parent != 0 {
			t.Fatalf("disk %q, first at node %d, reads nodes %v", d.Name, d.FirstEpoch, line)
		}
		held := slices.ContainsFunc(s.Holds(), func(h disks.Hold) bool { return slices.Contains(h.Disks, d.ID) })
		if d.Held != held || d.ReadsHeld && !held {
			t.Fatalf("disk %q is held: %v, and in a hold: %v", d.Name, d.Held, held)
		}
		for _, snap := range s.Snapshots(d.ID) {
			name(snap.Family, snap.Epoch, d.Name+"@"+snap.Name)
			f := s.Family(snap.Family)
			if x := f.Epoch(snap.Epoch); s.SnapshotAt(f, snap.Epoch) != snap || !x.Frozen || x.Unnamed || s.Snapshot(d.ID, snap.Name) != snap {
				t.Fatalf("snapshot %s@%s is at %+v", d.Name, snap.Name, x)
			}
		}
	}
	s.SnapshotsSince(&disks.Catalog{}, func(_, snap *disks.Snapshot) {
		if s.DiskByID(snap.Disk) == nil {
			t.Fatalf("snapshot %q is of no disk", snap.Name)
		}
	})
	for _, f := range s.Families() {
		for x := range f.Epochs() {
			if !f.Dropped && needed[place{f.ID, x.ID}] == x.Dropped {
				t.Fatalf("node %+v of family %d is needed: %v", x, f.ID, !x.Dropped)
			}
		}
	}
}
