package meta_test

import (
	"fmt"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// BenchmarkApply measures a command in a state with many disks.
func BenchmarkApply(b *testing.B) {
	s := &meta.State{}
	first := InitCmd()
	first.GetInit().Release = change.Release
	s, _ = s.Apply(first)
	for i := range 2000 {
		c := CreateCmd(fmt.Sprintf("d%d", i), 0, "")
		c.GetCreateDisk().Id = append(make([]byte, 14), byte(i>>8), byte(i))
		var err error
		if s, err = s.Apply(c); err != nil {
			b.Fatal(err)
		}
	}
	id := s.Disk("d77").ID
	c := meta.Command(&metapb.BumpVVer{Disk: id[:]})
	b.ReportAllocs()
	for b.Loop() {
		n, err := s.Apply(c)
		if err != nil {
			b.Fatal(err)
		}
		s = n
	}
}
