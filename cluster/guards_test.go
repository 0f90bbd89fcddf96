package cluster

import (
	"fmt"
	"net/netip"
	"testing"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
	"petal/tools/testenv"
)

// TestStoredGuard checks that a disk without a target keeps its rules when the cluster's key changes, and
// that their portable form admits no additional initiator.
func TestStoredGuard(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, storedGuard)
}

func storedGuard(t *testing.T) {
	const a, b = "iqn.2026-11.host:a", "iqn.2026-11.host:b"
	n := newMemCluster(t, 1, 1).nodes[0].Node
	d, err := n.CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512})
	if err != nil {
		t.Fatal(err)
	}
	shared, own := grant.Account{User: "shared", Secret: "secret of the group"}, grant.Account{User: "own", Secret: "secret of a"}
	own.MutualUser, own.MutualSecret = "target", "secret of the target"
	subnets := []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	want := &grant.Rules{Initiators: []string{"hosts"}, Accounts: map[string]grant.Account{"hosts": shared, a: own},
		Subnets: subnets, PortalGroups: []uint16{2}}
	if err := n.Targets.StoreGuard(t.Context(), d.ID, want); err != nil {
		t.Fatal(err)
	}
	former := n.Trust.ring.now.Load().ciphers[0]
	if err := n.Trust.ring.set(&keys{list: []secretKey{{1}, n.Trust.ring.key()}}); err != nil {
		t.Fatal(err)
	}
	n.Trust.reencrypt()
	eventually(t, n, func(s *meta.State) bool {
		for _, x := range s.Guards(d.ID)[0].Secrets() {
			if _, err := former.Decrypt(chapOwner(storedOwner, x.Who, x.Mutual), x.Encrypted); err == nil {
				return false
			}
		}
		return true
	})
	if got, _, err := n.Targets.GuardOf(n.State(), d); err != nil || !got.Equal(want) {
		t.Errorf("under the new key: %+v, %v", got, err)
	}

	for _, g := range []*grant.Rules{want, {Accounts: map[string]grant.Account{"hosts": shared}}} {
		if got := Portable(n.State(), g); !got.Closed {
			t.Errorf("a group without members becomes %+v", got)
		}
	}
	if err := n.Submit(t.Context(), &metapb.ChangeGroup{Name: "hosts", Add: []string{a, b}}); err != nil {
		t.Fatal(err)
	}
	portable := &grant.Rules{Initiators: []string{a, b}, Accounts: map[string]grant.Account{a: own, b: shared}, Subnets: subnets}
	if got := Portable(n.State(), want); !got.Equal(portable) {
		t.Errorf("in another cluster: %+v", got)
	}
	var many []string
	for i := range exports.MaxUsers {
		many = append(many, fmt.Sprint(a, i))
	}
	if err := n.Submit(t.Context(), &metapb.ChangeGroup{Name: "hosts", Add: many}); err != nil {
		t.Fatal(err)
	}
	if got := Portable(n.State(), want); !got.Closed {
		t.Errorf("%d accounts are more than a target can have", len(got.Accounts))
	}
}
