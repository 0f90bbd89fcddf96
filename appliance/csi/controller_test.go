package csi

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

const hostA, hostB = "iqn.2026-11.test:a", "iqn.2026-11.test:b"

// TestController checks what csi-sanity does not cover, against a real cluster. Each subtest has a controller
// with its own prefix and a token that is limited to that prefix, and must leave nothing behind.
func TestController(t *testing.T) {
	testenv.PastLoss(t)
	p := startPetal(t)
	for _, part := range []struct {
		prefix string
		test   func(*testing.T, *petal, client)
	}{
		{"health", testHealth}, {"clones", testClonedMachines}, {"chap", testDefaultCHAP},
		{"access", testAccess}, {"modes", testModes}, {"foreign", testForeign}, {"class", testClass}, {"home", testHome}, {"outlive", testOutlive},
		{"group", testGroup}, {"changes", testChanges}, {"cut", testCutShort}, {"policy", testPolicy}, {"token", testToken}, {"dead", testDeadNode},
	} {
		t.Run(part.prefix, func(t *testing.T) {
			token := p.tokenOf(t, api.NewAccess{Name: part.prefix, Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: part.prefix + "-"}})
			part.test(t, p, p.serve(t, Config{Prefix: part.prefix, Topology: true, TokenFile: token}))
			p.wantNothingOf(t, part.prefix)
		})
	}
}

// testAccess checks that a host can log in only while the volume is published to it.
func testAccess(t *testing.T, p *petal, c client) {
	id := c.create("v", mib, "", nil)
	shutOut := func(when string, hosts ...string) {
		t.Helper()
		for _, host := range append(hosts, "iqn.2026-11.petal.csi:nobody") {
			if _, err := p.login(t, id, host); err == nil {
				t.Errorf("%s logs in %s", host, when)
			}
		}
	}
	shutOut("to a new volume", hostA)
	published, err := c.publish(id, hostA, capability("", oneNode))
	if check(t, err); published[wwidKey] != p.disk(t, id).WWID || strings.Count(published[portalsKey], ",") != 2 {
		t.Errorf("publish context: %v", published)
	}
	disk, err := p.login(t, id, hostA)
	check(t, err)
	c.refuses(codes.FailedPrecondition, hostA)(c.publish(id, hostB, capability("", oneNode)))
	c.refuses(codes.FailedPrecondition, "still published")(c.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: id}))
	c.unpublish(id, hostB)
	shutOut("beside another host", hostB)
	check(t, disk.Write(t.Context(), 0, make([]byte, 512)))
	c.unpublish(id, hostA)
	if logins, err := p.Logins(t.Context(), published[targetKey]); err != nil || len(logins) > 0 || disk.Write(t.Context(), 0, make([]byte, 512)) == nil {
		t.Errorf("the host can still write: %v, %v", logins, err)
	}
	shutOut("after it was unpublished", hostA, hostB)
	c.delete(id)
}

// testClonedMachines moves a volume between two machines that share their initiator name, hostA. Petal 0.4 has published it to that name.
func testClonedMachines(t *testing.T, p *petal, c client) {
	first, second := machineID(t, "worker-1", hostA), machineID(t, "worker-2.example.com", hostA)
	id, use := c.create("v", mib, "", nil), capability("", oneNode)
	c.ok(c.publish(id, hostA, use))
	if again, err := c.publish(id, first, use); err != nil || again[initiatorKey] != hostA {
		t.Errorf("the upgraded machine is told %v (%v)", again, err)
	}
	c.unpublish(id, machineID(t, "worker-3", hostB))
	c.ok(p.login(t, id, hostA))
	c.unpublish(id, first)

	former := []string{hostA}
	for _, move := range [][2]string{{first, second}, {second, first}} {
		machine, other := move[0], move[1]
		published, err := c.publish(id, machine, use)
		check(t, err)
		c.refuses(codes.FailedPrecondition, machine)(c.publish(id, other, use))
		c.unpublish(id, other)
		c.ok(p.login(t, id, published[initiatorKey]))
		for _, name := range former {
			if _, err := p.login(t, id, name); err == nil {
				t.Errorf("%s logs in to the volume of %s", name, machine)
			}
		}
		list, err := c.ListVolumes(t.Context(), &spec.ListVolumesRequest{})
		if check(t, err); !slices.Equal(list.Entries[0].Status.PublishedNodeIds, []string{machine}) {
			t.Errorf("the volume of %s is listed as %v", machine, list.Entries[0])
		}
		c.unpublish(id, machine)
		former = append(former, published[initiatorKey])
	}
	c.delete(id)
}

