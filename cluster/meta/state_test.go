package meta

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

func encoded(s *State) string {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(&metapb.Snapshot{Index: s.index, State: s.encode()})
	if err != nil {
		panic(err)
	}
	return string(b)
}

// checkState checks the invariants of a state. pairs records which disk each (target, LUN) pair has ever had.
func checkState(t *rapid.T, s *State, pairs map[retiredKey]ID) {
	for _, d := range s.Disks() {
		if s.Disk(d.Name) != d || s.DiskByID(d.ID) != d {
			t.Fatalf("disk %q is not found by its name and id", d.Name)
		}
		if f := s.Family(d.Family); f == nil || f.Dropped {
			t.Fatalf("disk %q has no living family", d.Name)
		}
		if err := CheckSize(d.Size, d.BlockSize); err != nil {
			t.Fatal(err)
		}
		if d.Replica && len(s.Exports(d.ID)) > 0 {
			t.Fatalf("replica %q is exported", d.Name)
		}
		if d.Copy != nil && (s.DiskByID(d.Copy.Of) == nil || s.CopyOf(d.Copy.Of) != d) {
			t.Fatalf("disk %q is a copy of nothing that is known to be copied", d.Name)
		}
	}
	for _, d := range s.Copies() {
		if d == nil || d.Copy == nil {
			t.Fatalf("%+v is no copy", d)
		}
	}
	checkSnapshots(t, s)
	checkIndexes(t, s)
	dropped := slices.DeleteFunc(s.Families(), func(f *Family) bool {
		for x := range f.Epochs() {
			if x.Dropped && s.allFreed(f.GMap, x.Freed, false) {
				t.Fatalf("node %d of family %d is freed everywhere, and still there", x.ID, f.ID)
			}
		}
		return !f.Dropped && !slices.ContainsFunc(slices.Collect(f.Epochs()), func(x Epoch) bool { return x.Dropped })
	})
	s.DroppedSince(&State{}, func(f *Family) {
		if len(dropped) == 0 || dropped[0] != f {
			t.Fatalf("family %d is told to be dropped", f.ID)
		}
		dropped = dropped[1:]
	})
	if len(dropped) > 0 {
		t.Fatalf("family %d is dropped, and nobody is told", dropped[0].ID)
	}
	for _, target := range s.Targets() {
		last := -1
		for _, l := range target.LUNs {
			if int(l.Number) <= last {
				t.Fatalf("LUNs of %s are out of order", target.Name)
			}
			last = int(l.Number)
			if s.DiskByID(l.Disk) == nil {
				t.Fatalf("LUN %d of %s maps no disk", l.Number, target.Name)
			}
			k := retiredKey{target.Name, l.Number}
			if had, ok := pairs[k]; ok && had != l.Disk {
				t.Fatalf("LUN %d of %s was given to a second disk", l.Number, target.Name)
			}
			pairs[k] = l.Disk
		}
	}
	for _, d := range s.Disks() {
		var want []Export
		for _, target := range s.Targets() {
			for _, l := range target.LUNs {
				if l.Disk == d.ID {
					want = append(want, Export{target.Name, l.Number})
				}
			}
		}
		if !slices.Equal(s.Exports(d.ID), want) {
			t.Fatalf("disk %q is exported at %v, and said to be at %v", d.Name, want, s.Exports(d.ID))
		}
	}
	for id := range s.reservations.all() {
		if s.disks.get(id) == nil {
			t.Fatalf("reservations of no disk")
		}
	}
}

// checkSnapshots checks that every disk and snapshot has a separate epoch with all its ancestors, and that no
// other epoch is kept.
func checkSnapshots(t *rapid.T, s *State) {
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
		held := slices.ContainsFunc(s.Holds(), func(h Hold) bool { return slices.Contains(h.Disks, d.ID) })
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
	for _, snap := range s.snapshots.all() {
		if s.DiskByID(snap.Disk) == nil {
			t.Fatalf("snapshot %q is of no disk", snap.Name)
		}
	}
	for _, f := range s.Families() {
		for x := range f.Epochs() {
			if !f.Dropped && needed[place{f.ID, x.ID}] == x.Dropped {
				t.Fatalf("node %+v of family %d is needed: %v", x, f.ID, !x.Dropped)
			}
		}
	}
}

