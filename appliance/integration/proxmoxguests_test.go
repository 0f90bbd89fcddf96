package integration

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// proxmoxHost is a guest that runs the Proxmox VE plugin with the real petal attach.
type proxmoxHost struct {
	*guest
	t *testing.T
}

// proxmoxSetup gives a guest this machine's Perl, and the function pve, which runs its standard input as a task.
const proxmoxSetup = `
mkdir -p /run/usr /run/tree /run/bin /run/pve /etc/multipath/conf.d
mount -t hostfs -o ro,/usr none /run/usr && mount -t hostfs -o ro,$tree none /run/tree && mount -t hostfs -o ro,${binary%/*} none /run/bin || return
tests=/run/tree/appliance/integration/testdata/proxmox
ln -s /run/bin/${binary##*/} /run/pve/petal.real; ln -s $tests/petal.sh /run/pve/petal
cp /run/tree/packaging/proxmox/multipath.conf /etc/multipath/conf.d/petal-proxmox.conf
mkdir -p /run/udev/rules.d; cp /run/tree/packaging/petal.rules /run/udev/rules.d/66-petal.rules && udevadm control --reload || return
pve() { /run/usr/bin/perl -T $libraries -I$tests -I/run/tree/packaging/proxmox $tests/pve.pl /run/pve "$(cat)"; }
`

func startProxmoxHost(t *testing.T, root string, number int) proxmoxHost {
	tree, _ := filepath.Abs("../..")
	libraries := must(t, runLimit, "perl", "-MConfig", "-e", `print map { " -I/run" . Cwd::realpath($_) } @Config{qw(archlib privlib)}`, "-MCwd")
	h := proxmoxHost{startGuest(t, root, number), t}
	h.must(t, fmt.Sprintf("tree=%q binary=%q libraries=%q\n%s", tree, binary, libraries, proxmoxSetup))
	h.startMultipath(t)
	return h
}

// startProxmox starts a cluster and two hosts that have the storage "fast".
func startProxmox(t *testing.T) (d *demo, a, b proxmoxHost) {
	testenv.Long(t)
	root := needGuests(t)
	d, token := startProxmoxCluster(t, "--scale", "5")
	start := func(number int, more string) proxmoxHost {
		h := startProxmoxHost(t, root, number)
		h.task(fmt.Sprintf(`add_storage('fast', 'petal-nodes' => '%s', 'petal-token' => '%s', %s)`, d.apiAddresses(), token, more))
		return h
	}
	a, b = start(1, `'petal-home' => 'auto'`), start(2, `'petal-prefix' => 'pve-fast.', 'petal-home' => 'follow'`)
	d.well("target", "group", "remove", "pve-fast.hosts", b.name) // in Proxmox VE, only one host adds the storage
	return d, a, b
}

// task runs Perl code, in which $disk is the first volume of the guest 100.
func (h proxmoxHost) task(code string) {
	h.t.Helper()
	status, out, err := h.do("pve <<'END'\nmy $disk = 'fast:vm-100-disk-0';"+code+"\nEND", time.Hour)
	if err != nil || status != 0 || strings.Contains(out, ".pm line ") {
		h.t.Fatalf("%s: status %d, %v\n%s\n%s", h.name, status, err, code, out)
	}
}

// wantNothingLeft checks that no host has a map, a path, a session or a link, and that the cluster has no volume. A host may still
// remember a volume that another has deleted, and then has its secret in a node record.
func wantNothingLeft(d *demo, hosts ...proxmoxHost) {
	d.t.Helper()
	for _, h := range hosts {
		if left := h.must(h.t, `
			udevadm settle; shopt -s nullglob
			echo /sys/class/iscsi_session/* /sys/block/{sd,dm-}* /dev/disk/petal/*
			for record in /{etc,var/lib}/iscsi/nodes/*; do grep -qrF "\"${record##*/}\"" /var/lib/petal-client || echo $record; done
			shopt -u nullglob`); left != "" {
			h.t.Errorf("left in %s: %s", h.name, left)
		}
	}
	d.wantOnlyDemo()
}