// testDefaultCHAP gives the driver a secret while a volume is in use without one. Its machine must be able to reconnect until it lets go.
func testDefaultCHAP(t *testing.T, p *petal, earlier client) {
	const secret = "secret of the chart"
	c, use := p.serve(t, Config{Prefix: "chap", CHAPSecret: secret}), capability("raw", manyWrite)
	id := earlier.create("v", mib, "", nil)
	c.ok(earlier.publish(id, hostA, use))
	c.ok(c.publish(id, hostB, use))
	c.ok(p.login(t, id, hostA))
	c.unpublish(id, "")
	published, err := c.publish(id, hostA, use)
	check(t, err)
	if _, err := p.login(t, id, hostA); err == nil || published[chapKey] != "true" {
		t.Errorf("the name of a machine is enough to log in, or the machine is not told of the account: %v", published)
	}
	url, err := initiator.ParseURL(p.disk(t, id).URLs[0])
	check(t, err)
	s, err := initiator.Dial(t.Context(), url, initiator.Options{Name: hostA, User: Name, Secret: secret})
	check(t, err)
	s.Close()

	c.unpublish(id, hostA)
	c.ok(p.SetCHAP(t.Context(), url.Target, api.CHAPAccount{User: "own", Secret: "secret of its own"}))
	published, err = c.publish(id, hostA, use)
	if target, _ := p.Target(t.Context(), url.Target); err != nil || target.CHAP.User != "own" || published[chapKey] == "true" {
		t.Errorf("an account of the administrator has become %v, and the machine is told %v (%v)", target.CHAP, published, err)
	}
	c.unpublish(id, hostA)
	c.delete(id)
}

// machineID returns the ID that the node service reports on a machine.
func machineID(t *testing.T, name, ownInitiator string) string {
	root := t.TempDir()
	check(t, os.MkdirAll(root+"/etc/iscsi", 0o700))
	check(t, os.WriteFile(root+"/etc/iscsi/initiatorname.iscsi", []byte("InitiatorName="+ownInitiator), 0o600))
	n, err := newNode(Config{Machine: name, HostRoot: root, StateDir: root})
	check(t, err)
	info, err := n.NodeGetInfo(t.Context(), &spec.NodeGetInfoRequest{})
	check(t, err)
	return info.NodeId
}

