package csi

import (
	"context"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"petal/appliance/api"
	"petal/appliance/attach/host"
)

// TestVolumeID checks that IDs never change, because existing volumes are found by them.
func TestVolumeID(t *testing.T) {
	for name, want := range map[string]string{
		"pvc-0b1f0c52-7a6e-4c0b-9d55-3f2f5c1d8e11": "k8s-pvc-0b1f0c52-7a6e-4c0b-9d55-3f2f5c1d8e11-6b955a",
		"My Volume": "k8s-xmy-volume.f436f1b4e06fc9f390b2-515525",
	} {
		if got := volumeID("k8s", name); got != want {
			t.Errorf("%q has the ID %s, want %s", name, got, want)
		}
	}
}

func FuzzNames(f *testing.F) {
	f.Add("data", "Data")
	f.Add(strings.Repeat("a", 128), strings.Repeat("a", 127))
	f.Add("../x@y", "")
	diskName := regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)
	f.Fuzz(func(t *testing.T, a, b string) {
		id := volumeID("0123456789", a)
		if !diskName.MatchString(id+goneSuffix) || !diskName.MatchString(shortName(a, maxSnapshotName)) || !isVolumeID(id) || isVolumeID(id+goneSuffix) {
			t.Errorf("%q has the ID %q", a, id)
		}
		if a != b && id == volumeID("0123456789", b) {
			t.Errorf("%q and %q have the same ID", a, b)
		}
	})
}

func TestBadParameters(t *testing.T) {
	c := client{t: t}
	for _, x := range [][3]string{
		{"replicas", "3", "use bandwidth, blockSize, burst, class, home, iops, network, paths, scheme, sealedClass, site"},
		{"scheme", "raid5", "use stripe"}, {"blockSize", "1024", "512 or 4096"}, {"iops", "-1", "a number"}, {"bandwidth", "fast", "200MiB"},
		{"burst", "1.5s", "whole seconds"}, {"paths", "0", "1 to 16"}, {"network", "192.0.2.1", "a subnet"}, {"site", "", "use a site"},
		{"home", "local", "auto, follow or none"},
	} {
		c.refuses(codes.InvalidArgument, x[2])(parseClass(map[string]string{x[0]: x[1], "csi.storage.k8s.io/pv/name": "x"}, nil))
	}
	c.refuses(codes.InvalidArgument, "use bandwidth, burst, class, home, iops, scheme, sealedClass")(parseClass(nil, map[string]string{"blockSize": "512"}))
	c.refuses(codes.InvalidArgument, "ext4 or xfs")(parseUse(capability("btrfs", oneNode)))
	c.refuses(codes.InvalidArgument, "not supported")(parseUse(capability("raw", spec.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER)))
}

func FuzzParameters(f *testing.F) {
	for key := range parameters {
		f.Add(key, "4096")
	}
	f.Fuzz(func(t *testing.T, key, value string) {
		c, err := parseClass(map[string]string{key: value}, nil)
		if err == nil && (c.paths < 1 || c.paths > maxPaths) || err != nil && strings.ContainsAny(err.Error(), "\n\x1b") {
			t.Errorf("%+v, %v", c, err)
		}
	})
}

func FuzzPublishContext(f *testing.F) {
	f.Add("iqn.2026-11.petal:a", strings.Repeat("0", 32), "[2001:db8::1]:3260")
	f.Add("iqn.2026-11.petal:a", strings.Repeat("0", 32), "--op=delete:1")
	f.Add("iqn.2026/../../x", strings.Repeat("0", 32), "192.0.2.1:3260")
	f.Fuzz(func(t *testing.T, target, wwid, portal string) {
		if (host.Disk{Target: target, WWID: wwid, Portals: []string{portal}}).Check() != nil {
			return
		}
		for _, argument := range []string{target, wwid, portal} {
			if argument[0] == '-' || strings.ContainsAny(argument, "/, \n") {
				t.Errorf("%q would be an argument", argument)
			}
		}
	})
}

func TestSizeFor(t *testing.T) {
	for _, x := range []struct {
		required, limit int64
		least, want     uint64 // want 0: refused
	}{
		{0, 0, 0, defaultSize}, {1, 0, 0, 4096}, {0, 10000, 0, 8192}, {0, 0, mib, mib}, {4096, 0, mib, mib}, {2 * mib, 0, mib, 2 * mib},
		{1, 4095, 0, 0}, {0, 100, 0, 0}, {4096, 4096, mib, 0}, {math.MaxInt64, 0, 0, 0}, {-1, 0, 0, 0},
	} {
		if got, err := sizeFor(&spec.CapacityRange{RequiredBytes: x.required, LimitBytes: x.limit}, x.least); got != x.want || (err == nil) != (got > 0) {
			t.Errorf("%+v: %d, %v", x, got, err)
		}
	}
}