// liveOnce takes a virtual machine through its life. The calls are in the order in which Proxmox VE makes them.
func liveOnce(a, b proxmoxHost) {
	a.t.Helper()
	a.task(`
		# qm create, qm start
		is(vdisk_alloc('fast', 100, 'raw', undef, 4096), $disk);
		activate_volumes([$disk]);
		is(contents($disk), '....');
		fill($disk, 'ab.c');

		# qm snapshot --vmstate
		my $state = vdisk_alloc('fast', 100, 'raw', 'vm-100-state-Before_Upgrade', 2048);
		activate_volumes([$state]);
		fill($state, 'rm');
		volume_snapshot($disk, 'Before_Upgrade');
		deactivate_volumes([$state]);

		# qm resize, while the guest has the device open
		my $qemu = open_device($disk);
		volume_resize($disk, volume_size_info($disk, 60) + 2 * 2**20, 1);
		is(0 + sysseek($qemu, 0, 2), 6 * 2**20);
		fill($disk, 'd....e');
		is(contents($disk), 'db.c.e');
		volume_snapshot($disk, 'later');
		close($qemu);

		# qm rollback: the guest stops, and starts from the saved state
		deactivate_volumes([$disk]);
		volume_snapshot_rollback($disk, 'Before_Upgrade');
		activate_volumes([$disk, $state]);
		is(contents($disk) . contents($state), 'ab.crm');
		deactivate_volumes([$state]);

		# qm clone --full --snapname, which leaves the snapshot active
		activate_volumes([$disk], 'later');
		is(contents($disk, 'later'), 'db.c.e');
		is_deeply(volumes(), [$disk, $state]);

		# qm delsnapshot
		vdisk_free($state);
		volume_snapshot_delete($disk, $_) for qw(later Before_Upgrade);
		ok(!-e path($disk, 'later'));`)

	// qm migrate --online: the second host attaches the disk while the first writes.
	a.must(a.t, `rm -f /run/stop; (
		dd if=/dev/disk/petal/pve-fast.vm-100-disk-0 of=/run/block bs=64k count=1 iflag=direct status=none || exit
		until [ -e /run/stop ]; do
			dd if=/run/block of=/dev/disk/petal/pve-fast.vm-100-disk-0 bs=64k oflag=direct conv=nocreat,notrunc status=none || exit
			read -rt 0.5 <>/run/never || true
		done) & writer=$!`)
	b.task(`activate_volumes([$disk]); is(contents($disk), 'ab.c')`)
	a.must(a.t, `: >/run/stop; wait $writer`)
	a.task(`fill($disk, '..f'); deactivate_volumes([$disk])`)
	b.task(`
		is(contents($disk), 'abfc');
		fill($disk, 'g');

		# qm stop, qm template, qm clone
		deactivate_volumes([$disk]);
		ok(volume_has_feature('template', $disk));
		my $base = vdisk_create_base($disk);
		ok(volume_has_feature('clone', $base));
		activate_volumes([$base]);
		is(vdisk_clone($base, 101), 'fast:vm-101-disk-0');
		is(contents($base), 'gbfc');

		# pvesm export and import; qm destroy of the template
		export_to('/run/stream', $base);
		is(import_from('/run/stream', $disk), $disk);
		vdisk_free($base);`)
	a.task(`
		# qm disk move --target-vmid. This host remembers another disk under the name of the imported one.
		my $clone = rename_volume('fast:vm-101-disk-0', 102);
		activate_volumes([$clone, $disk]);
		fill($clone, '.h');
		is(contents($clone) . contents($disk), 'ghfcgbfc');
		deactivate_volumes([$clone]);
		vdisk_free($_) for $clone, $disk;`)
}

// TestProxmoxLife runs the life of a virtual machine, first with all nodes and then without the first.
func TestProxmoxLife(t *testing.T) {
	testenv.Long(t)
	d, a, b := startProxmox(t)
	liveOnce(a, b)
	wantNothingLeft(d, a, b)
	d.play("kill", 1)
	d.awaitHealth(3, "n1 is missed", func(h api.Health) bool { return h.State == "degraded" && h.Served == 100 })
	liveOnce(a, b)
	wantNothingLeft(d, a, b)
}

// TestProxmoxKilled runs the life of a virtual machine, and kills each command of each call together with its task.
func TestProxmoxKilled(t *testing.T) {
	testenv.Long(t)
	d, a, b := startProxmox(t)
	a.must(t, "echo task >/run/pve/kill")
	b.must(t, "echo task >/run/pve/kill")
	liveOnce(a, b)
	wantNothingLeft(d, a, b)
	killed := a.must(t, "cat /run/pve/killed") + "\n" + b.must(t, "cat /run/pve/killed")
	t.Logf("%d commands were killed", strings.Count(killed, "\n")+1)
	for _, command := range []string{"attach", "detach", "disk create", "disk resize", "disk rename", "disk delete", "target rename",
		"snapshot create", "snapshot clone", "snapshot rollback", "snapshot delete"} {
		if !strings.Contains(killed, command) {
			t.Errorf("petal %s was never killed", command)
		}
	}
}