// testModes checks that hosts share a volume as readers or as writers, and that the disk rejects writes from
// readers.
func testModes(t *testing.T, p *petal, c client) {
	id := c.create("v", mib, "", nil)
	c.refuses(codes.InvalidArgument, "several nodes")(c.publish(id, hostA, capability("ext4", manyWrite)))
	for _, x := range []struct {
		mode, other spec.VolumeCapability_AccessMode_Mode
	}{{manyRead, manyWrite}, {manyWrite, manyRead}} {
		c.ok(c.publish(id, hostA, capability("raw", x.mode)))
		c.refuses(codes.FailedPrecondition, hostA)(c.publish(id, hostB, capability("raw", x.other)))
		c.ok(c.publish(id, strings.ToUpper(hostB), capability("raw", x.mode)))
		list, err := c.ListVolumes(t.Context(), &spec.ListVolumesRequest{})
		if check(t, err); !slices.Equal(slices.Sorted(slices.Values(list.Entries[0].Status.PublishedNodeIds)), []string{hostA, hostB}) {
			t.Errorf("the list is %v", list)
		}
		c.unpublish(id, hostA)
		disk, err := p.login(t, id, hostB)
		check(t, err)
		if err := disk.Write(t.Context(), 0, make([]byte, 512)); (err == nil) != (x.mode == manyWrite) {
			t.Errorf("%v: a write ends with %v", x.mode, err)
		}
		c.unpublish(id, "")
	}
	for _, readerFirst := range []bool{true, false} { // of ReadWriteMany
		for _, reads := range []bool{readerFirst, !readerFirst} {
			host := map[bool]string{true: hostA, false: hostB}[reads]
			published, err := c.ControllerPublishVolume(t.Context(),
				&spec.ControllerPublishVolumeRequest{VolumeId: id, NodeId: host, VolumeCapability: capability("raw", manyWrite), Readonly: reads})
			if check(t, err); (published.PublishContext[readOnlyKey] == "true") != reads {
				t.Errorf("publish context of %s: %v", host, published)
			}
		}
		disk, err := p.login(t, id, hostB)
		check(t, err)
		check(t, disk.Write(t.Context(), 0, make([]byte, 512)))
		c.unpublish(id, "")
	}
	c.delete(id)
}

// testForeign checks that the driver does not touch objects created by administrators or other controllers.
func testForeign(t *testing.T, p *petal, c client) {
	ctx, other := t.Context(), p.serve(t, Config{Prefix: "other"})
	const lookalike = "foreign-data-123456"
	c.ok(p.CreateDisk(ctx, api.NewDisk{Name: lookalike, Size: mib, Open: true}))
	theirs, ours := other.create("v", mib, "", nil), c.create("v", mib, "", nil)
	c.ok(p.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{ours}, Name: "monday"}))
	snapshot := other.snapshot("s", theirs)

	if list, err := c.ListVolumes(ctx, &spec.ListVolumesRequest{}); err != nil || len(list.Entries) != 1 {
		t.Errorf("volumes: %v, %v", list, err)
	}
	if list, err := c.ListSnapshots(ctx, &spec.ListSnapshotsRequest{}); err != nil || len(list.Entries) != 0 {
		t.Errorf("snapshots: %v, %v", list, err)
	}
	for _, id := range []string{lookalike, theirs, snapshot, ours + "@monday"} {
		c.refuses(codes.NotFound, id)(c.CreateVolume(ctx, newVolume("copy", 0, id, nil)))
		c.refuses(codes.NotFound, id)(c.publish(id, hostA, capability("", oneNode)))
		c.delete(id)
		c.deleteSnapshot(id)
	}
	c.refuses(codes.FailedPrecondition, "Kubernetes did not create")(c.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: ours}))
	beside := c.snapshot("s", ours)
	c.refuses(codes.FailedPrecondition, "Kubernetes did not create")(c.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: ours}))
	c.deleteSnapshot(beside)

	check(t, p.DeleteSnapshot(ctx, theirs, "s"))
	check(t, p.DeleteSnapshot(ctx, ours, "monday"))
	check(t, p.DeleteDisk(ctx, lookalike, api.DeleteDisk{}))
	c.delete(ours)
}

