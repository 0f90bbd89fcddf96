package exports_test

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/tools/testenv"
)

//testenv:norace The package starts no goroutines.

func TestListVersions(t *testing.T) {
	testenv.PastLoss(t)
	const name = "iqn.2026-11.petal:t"
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"), meta.Command(&metapb.MapLun{Target: name, Disk: "data", Make: true}))
	read, disk, list := s.Target(name).Version(), s.Disk("data").ID, []string{"iqn.2026-11.host:a"}
	changes := []*metapb.Command{meta.Command(&metapb.SetAcl{Target: name, Acl: list, IfVersion: read}),
		meta.Command(&metapb.MaskLun{Target: name, Disk: disk[:], Mask: list, IfVersion: read})}
	for _, first := range changes {
		for _, second := range changes {
			Refused(t, With(t, s, first), second, change.ErrStale, "another request has changed")
		}
	}
}