// TestProxmoxHosts checks clones at the same time, containers, and what one host may not do to the volume of another.
func TestProxmoxHosts(t *testing.T) {
	testenv.Long(t)
	d, a, b := startProxmox(t)
	a.task(`
		activate_volumes([vdisk_alloc('fast', 100, 'raw', undef, 2048)]);
		fill($disk, 'zz');
		my $base = vdisk_create_base($disk);
		$Petal::Command::LIMIT = $Petal::Storage::ATTACH_TIMEOUT = 1200; # eight tasks share the guest's one slow processor
		pipe(my $wait, my $start);
		my @clones = map {
			my ($vmid, $letter) = (101 + $_, chr(ord('a') + $_));
			fork() || do {
				close($start); <$wait>;
				my $fine = eval {
					activate_volumes([$base]);
					my $clone = vdisk_clone($base, $vmid);
					activate_volumes([$clone]);
					fill($clone, ".$letter");
					1;
				} or warn $@;
				POSIX::_exit(!$fine);
			};
		} 0 .. 7;
		close($start);
		for (@clones) { waitpid($_, 0); is($?, 0) }
		is(join(' ', map { contents($_) } volumes()->@*), 'zz za zb zc zd ze zf zg zh');
		vdisk_free($_) for volumes()->@*;`)

	a.task(`
		# pct create, pct start, pct resize
		sub shell { system('/bin/bash', '-ec', $_[0]) == 0 or die "failed: $_[0]\n" }
		activate_volumes([vdisk_alloc('fast', 100, 'raw', undef, 16384)]);
		my $path = path($disk);
		shell("mkfs.ext4 -q $path; mkdir /run/root /run/backup; mount $path /run/root; echo one >/run/root/file");
		volume_resize($disk, 32 * 2**20, 0);
		shell("resize2fs $path; test \$(df -k --output=size /run/root | tail -1) -gt 20000");
		refused(sub { deactivate_volumes([$disk]) }, qr{in use by .*/run/root});

		# vzdump --mode snapshot, twice
		ok($plugin->volume_snapshot_needs_fsfreeze);
		for my $text (qw(one two)) {
			shell("fsfreeze -f /run/root");
			volume_snapshot($disk, 'vzdump');
			shell("fsfreeze -u /run/root; echo two >/run/root/file");
			activate_volumes([$disk], 'vzdump');
			shell('mount -o ro,noload ' . path($disk, 'vzdump') . " /run/backup; grep -qx $text /run/backup/file; umount /run/backup");
			volume_snapshot_delete($disk, 'vzdump');
		}
		shell("umount /run/root");

		# An incomplete stream leaves no volume, and an import never overwrites one.
		volume_snapshot($disk, 'one');
		spew('/run/stream', pack('Q<', 2**21) . block('s'));
		refused(sub { import_from('/run/stream', 'fast:vm-101-disk-0') }, qr/ends too early/);
		refused(sub { import_from('/run/stream', $disk) }, qr/exists already/);
		is_deeply(volumes(), [$disk]);`)
	b.task(`
		no warnings 'once';
		$Petal::Command::PATIENCE = 0;
		refused($_, qr/in use by \d+ sessions.*petal detach/) for sub { vdisk_free($disk) }, sub { vdisk_create_base($disk) };
		refused(sub { volume_snapshot_rollback($disk, 'one') }, qr/is attached to iqn.*petal detach/);
		volume_resize($disk, 33 * 2**20, 0);`)
	a.task(`
		activate_volumes([$disk]);
		is(0 + sysseek(open_device($disk), 0, 2), 33 * 2**20);
		fill($disk, 'p');
		volume_snapshot($disk, 'two');
		fill($disk, 'q');`)

	// The guest has migrated without having run. Its old host detaches the volume, unless something there uses it.
	const poll = `for (1 .. 30) { last if storage_info()->{fast}{active} }`
	a.task(`my $user = open_device($disk);` + poll + `ok(-e path($disk))`)
	a.task(poll + `ok(!-e path($disk))`)
	b.task(`volume_snapshot_rollback($disk, 'two'); vdisk_free($disk)`)

	// A disk returns from the trash. It then starts without the API, and its partitions stay the guest's.
	trash := strings.Fields(d.well("trash", "list"))
	for i := len(trash) - 1; i >= 0; i-- {
		if strings.HasPrefix(trash[i], "pve-fast.vm-100-disk-0~") {
			d.well("trash", "restore", trash[i])
			break
		}
	}
	b.task(`
		activate_volumes([$disk]);
		like(contents($disk), qr/^p.{32}$/);
		my $device = open_device($disk);
		syswrite($device, "\0" x 446 . pack('x4 C x3 V V', 0x83, 2048, 2048) . "\0" x 48 . "\x55\xaa");
		$device->sync;
		close($device);
		deactivate_volumes([$disk]);
		{
			local $cfg->{ids}{fast}{'petal-nodes'} = '127.0.2.1:1,127.0.2.2:1';
			activate_volumes([$disk]);
			ok(!storage_info()->{fast}{active});
			is(scalar(volume_size_info($disk)), 33 * 2**20);
		}
		like(contents($disk), qr/^\?.{32}$/);
		system('/usr/bin/udevadm', 'settle');
		is(scalar(() = glob('/sys/block/dm-*')), 1);
		vdisk_free($disk);`)
	wantNothingLeft(d, a, b)
}