// testClass checks that parameters are applied to the disk, and that no volume is left behind if they cannot
// be.
func testClass(t *testing.T, p *petal, c client) {
	ctx, class := t.Context(), map[string]string{"scheme": "mirror3", "blockSize": "4096", "iops": "500", "bandwidth": "2MiB", "burst": "1m", "paths": "2"}
	made, err := c.CreateVolume(ctx, newVolume("Any name/ü", mib+1, "", class))
	check(t, err)
	id := made.Volume.VolumeId
	if d := p.disk(t, id); d.Size != mib+4096 || d.Scheme != "mirror3" || d.BlockSize != 4096 ||
		*d.Limits != (api.Limits{IOPS: 500, Bandwidth: 2 * mib, Burst: 60}) {
		t.Errorf("%+v, %+v", d, d.Limits)
	}
	published, err := c.ControllerPublishVolume(ctx, &spec.ControllerPublishVolumeRequest{VolumeId: id, NodeId: hostA,
		VolumeCapability: capability("", oneNode), VolumeContext: made.Volume.VolumeContext})
	if check(t, err); strings.Count(published.PublishContext[portalsKey], ",") != 1 {
		t.Errorf("publish context: %v", published)
	}
	c.unpublish(id, hostA)
	c.ok(c.ControllerModifyVolume(ctx, &spec.ControllerModifyVolumeRequest{VolumeId: id, MutableParameters: map[string]string{"iops": "none"}}))
	if d := p.disk(t, id); *d.Limits != (api.Limits{Bandwidth: 2 * mib, Burst: 60}) {
		t.Errorf("%+v", d.Limits)
	}

	c.refuses(codes.AlreadyExists, "another scheme")(c.CreateVolume(ctx, newVolume("Any name/ü", mib, "", map[string]string{"scheme": "stripe"})))
	c.refuses(codes.InvalidArgument, "use 10 to")(c.CreateVolume(ctx, newVolume("slow", mib, "", map[string]string{"iops": "1"})))
	c.refuses(codes.InvalidArgument, "blocks of 4096")(c.CreateVolume(ctx, newVolume("small", 0, id, map[string]string{"blockSize": "512"})))
	c.refuses(codes.FailedPrecondition, "no portal")(c.CreateVolume(ctx, newVolume("far", mib, "", map[string]string{"site": "moon"})))

	capacity := func(scheme string) int64 {
		answer, err := c.GetCapacity(ctx, &spec.GetCapacityRequest{Parameters: map[string]string{"scheme": scheme}})
		check(t, err)
		return answer.AvailableCapacity
	}
	if one, three, wide := capacity("stripe"), capacity("mirror3"), capacity("parity:8+2"); three == 0 || one < 2*three || wide != 0 {
		t.Errorf("%d bytes fit with one copy, %d with three, and %d over ten nodes", one, three, wide)
	}

	other := map[string]string{"scheme": "mirror"}
	clone := c.create("clone", 0, id, other)
	c.create("clone", 0, id, other)
	eventually(t, "the clone has the scheme of its class", func() bool {
		d := p.disk(t, clone)
		return d.Scheme == "mirror" && d.CopiedTo == ""
	})
	c.delete(id, clone)

	c.refuses(codes.NotFound, "no brick has this class")(c.CreateVolume(ctx, newVolume("cold", mib, "", map[string]string{"class": "hdd"})))
	for class, exists := range map[string]bool{"default": true, "hdd": false} {
		answer, err := c.GetCapacity(ctx, &spec.GetCapacityRequest{Parameters: map[string]string{"class": class}})
		if check(t, err); answer.AvailableCapacity > 0 != exists {
			t.Errorf("%d bytes fit in class %s", answer.AvailableCapacity, class)
		}
	}
}

