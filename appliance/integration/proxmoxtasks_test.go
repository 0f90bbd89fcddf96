package integration

import (
	"fmt"
	"strings"
	"testing"

	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestProxmoxTasks runs whole tasks of Proxmox VE, and checks the state in which they leave the guest.
func TestProxmoxTasks(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	testenv.Need(t, testenv.Perl)
	d := startDemo(t, t.TempDir(), "--size", "16MiB")
	token := strings.TrimSpace(d.well("access", "create", "proxmox", "--role", "operator", "--prefix", "pve-"))
	dir := newLocalProxmox(t)
	dir.do(fmt.Sprintf(`add_storage('fast', 'petal-nodes' => '%s', 'petal-token' => '%s')`, d.dashboard(1), token))

	// task runs code in which $guest has the volumes @disks, and snapshots_of lists a volume's snapshots in petal.
	task := func(t *testing.T, vmid int, code string) {
		t.Helper()
		localProxmox{t, dir.dir}.do(fmt.Sprintf(`
			my @disks = map { "fast:vm-%d-disk-$_" } 0, 1;
			my $guest = Guest->new($cfg, @disks);
			sub disk_of { return 'pve-fast.' . $_[0] =~ s/.*://r }
			sub snapshots_of { return join(' ', map { $_->{name} } petal(qw(snapshot list), disk_of(@_))->@*) }
			%s`, vmid, code))
	}

	withSecret := func(t *testing.T, name, target string) initiator.Options {
		script, err := d.client().Hosts().Script(t.Context(), "pve-fast.hosts")
		if err != nil || script.Secrets[target] == "" {
			t.Fatalf("the host has no secret for %s (%v)", target, err)
		}
		return initiator.Options{Name: name, User: "pve-fast.hosts", Secret: script.Secrets[target]}
	}

	t.Run("CHAP for an existing volume", func(t *testing.T) {
		const disk, machine = "pve-fast.vm-600-disk-0", "iqn.2026-11.petal.test:pve3"
		url := initiator.URL{Host: d.portal(1), Target: "iqn.2026-11.petal:" + disk}
		d.well("target", "group", "add", "pve-fast.hosts", machine)
		d.well("disk", "create", disk, "--size", "1MiB", "--to", "pve-fast.hosts")
		d.well("target", "chap", url.Target, "--clear")
		s, err := initiator.Dial(t.Context(), url, initiator.Options{Name: machine})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		const (
			here = `require File::Path; File::Path::make_path("$dir/host/etc/pve/local/qemu-server");
				spew("$dir/host/etc/pve/local/qemu-server/600.conf", '');`
			start = `activate_volumes([$disks[0]]); is(0 + !!petal(qw(disk show), disk_of($disks[0]))->{chap}, %d, '%s');
				unlink("$dir/host/etc/pve/local/qemu-server/600.conf"); deactivate_volumes([$disks[0]]);`
		)
		task(t, 600, here+fmt.Sprintf(start, 0, "a machine is logged in"))
		if err := s.Logout(t.Context()); err != nil {
			t.Fatal(err)
		}
		task(t, 600, fmt.Sprintf(start, 0, "the guest may be migrating"))
		task(t, 600, here+fmt.Sprintf(start, 1, "the guest starts"))
		if s, err := initiator.Dial(t.Context(), url, initiator.Options{Name: machine}); err == nil {
			s.Close()
			t.Error("the name of a machine is enough to log in")
		}
		withSecret(t, machine, url.Target)
	})

	t.Run("locked snapshots", func(t *testing.T) {
		task(t, 100, `
			my $disk = vdisk_alloc('fast', 100, 'raw', undef, 1024);
			$guest = Guest->new($cfg, $disk);
			$guest->back_up(sub { petal(qw(snapshot lock --for 1h), disk_of($disk) . '@vzdump') });
			like("@PVE::RESTEnvironment::WARNINGS", qr/vm-100-disk-0\@vzdump stays in petal.*locked until/);
			is_deeply(volume_snapshot_info($disk), {});

			# The next backup reads the present contents, which have another size.
			volume_resize($disk, 2 * 2**20, 0);
			$guest->back_up(sub { is(petal(qw(disk show), path($disk, 'vzdump') =~ s{.*/}{}r)->{size}, 2 * 2**20) });
			is(snapshots_of($disk), 'vzdump');
			is(scalar(@PVE::RESTEnvironment::WARNINGS), 1);

			# So do a rollback and a clone. A second snapshot of the name is still refused.
			$guest->snapshot_create('vzdump');
			refused(sub { volume_snapshot($disk, 'vzdump') }, qr/exists already/);
			$guest->snapshot_rollback('vzdump');
			is(scalar(volume_size_info($_)), 2 * 2**20) for $disk, vdisk_clone($disk, 101, 'vzdump');

			# Other names are not reused, because the plugin of 0.3 would roll back to the snapshot that has stayed.
			volume_snapshot($disk, 'daily');
			petal(qw(snapshot lock --for 1h), disk_of($disk) . '@daily');
			PVE::Storage::volume_snapshot_delete($cfg, $disk, 'daily');
			refused(sub { volume_snapshot($disk, 'daily') }, qr/still locked in petal; choose another name/);`)
	})

	t.Run("resized template", func(t *testing.T) {
		task(t, 200, `
			my $base = vdisk_create_base(vdisk_alloc('fast', 200, 'raw', undef, 1024));
			my @clones = vdisk_clone($base, 201);
			for my $mebibytes (2, 3) {
				volume_resize($base, $mebibytes * 2**20, 0);
				push @clones, vdisk_clone($base, 201);
				petal(qw(snapshot lock --for 1h), disk_of($base) . '@pve:base');
			}
			push @clones, vdisk_clone($base, 201);
			is_deeply([map { volume_size_info($_) / 2**20 } @clones], [1, 2, 3, 3]);
			is(snapshots_of($base), 'pve:base pve:base:pve2');`)
	})

	t.Run("silent API", func(t *testing.T) {
		task(t, 300, `
			vdisk_alloc('fast', 300, 'raw', undef, 1024) for @disks;
			timed(sub { refused(sub { $guest->snapshot_create('s') }, qr/in time/) }, sub { 1 });
			is_deeply([$guest->@{qw(frozen lock)}], [undef, undef]);

			# The API falls silent during the freeze, and takes the snapshot too late. That must not block the name.
			my $lost;
			timed(sub { refused(sub { $guest->snapshot_create('s') }, qr/in time/) }, sub { $lost ||= $_[0] eq 'snapshot create' && 'late' });
			ok($guest->{frozen} < 10);
			is(snapshots_of($disks[0]), 's');
			$guest->snapshot_create('s');

			# A task that has locked the guest outlasts a silence of 30 s.
			for my $command ('rollback', 'delete') {
				my ($method, $failures) = ("snapshot_$command", 3);
				ok(timed(sub { $guest->$method('s') }, sub { $_[0] eq "snapshot $command" && $failures-- > 0 }) >= 30);
			}
			is_deeply([map { snapshots_of($_) } @disks], ['', '']);

			# Only a volume that is attached has a size without the API.
			local $Petal::Storage::DEVICES = $dir;
			my $cloudinit = vdisk_alloc('fast', 300, 'raw', 'vm-300-cloudinit', 1024);
			spew(path($cloudinit) . '', "\0" x 4096);
			ok(timed(sub { is($guest->write_cloudinit($cloudinit), 4096) }, sub { 1 }) <= 3 + 2, 'the size and the check for CHAP give up');
			is($guest->write_cloudinit($cloudinit), 2**20);
			ok(timed(sub { activate_volumes([$disks[1]]) }, sub { 1 }) <= 2, 'the check for lost data gives up');
			timed(sub { refused(sub { volume_size_info($disks[0], 5) }, qr/in time/) }, sub { 1 });`)
	})

	t.Run("attached to another host", func(t *testing.T) {
		task(t, 400, `vdisk_alloc('fast', 400, 'raw', undef, 1024) for @disks; $guest->snapshot_create('s'); volume_resize($disks[0], 2 * 2**20, 0)`)
		const other = "iqn.2026-11.petal.test:pve2"
		d.well("target", "group", "add", "pve-fast.hosts", other)
		url := initiator.URL{Host: d.portal(1), Target: "iqn.2026-11.petal:pve-fast.vm-400-disk-1"}
		s, err := initiator.Dial(t.Context(), url, withSecret(t, other, url.Target))
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		task(t, 400, `
			timed(sub { refused(sub { $guest->snapshot_rollback('s') }, qr/attached to \S+:pve2 at 127\S+; .*petal detach pve-fast.vm-400-disk-1/) });
			is_deeply([$guest->@{qw(running lock)}, scalar(volume_size_info($disks[0]))], [1, undef, 2 * 2**20]);

			# Others wait for the lock of the storage for longer than a call can hold it.
			my $held = timed(sub { refused(sub { vdisk_free($disks[1]) }, qr/in use by 1 session/) });
			ok(10 < $held && $held < 60 && $PVE::Storage::Plugin::WAITS > 60);

			# The sessions of this host are no obstacle, because the guest is stopped first.
			spew("$dir/other", "InitiatorName=`+other+`\n");
			local $Petal::Storage::INITIATOR_FILE = "$dir/other";
			ok(PVE::Storage::volume_rollback_is_possible($cfg, $disks[1], 's'));`)
	})

	t.Run("leftovers", func(t *testing.T) {
		const detached = `sub detached { return join(' ', map { /^detach .*-(5\d\d)-/ } commands(sub { timed(\&storage_info) })->@*) }`
		task(t, 500, detached+`
			activate_volumes([map { "fast:vm-$_-disk-0" } 500 .. 503]);
			is(detached(), '', 'the task may be about to start the guests');`)
		task(t, 500, detached+`
			require File::Path;
			my @files = map { "$dir/host/$_" } qw(etc/pve/local/qemu-server/500.conf etc/pve/local/lxc/501.conf run/qemu-server/502.pid);
			File::Path::make_path(s{/[^/]*$}{}r), spew($_, '') for @files;
			is(detached(), $_) for '503', '';
			unlink(@files);
			is(detached(), '500 501 502');

			# A daemon does not end, but its claim does.
			activate_volumes([$disks[0]]);
			utime(0, time - 3600, "$dir/claims/pve-fast.vm-500-disk-0");
			is(detached(), '500');`)
	})
}
