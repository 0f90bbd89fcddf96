package admin

import (
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/appliance/transfer"
)

// TestRestoreOnSmallerCluster checks that a token with a prefix can restore a disk whose layout the cluster cannot provide, and learns
// what the disk lacks.
func TestRestoreOnSmallerCluster(t *testing.T) {
	a, ctx, must := loneService(t), t.Context(), succeeds(t)
	store, identity := writeTwoBackups(t, t.TempDir())
	keys, _ := backup.ParseKeys([]byte(identity))
	catalog, err := store.List(ctx, backup.Filter{})
	must(nil, err)
	chain, err := store.OpenChain(ctx, catalog, catalog.Backups[1], backup.ChainOptions{Keys: keys})
	must(nil, err)

	var warnings []string
	c := remoteClient(t, a, api.NewAccess{Name: "ci", Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: "ci."}})
	c.OnWarning = func(text string) { warnings = append(warnings, text) }
	r := &transfer.Restore{Chain: chain}
	r.Disk, r.Layout = transfer.Inherit(api.RestoredDisk{Name: "ci.new"},
		&api.RestoredDisk{Scheme: "mirror3", Class: "nvme", Home: "n1", Labels: map[string]string{"a": "b"}, Limits: &api.Limits{IOPS: 500}})
	d, err := r.Run(ctx, c)
	must(nil, err)
	if d.Scheme != "stripe" || d.Home != "n1" || d.Labels["a"] != "b" || d.Limits == nil {
		t.Errorf("the disk is %+v", d)
	}
	if got := strings.Join(warnings, "\n"); strings.Count(got, "the original's scheme mirror3 and class nvme") != 1 {
		t.Errorf("the warnings are %q", got)
	}
}

// TestLayoutsKeepRedundancy checks that a disk which survived two failures gets three copies before it gets two.
func TestLayoutsKeepRedundancy(t *testing.T) {
	var schemes []string
	for _, l := range layoutsLike(stream.Layout{Scheme: "parity:4+2"}) {
		schemes = append(schemes, l.Scheme)
	}
	if got := slices.Compact(schemes); !slices.Equal(got, []string{"parity:4+2", "mirror3", "mirror", ""}) {
		t.Errorf("the schemes are %q", got)
	}
}
