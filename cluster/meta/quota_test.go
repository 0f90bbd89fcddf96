package meta

import (
	"errors"
	"math"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
)

func sizedDisk(name string, id byte, size uint64) *metapb.Command {
	c := createCmd(name, id, "")
	c.GetCreateDisk().Size = size
	return c
}

// TestQuota checks that every way of adding or enlarging a disk meets the quota, and that an exceeded quota does not
// block other changes.
func TestQuota(t *testing.T) {
	const mib = 1 << 20
	token := Access{Name: "pve", Role: "operator", Prefix: "pve.", Quota: 3 * mib}
	s := clusterOf(t, 1).with(t, Command(token.Command()), sizedDisk("pve.a", 1, 3*mib), sizedDisk("other", 2, 9*mib))
	s = mustCut(t, s, "pve.a", &metapb.CutDisk{Snapshot: "large"}, 1)
	resize := func(size uint64) *metapb.Command {
		return Command(&metapb.UpdateDisk{Name: "pve.a", Size: &size, AllowShrink: true})
	}
	s = s.with(t, resize(2*mib), sizedDisk("pve.b", 3, mib))
	clone := func(name string, id byte) *metapb.Command {
		return Command(&metapb.CreateDisk{Id: append(make([]byte, 15), id), Name: name, FromDisk: "pve.a", FromSnapshot: "large"})
	}
	const part = "pve.a.part-0123456789abcdef"
	for _, c := range []*metapb.Command{sizedDisk("pve.c", 4, 512), resize(2*mib + 512), clone("pve.c", 4), copyOf("pve.c", 4, "pve.a", ""),
		Command(&metapb.UpdateDisk{Name: "other", Rename: "pve.other"}), sizedDisk(part, 4, 512), clone(part, 4), sizedDisk("pve.c", 4, MaxDiskSize)} {
		refused(t, s, c, ErrQuota, "its quota is 3 MiB", "petal access set pve")
	}
	if _, err := cutOne(t, s, "pve.a", &metapb.CutDisk{BackTo: "large"}, 2); !errors.Is(err, ErrQuota) {
		t.Errorf("a rollback to a larger snapshot: %v", err)
	}

	conversion := copyOf("pve.a.copy-1", 4, "pve.a", "")
	conversion.GetCreateDisk().Replaces = true
	s.with(t, conversion)
	if used := s.with(t, deleteCmd("pve.b"), clone(part, 4)).QuotaUsed(token); used != 3*mib {
		t.Errorf("a disk of 2 MiB and its part of 3 MiB count as %d bytes", used)
	}
	s.with(t, Command(&metapb.ChangeAccess{Name: "pve", Quota: new(uint64(1))}),
		Command(&metapb.UpdateDisk{Name: "pve.b", Rename: "pve.c"}), resize(mib), sizedDisk("pv", 4, mib), deleteCmd("pve.c"))
	unlimited := s.with(t, Command(&metapb.RemoveAccess{Name: "pve"}), sizedDisk("pve.c", 4, MaxDiskSize))
	if used := unlimited.QuotaUsed(token); used != math.MaxUint64 {
		t.Errorf("the sum has wrapped around to %d", used)
	}
}

// TestNarrowTokens checks that the limits of a token are validated and stored, and that petal 0.2 can neither admit
// such a token to the cluster nor recognize its secret.
func TestNarrowTokens(t *testing.T) {
	s := clusterOf(t, 2)
	for _, a := range []Access{{Role: "admin", Prefix: "pve."}, {Role: ReplicaRole, KeepFor: time.Hour, Quota: 1 << 30, FollowRules: true}} {
		a.Name, a.Hash = "x", [32]byte{1}
		stored := s.with(t, Command(a.Command())).encode()
		again, err := decode(stored)
		if err != nil {
			t.Fatal(err)
		}
		if got, ok := again.AccessBy(a.Hash); !ok || got != a {
			t.Errorf("stored %+v, found %+v", a, got)
		}
		if [32]byte(stored.Access[0].Hash) == a.Hash {
			t.Error("petal 0.2 would accept the token without its limits")
		}
		refused(t, atRelease(s, 3), Command(a.Command()), ErrInvalid, "needs petal 0.3")
	}
	for words, a := range map[string]Access{
		"not a valid prefix":        {Role: "operator", Prefix: "PVE"},
		"a quota needs a prefix":    {Role: "operator", Quota: 1},
		"only for the role replica": {Role: "operator", KeepFor: time.Hour},
		"out of range":              {Role: ReplicaRole},
	} {
		a.Name = "x"
		refused(t, s, Command(a.Command()), ErrInvalid, words)
	}
}