func TestChoosePortals(t *testing.T) {
	node := func(name, site, state string) api.Node {
		return api.Node{Name: name, Kind: "data", Site: site, State: state, Portals: []string{"192.0.2." + name + ":3260", "198.51.100." + name + ":3260"}}
	}
	nodes := []api.Node{node("1", "a", "up"), node("2", "a", "up"), node("3", "a", "down"), node("4", "b", "up"), {Name: "w", Kind: "witness", State: "up"}}
	choose := func(want class, volume api.Disk) string {
		portals, _, err := choosePortals(nodes, want, volume)
		check(t, err)
		slices.Sort(portals)
		return strings.ReplaceAll(strings.Join(portals, " "), ":3260", "")
	}
	for want, class := range map[string]class{
		"192.0.2.1 192.0.2.2 192.0.2.4":           {paths: 3},
		"192.0.2.1 192.0.2.2 192.0.2.3 192.0.2.4": {paths: 4},
		"192.0.2.4 198.51.100.4":                  {paths: 4, site: "b"},
		"198.51.100.1 198.51.100.2":               {paths: 2, site: "a", network: netip.MustParsePrefix("198.51.100.0/24")},
	} {
		if got := choose(class, api.Disk{Name: "v"}); got != want {
			t.Errorf("%+v: %s, want %s", class, got, want)
		}
	}
	seen := map[string]bool{}
	for _, volume := range "abcdefghijklmnop" {
		seen[choose(class{paths: 2}, api.Disk{Name: string(volume)})] = true
		for home, want := range map[string]string{"1": "192.0.2.1 192.0.2.4", "3": "192.0.2.3 192.0.2.4"} {
			if got := choose(class{paths: 2}, api.Disk{Name: string(volume), Home: home}); got != want {
				t.Errorf("with the home %s: %s, want %s", home, got, want)
			}
		}
		if got := choose(class{paths: 1}, api.Disk{Name: string(volume), Home: "3"}); got == "192.0.2.3" {
			t.Error("the only path leads to a home that is down")
		}
	}
	if len(seen) != 2 || !seen["192.0.2.1 192.0.2.4"] || !seen["192.0.2.2 192.0.2.4"] {
		t.Errorf("two paths are %v: want one in each site, and both nodes of the first in use", seen)
	}
}

// TestOwnPortal checks that a machine that is a node adds a path to itself, unless it has one.
func TestOwnPortal(t *testing.T) {
	for _, x := range [][3]string{
		{"127.0.9.1:3260", "", "127.0.9.1:3260"},
		{"127.0.9.1:3260", "127.0.9.2:3260,127.0.0.1:3260,127.0.0.1:3261", "127.0.9.1:3260,127.0.0.1:3260"},
		{"127.0.0.1:3260", "127.0.0.1:3261", "127.0.0.1:3260"},
	} {
		if got := strings.Join(portalsIn(map[string]string{portalsKey: x[0], othersKey: x[1]}, host.IsLocal), ","); got != x[2] {
			t.Errorf("%s and the others %s give %s", x[0], x[1], got)
		}
	}
}

func TestTopology(t *testing.T) {
	in := func(site string) *spec.TopologyRequirement {
		return &spec.TopologyRequirement{Requisite: []*spec.Topology{{Segments: map[string]string{siteKey: site}}}}
	}
	c, with := client{t: t}, &controller{topology: true}
	if got, err := with.topologyOf(class{}, in("a")); got != nil || err != nil {
		t.Errorf("a volume of no site is kept to %v: %v", got, err)
	}
	if got, err := with.topologyOf(class{site: "a"}, in("a")); len(got) != 1 || got[0].Segments[siteKey] != "a" {
		t.Errorf("%v, %v", got, err)
	}
	c.refuses(codes.ResourceExhausted, "another site")(with.topologyOf(class{site: "a"}, in("b")))
	c.refuses(codes.InvalidArgument, "no sites")((&controller{}).topologyOf(class{site: "a"}, nil))
}

// TestRangesBegunAgain checks that a listing that restarts on another node repeats no range.
func TestRangesBegunAgain(t *testing.T) {
	var got []int64
	r := &ranges{most: 1, send: func(_ int64, list []*spec.BlockMetadata) error { got = append(got, list[0].ByteOffset); return nil }}
	for _, offset := range []uint64{0, mib, 0, mib, 2 * mib} {
		check(t, r.add(api.Range{Offset: offset, Length: 4096}))
	}
	if check(t, r.flush()); !slices.Equal(got, []int64{0, mib, 2 * mib}) {
		t.Error(got)
	}
}

func TestCallsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := newCalls(slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		leave, err := calls.enter(ctx, "a")
		check(t, err)
		client{t: t}.ok(calls.enter(ctx, "b"))
		client{t: t}.refuses(codes.Aborted, "is still running")(calls.enter(ctx, "a"))
		time.AfterFunc(time.Minute, leave)
		client{t: t}.ok(calls.enter(t.Context(), "a"))
	})
}

func TestBadConfig(t *testing.T) {
	dir := t.TempDir()
	token := filepath.Join(dir, "token")
	check(t, os.WriteFile(token, []byte("petal-access-cut"), 0o600))
	nodes := []string{"127.0.0.1"}
	for want, conf := range map[string]Config{
		"nothing to serve":            {},
		`prefix "K8s"`:                {Nodes: nodes, Prefix: "K8s"},
		"an address is empty":         {Nodes: []string{""}, Prefix: "k8s"},
		"no such file":                {Nodes: nodes, Prefix: "k8s", TokenFile: token + "s"},
		"not a complete access token": {Nodes: nodes, Prefix: "k8s", TokenFile: token},
		"install open-iscsi":          {StateDir: dir, HostRoot: dir, Machine: "worker"},
		"needs --machine":             {StateDir: dir, HostRoot: dir},
	} {
		if _, err := newServer(t.Context(), conf); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", conf, err, want)
		}
	}
}

// TestCapacityOfDefaultScheme checks that a class without a scheme gets the capacity of three copies where those are the default.
func TestCapacityOfDefaultScheme(t *testing.T) {
	all := []api.Capacity{{Scheme: "stripe", Available: 6}, {Scheme: "mirror", Available: 3}, {Scheme: "mirror3", Available: 2, Default: true}}
	if got := available(all, ""); got != 2 {
		t.Errorf("%d bytes are available, want 2", got)
	}
}
