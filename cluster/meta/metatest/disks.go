package metatest

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
)

// CutOf returns the commands that hold a disk, including its reads, and cut it.
func CutOf(s *meta.State, disk string, id byte, x *metapb.CutDisk, labels ...string) []*metapb.Command {
	x.Disk = s.Disk(disk).ID[:]
	c := &metapb.Cut{Cut: append(make([]byte, 15), id), Disks: []*metapb.CutDisk{x}, Labels: labels}
	for _, g := range s.GMaps() {
		c.Versions = append(c.Versions, &metapb.GMapVersions{Gmap: g.ID, Sum: s.Versions(g.ID)})
	}
	return []*metapb.Command{meta.Command(&metapb.Hold{Cut: c.Cut, Disks: [][]byte{x.Disk}, Reads: true}), meta.Command(c)}
}

// CopyOf begins a copy of a disk.
func CopyOf(name string, id byte, from, scheme string) *metapb.Command {
	c := DiskOf(name, id, scheme)
	x := c.GetCreateDisk()
	x.FromDisk, x.Copy = from, true
	return c
}

// SizedDisk creates a disk of size bytes.
func SizedDisk(name string, id byte, size uint64) *metapb.Command {
	c := CreateCmd(name, id, "")
	c.GetCreateDisk().Size = size
	return c
}

// CutOne applies a hold and a cut to one disk.
func CutOne(t *testing.T, s *meta.State, disk string, x *metapb.CutDisk, cut byte) (*meta.State, error) {
	t.Helper()
	d, id := s.Disk(disk), meta.ID{15: cut}
	x.Disk = d.ID[:]
	s = With(t, s, meta.Command(&metapb.Hold{Cut: id[:], Disks: [][]byte{d.ID[:]}}))
	gmap := s.Family(d.Family).GMap
	return s.Apply(meta.Command(&metapb.Cut{Cut: id[:], Disks: []*metapb.CutDisk{x}, Versions: []*metapb.GMapVersions{{Gmap: gmap, Sum: s.Versions(gmap)}}}))
}

// MustCut is like CutOne, but fails the test if the cut is refused.
func MustCut(t *testing.T, s *meta.State, disk string, x *metapb.CutDisk, cut byte) *meta.State {
	t.Helper()
	s, err := CutOne(t, s, disk, x, cut)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// StoreCmd adds a backup store.
func StoreCmd(name string, locks bool) *metapb.Command {
	return meta.Command((&plans.BackupStore{Name: name, URL: "s3://b", Recipients: []string{"age1"}, Secrets: []byte(name), Locks: locks}).Command(nil))
}

// WithStores returns a cluster with disks and backup stores.
func WithStores(t *testing.T) *meta.State {
	first := InitCmd()
	first.GetInit().Release = change.Release
	s, err := meta.FirstState(first)
	if err != nil {
		t.Fatal(err)
	}
	return With(t, s, CreateCmd("a", 4, ""), CreateCmd("b", 5, ""), StoreCmd("near", false), StoreCmd("far", true))
}