// testHome checks each kind of home, for new volumes, clones and attributes classes, and the portals that a machine gets.
func testHome(t *testing.T, p *petal, c client) {
	ctx, home := t.Context(), func(kind string) map[string]string { return map[string]string{"home": kind} }
	portals := func(id string) map[string]string {
		published, err := c.ControllerPublishVolume(ctx, &spec.ControllerPublishVolumeRequest{VolumeId: id, NodeId: hostA,
			VolumeCapability: capability("", oneNode), VolumeContext: map[string]string{"paths": "1"}})
		check(t, err)
		c.unpublish(id, hostA)
		return published.PublishContext
	}
	auto, following := c.create("auto", mib, "", home("auto")), c.create("following", mib, "", home("follow"))
	if d, got := p.disk(t, auto), portals(auto); d.Home == "" || !strings.HasPrefix(got[portalsKey], "127.0.0."+d.Home[1:]) || got[othersKey] != "" {
		t.Errorf("the home is %q, and the publish context %v", d.Home, got)
	}
	if d, got := p.disk(t, following), portals(following); !d.Follows() || strings.Count(got[othersKey], ",") != 1 {
		t.Errorf("the labels are %v, and the publish context is %v", d.Labels, got)
	}
	c.create("following", mib, "", home("follow"))
	c.refuses(codes.AlreadyExists, "another home")(c.CreateVolume(ctx, newVolume("following", mib, "", home("auto"))))
	for _, kind := range []string{"auto", "follow"} {
		c.refuses(codes.InvalidArgument, "cannot have a home")(c.CreateVolume(ctx,
			newVolume("parity", mib, "", map[string]string{"home": kind, "scheme": "parity:2+1"})))
	}

	clone := c.create("clone", 0, auto, home("follow"))
	if d := p.disk(t, clone); !d.Follows() || !d.Clone || d.CopiedTo != "" {
		t.Errorf("%+v", d)
	}
	for range 2 {
		c.ok(c.ControllerModifyVolume(ctx, &spec.ControllerModifyVolumeRequest{VolumeId: clone, MutableParameters: home("none")}))
	}
	eventually(t, "the clone is spread", func() bool {
		d := p.disk(t, clone)
		return d.Home == "" && d.CopiedTo == "" && !d.Follows()
	})
	c.delete(auto, following, clone)
}

// withDisk publishes a volume to a host that uses it.
func withDisk(t *testing.T, p *petal, c client, volume string, use func(*initiator.Disk)) {
	t.Helper()
	c.ok(c.publish(volume, hostA, capability("raw", oneNode)))
	disk, err := p.login(t, volume, hostA)
	check(t, err)
	use(disk)
	check(t, disk.Session.Logout(t.Context()))
	c.unpublish(volume, hostA)
}

// testOutlive checks that snapshots keep their IDs after their volume is deleted.
func testOutlive(t *testing.T, p *petal, c client) {
	ctx, id, data := t.Context(), c.create("v", mib, "", nil), bytes.Repeat([]byte("petal 1."), 512)
	withDisk(t, p, c, id, func(d *initiator.Disk) { check(t, d.Write(ctx, 8, data)) })
	first, second := c.snapshot("first", id), c.snapshot("second", id)
	c.delete(id, id)
	c.deleteSnapshot(second)
	if list, err := c.ListVolumes(ctx, &spec.ListVolumesRequest{}); err != nil || len(list.Entries) != 0 {
		t.Errorf("volumes: %v, %v", list, err)
	}
	if list, err := c.ListSnapshots(ctx, &spec.ListSnapshotsRequest{SourceVolumeId: id}); err != nil ||
		len(list.Entries) != 1 || list.Entries[0].Snapshot.SnapshotId != first {
		t.Errorf("snapshots: %v, %v", list, err)
	}
	c.refuses(codes.NotFound, id)(c.publish(id, hostA, capability("", oneNode)))
	c.refuses(codes.AlreadyExists, "still has snapshots")(c.CreateVolume(ctx, newVolume("v", mib, "", nil)))
	restored := c.create("restored", 0, first, nil)
	c.deleteSnapshot(first)
	withDisk(t, p, c, restored, func(d *initiator.Disk) {
		got := make([]byte, len(data))
		if check(t, d.Read(ctx, 8, got)); !bytes.Equal(got, data) {
			t.Error("the restored volume has other data")
		}
	})
	c.delete(restored)
}