// TestLUNRules checks that a used LUN is reused only on request, if no other is free, or if no host can
// remember it.
func TestLUNRules(t *testing.T) {
	const iqn = "iqn.2026-11.petal:t"
	id := 0
	create := func(rule metapb.LunRule, lun int) *metapb.Command {
		id++
		c := createCmd(fmt.Sprint("d", id), byte(id), iqn)
		k := c.GetCreateDisk()
		k.Id[0] = byte(id >> 8)
		if k.LunRule = rule; lun >= 0 {
			k.AutoLun, k.Lun = false, uint32(lun)
		}
		return c
	}
	const auto = -1
	s := build(t, initCmd())
	want := func(lun uint16) {
		t.Helper()
		if got := s.Exports(s.Disk(fmt.Sprint("d", id)).ID); len(got) != 1 || got[0].LUN != lun {
			t.Errorf("disk %d is exported at %v, want LUN %d", id, got, lun)
		}
	}
	for _, c := range []struct {
		before []*metapb.Command
		rule   metapb.LunRule
		ask    int
		lun    uint16
	}{
		{nil, metapb.LunRule_AVOID, auto, 0},
		{[]*metapb.Command{deleteCmd("d1")}, metapb.LunRule_AVOID, auto, 1}, // somebody is logged in
		{[]*metapb.Command{deleteCmd("d2")}, metapb.LunRule_RESET_IF_EMPTY, auto, 0},
		{nil, metapb.LunRule_RESET_IF_EMPTY, auto, 1}, // it is not empty any more
		{[]*metapb.Command{deleteCmd("d3")}, metapb.LunRule_RESET_IF_EMPTY, auto, 2},
		{nil, metapb.LunRule_AVOID, 0, 0},
		{[]*metapb.Command{deleteCmd("d4"), deleteCmd("d5"), deleteCmd("d6"),
			{Kind: &metapb.Command_DeleteTarget{DeleteTarget: &metapb.DeleteTarget{Name: iqn, Forget: true}}}}, metapb.LunRule_AVOID, auto, 0},
	} {
		cmd := create(c.rule, c.ask)
		s = s.with(t, append(c.before, cmd)...)
		want(c.lun)
	}
	stays := id
	for range 2 * (MaxLUN + 1) { // there is always a free one
		s = s.with(t, create(metapb.LunRule_AVOID, auto))
		s = s.with(t, deleteCmd(fmt.Sprint("d", id)))
	}
	if _, err := apply(s, create(metapb.LunRule_RESET_IF_EMPTY, 0)); !errors.Is(err, ErrInUse) || len(s.Exports(s.Disk(fmt.Sprint("d", stays)).ID)) != 1 {
		t.Errorf("a number that a disk has is given to another: %v", err)
	}
}

// TestLUNsTakenAwayInUse checks that a LUN that was unmapped while in use is reused last, oldest first, even
// if its target is recreated.
func TestLUNsTakenAwayInUse(t *testing.T) {
	const iqn = "iqn.2026-11.petal:t"
	dropTarget := Command(&metapb.DeleteTarget{Name: iqn, Forget: true})
	id := 0
	create := func(s *State, target string, lun int) *State {
		t.Helper()
		id++
		c := createCmd("d", byte(id), target)
		k := c.GetCreateDisk()
		k.Id[0], k.LunRule = byte(id>>8), metapb.LunRule_RESET_IF_EMPTY
		if lun >= 0 {
			k.AutoLun, k.Lun = false, uint32(lun)
		}
		return s.with(t, c)
	}
	take := func(s *State, inUse bool) *State {
		return s.with(t, Command(&metapb.DeleteDisk{Name: "d", InUse: inUse}))
	}
	at := func(s *State, want uint16, mistaken bool) {
		t.Helper()
		d := s.Disk("d").ID
		if got := s.Exports(d); len(got) != 1 || got[0].LUN != want || s.Mistaken(d, got[0]) != mistaken {
			t.Fatalf("disk %d is exported at %v, want LUN %d; mistaken for another: %v", id, got, want, !mistaken)
		}
	}
	s := take(create(build(t, initCmd()), iqn, -1), true)
	at(create(s, iqn, -1), 1, false)
	at(create(s.with(t, dropTarget), iqn, -1), 1, false)
	at(create(take(create(s, iqn, -1), false), iqn, -1), 1, false) // 1 was idle
	at(create(s, iqn, 0), 0, true)
	at(create(s, iqn+"2", -1), 0, false)

	// The same for a LUN that is unmapped; the disk itself may come back there.
	unmapped := create(build(t, initCmd()), iqn, -1).with(t, Command(&metapb.UnmapLun{Target: iqn, InUse: true}))
	back := Command(&metapb.MapLun{Target: iqn, Disk: "d", Auto: true, LunRule: metapb.LunRule_RESET_IF_EMPTY})
	at(unmapped.with(t, back), 0, false)
	at(create(take(unmapped, false), iqn, -1), 1, false)

	for lun := uint16(1); lun <= MaxLUN; lun++ {
		s = create(s, iqn, -1)
		at(s, lun, false)
		s = take(s, true)
	}
	for lun := range uint16(3) {
		s = create(s, iqn, -1)
		at(s, lun, true)
		s = take(s, true)
	}
	for i := range MaxRemembered { // the list is bounded
		s = take(create(s, fmt.Sprint(iqn, i), -1), true)
	}
	if len(s.remembered) != MaxRemembered {
		t.Errorf("%d LUNs are remembered", len(s.remembered))
	}
	at(create(s, iqn, -1), 0, false)
}

func TestLUNPairIsNeverReused(t *testing.T) {
	s := build(t, initCmd(), createCmd("a", 1, "iqn.2026-11.petal:t"), deleteCmd("a"), createCmd("b", 2, "iqn.2026-11.petal:t"))
	if got := s.Exports(s.Disk("b").ID); len(got) != 1 || got[0].LUN != 1 {
		t.Fatalf("the second disk is exported at %v, want LUN 1", got)
	}
	_, err := apply(s, Command(&metapb.MapLun{Target: "iqn.2026-11.petal:t", Disk: "b", Number: 0}))
	if !errors.Is(err, ErrInUse) || phrase.HintOf(err) == "" {
		t.Fatalf("LUN 0, which disk a had: %v", err)
	}
}

func TestLineage(t *testing.T) {
	f := &Family{NextEpoch: 1}
	for _, parent := range []placement.Epoch{0, 1, 1, 2} {
		f.add(parent)
	}
	if got := fmt.Sprint(f.Lineage(4)); got != "[4 2 1]" {
		t.Errorf("lineage of 4: %s", got)
	}
	if got := fmt.Sprint(f.Lineage(3)); got != "[3 1]" {
		t.Errorf("lineage of 3: %s", got)
	}
}

func TestNames(t *testing.T) {
	for name, ok := range map[string]bool{"a": true, "data-1.x_y": true, "": false, "A": false, "-a": false, "a b": false, "a/b": false,
		"a23456789012345678901234567890123456789012345678901234567890123": true, "a234567890123456789012345678901234567890123456789012345678901234": false} {
		if err := CheckDiskName(name); (err == nil) != ok {
			t.Errorf("disk name %q: %v", name, err)
		}
	}
	for name, ok := range map[string]bool{"iqn.2026-11.petal:demo": true, "iqn.2026-11.com.example": true, "eui.02004567a425678d": true,
		"naa.52004567ba64678d": true,
		"iqn.2026-13.petal:x":  false, "iqn.2026-11.petal:": false, "IQN.2026-11.petal:x": false, "demo": false, "iqn.2026-11.petal:a b": false} {
		if err := CheckISCSIName(name); (err == nil) != ok {
			t.Errorf("iSCSI name %q: %v", name, err)
		}
	}
}

func TestSizes(t *testing.T) {
	for _, c := range []struct {
		size  uint64
		block int
		ok    bool
	}{{512, 512, true}, {4096, 4096, true}, {0, 512, false}, {513, 512, false}, {512, 4096, false}, {MaxDiskSize, 4096, true},
		{MaxDiskSize + 512, 512, false}, {512, 520, false}} {
		if err := CheckSize(c.size, c.block); (err == nil) != c.ok {
			t.Errorf("size %d in blocks of %d: %v", c.size, c.block, err)
		}
	}
}

func TestSeal(t *testing.T) {
	s, err := NewCipher([32]byte{1})
	if err != nil {
		t.Fatal(err)
	}
	sealed := s.Encrypt("a", []byte("secret"))
	if got, err := s.Decrypt("a", sealed); err != nil || string(got) != "secret" {
		t.Fatalf("open: %q, %v", got, err)
	}
	if _, err := s.Decrypt("b", sealed); !errors.Is(err, ErrDecrypt) {
		t.Errorf("another owner's secret opens: %v", err)
	}
	sealed[len(sealed)-1] ^= 1
	if _, err := s.Decrypt("a", sealed); !errors.Is(err, ErrDecrypt) {
		t.Errorf("a changed secret opens: %v", err)
	}
	if _, err := s.Decrypt("a", nil); !errors.Is(err, ErrDecrypt) {
		t.Errorf("nothing opens: %v", err)
	}
}

func initCmd() *metapb.Command {
	return Command(&metapb.Init{ClusterId: append(make([]byte, 15), 1), NodeName: "n1"})
}

func createCmd(name string, id byte, target string) *metapb.Command {
	return Command(&metapb.CreateDisk{Id: append(make([]byte, 15), id), Name: name, Size: 1 << 20, BlockSize: 512, Target: target, AutoLun: true})
}

func deleteCmd(name string) *metapb.Command {
	return Command(&metapb.DeleteDisk{Name: name})
}

func build(t *testing.T, cmds ...*metapb.Command) *State {
	t.Helper()
	s := (&State{}).clone()
	for _, c := range cmds {
		next, err := apply(s, c)
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	return s
}