// testGroup checks that a group snapshot is atomic and can only be deleted as a whole.
func testGroup(t *testing.T, p *petal, c client) {
	ctx, a, b := t.Context(), c.create("a", mib, "", nil), c.create("b", mib, "", nil)
	create := func(volumes ...string) (*spec.CreateVolumeGroupSnapshotResponse, error) {
		return c.CreateVolumeGroupSnapshot(ctx, &spec.CreateVolumeGroupSnapshotRequest{Name: "g", SourceVolumeIds: volumes})
	}
	c.refuses(codes.NotFound, "group-c-")(create(a, volumeID("group", "c")))
	c.ok(create(a, b))
	c.refuses(codes.AlreadyExists, "other volumes")(create(a))
	made, err := create(b, a)
	check(t, err)
	group, ids, cuts := made.GroupSnapshot.GroupSnapshotId, []string{}, map[string]bool{}
	for _, s := range made.GroupSnapshot.Snapshots {
		p.disk(t, s.SourceVolumeId)
		there, err := p.Snapshot(ctx, s.SourceVolumeId, s.GroupSnapshotId)
		check(t, err)
		ids, cuts[there.Cut] = append(ids, s.SnapshotId), true
	}
	if len(ids) != 2 || len(cuts) != 1 {
		t.Fatalf("%d snapshots of %d moments", len(ids), len(cuts))
	}
	c.delete(a, b)
	c.ok(c.GetVolumeGroupSnapshot(ctx, &spec.GetVolumeGroupSnapshotRequest{GroupSnapshotId: group, SnapshotIds: ids}))
	c.delete(c.create("restored", 0, ids[1], nil))
	c.refuses(codes.InvalidArgument, "part of the group")(c.DeleteSnapshot(ctx, &spec.DeleteSnapshotRequest{SnapshotId: ids[0]}))
	c.refuses(codes.InvalidArgument, ids[1])(c.DeleteVolumeGroupSnapshot(ctx,
		&spec.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: group, SnapshotIds: ids[:1]}))
	c.ok(c.DeleteVolumeGroupSnapshot(ctx, &spec.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: group, SnapshotIds: ids}))
}

type rangesMessage interface {
	GetVolumeCapacityBytes() int64
	GetBlockMetadata() []*spec.BlockMetadata
}

// textOf returns the messages of a stream as text, in KiB: "SIZE: OFFSET+LENGTH ...;" for each.
func textOf[M rangesMessage](stream interface{ Recv() (M, error) }, err error) (text string, _ error) {
	for err == nil {
		var m M
		if m, err = stream.Recv(); err == io.EOF {
			return text, nil
		}
		text += fmt.Sprint(m.GetVolumeCapacityBytes()>>10, ":")
		for _, r := range m.GetBlockMetadata() {
			text += fmt.Sprint(" ", r.ByteOffset>>10, "+", r.SizeBytes>>10)
		}
		text += ";"
	}
	return text, err
}

// testChanges checks that the reported ranges match what a host wrote and discarded.
func testChanges(t *testing.T, p *petal, c client) {
	ctx, id, other := t.Context(), c.create("v", mib, "", nil), c.create("other", mib, "", nil)
	var first, second string
	withDisk(t, p, c, id, func(d *initiator.Disk) {
		write := func(kib uint64, n int) { check(t, d.Write(ctx, 2*kib, bytes.Repeat([]byte{1}, n<<10))) }
		write(0, 8)
		write(128, 64)
		write(512, 4)
		first = c.snapshot("first", id)
		write(4, 4)
		check(t, d.Unmap(ctx, initiator.Extent{LBA: 256, Blocks: 128}))
		second = c.snapshot("second", id)
		write(900, 4)
	})
	blank := c.snapshot("blank", other)
	c.delete(id, other)
	allocated := func(id string, from int64, most int32) (string, error) {
		return textOf[*spec.GetMetadataAllocatedResponse](c.GetMetadataAllocated(ctx,
			&spec.GetMetadataAllocatedRequest{SnapshotId: id, StartingOffset: from, MaxResults: most}))
	}
	delta := func(base, id string) (string, error) {
		return textOf[*spec.GetMetadataDeltaResponse](c.GetMetadataDelta(ctx, &spec.GetMetadataDeltaRequest{BaseSnapshotId: base, TargetSnapshotId: id}))
	}
	want := func(want string) func(string, error) {
		return func(got string, err error) {
			if t.Helper(); got != want || err != nil {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
		}
	}
	want("1024: 0+8 128+64 512+4;")(allocated(first, 0, 0))
	want("1024: 0+8 128+64;1024: 512+4;")(allocated(first, 0, 2))
	want("1024: 160+32 512+4;")(allocated(first, 161<<10, 0))
	want("1024:;")(allocated(blank, 0, 0))
	want("1024: 4+4 128+64;")(delta(first, second))
	c.refuses(codes.OutOfRange, "starting offset")(allocated(first, mib+1, 0))
	c.refuses(codes.InvalidArgument, "are not based on")(delta(second, first))
	c.refuses(codes.InvalidArgument, "different volumes")(delta(blank, first))
	c.deleteSnapshot(first, second, blank)
}

// testCutShort interrupts each call after one API request, then after two, and so on until it succeeds.
func testCutShort(t *testing.T, p *petal, _ client) {
	g := newGate(t, p.addresses[0])
	ctx, c := t.Context(), p.serve(t, Config{Prefix: "cut", Nodes: []string{g.address}})
	again := func(call func() (any, error)) {
		t.Helper()
		for requests := int64(1); ; requests++ {
			g.left.Store(requests)
			if _, err := call(); status.Code(err) != codes.Unavailable || requests > 20 {
				check(t, err)
				return
			}
		}
	}
	id, clone := volumeID("cut", "v"), volumeID("cut", "clone")
	again(func() (any, error) { return c.CreateVolume(ctx, newVolume("v", mib, "", nil)) })
	again(func() (any, error) {
		return c.CreateVolume(ctx, newVolume("clone", 2*mib, id, map[string]string{"iops": "100"}))
	})
	if d, source := p.disk(t, clone), p.disk(t, id); d.Size != 2*mib || d.Limits == nil || source.Snapshots != 0 {
		t.Errorf("%+v of %+v", d, source)
	}
	again(func() (any, error) { return c.publish(id, hostA, capability("", manyRead)) })
	again(func() (any, error) {
		return c.ControllerUnpublishVolume(ctx, &spec.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: hostA})
	})
	again(func() (any, error) {
		return c.CreateSnapshot(ctx, &spec.CreateSnapshotRequest{Name: "s", SourceVolumeId: id})
	})
	c.ok(p.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{clone}, Name: "for:a-clone-given-up", Labels: map[string]string{kindLabel: kindClone}}))
	for _, id := range []string{id, clone} {
		again(func() (any, error) { return c.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: id}) })
	}
	again(func() (any, error) { return c.DeleteSnapshot(ctx, &spec.DeleteSnapshotRequest{SnapshotId: id + "@s"}) })
}

// testToken checks that a token with too few rights is reported, and that a new token takes effect without a
// restart.
func testToken(t *testing.T, p *petal, _ client) {
	file := p.newToken(t, api.Viewer)
	c := p.serve(t, Config{Prefix: "token", TokenFile: file})
	c.refuses(codes.PermissionDenied, "--role operator")(c.CreateVolume(t.Context(), newVolume("v", mib, "", nil)))
	token, err := os.ReadFile(p.tokenFile)
	check(t, err)
	check(t, os.WriteFile(file, token, 0o600))
	c.delete(c.create("v", mib, "", nil))
}

// testDeadNode checks that the driver fails over from a dead node, and does not trust a node without a
// majority.
func testDeadNode(t *testing.T, p *petal, c client) {
	id := c.create("v", mib, "", nil)
	eventually(t, "all three nodes vote", func() bool {
		st, err := p.Status(t.Context())
		return err == nil && len(st.Cluster.Voters) == 3
	})
	lone := p.serve(t, Config{Prefix: "dead", Nodes: p.addresses[2:]})
	check(t, p.Cut(t.Context(), true))
	c.refuses(codes.Unavailable, p.addresses[2])(lone.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: volumeID("dead", "made-meanwhile")}))
	check(t, p.Cut(t.Context(), false))
	eventually(t, "n3 is back", func() bool { return p.Sync(t.Context()) == nil })
	check(t, p.kill("1"))
	eventually(t, "the volume is deleted", func() bool { // the others may have to elect a leader
		_, err := c.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: id})
		return err == nil
	})
}
