package integration

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// The tests of the Proxmox VE plugin are scripts in Perl, which testdata/proxmox/pve.pl runs with stand-ins for the
// modules of Proxmox VE.

// startProxmoxCluster starts three nodes, and returns a token with a prefix, as the manual recommends.
func startProxmoxCluster(t *testing.T, args ...string) (d *demo, token string) {
	t.Helper()
	testenv.Need(t, testenv.Perl)
	d = startDemo(t, t.TempDir(), append([]string{"--nodes", "3", "--size", "16MiB"}, args...)...)
	eventually(t, healLimit, "all three nodes vote", func() bool { return len(d.status().Cluster.Voters) == 3 })
	return d, strings.TrimSpace(d.well("access", "create", "proxmox", "--role", "operator", "--prefix", "pve-"))
}

func (d *demo) apiAddresses() string {
	return strings.Join([]string{d.dashboard(1), d.dashboard(2), d.dashboard(3)}, ",")
}

// wantOnlyDemo checks that the plugin has left no disk, target or snapshot.
func (d *demo) wantOnlyDemo() {
	d.t.Helper()
	ctx, c := context.Background(), d.clientOf(3)
	if err := c.Sync(ctx); err != nil {
		d.t.Fatal(err)
	}
	if st, err := c.Status(ctx); err != nil || st.Disks != 1 || st.Targets != 1 || st.Snapshots != 0 {
		d.t.Errorf("%d disks, %d targets and %d snapshots, where the demo has one disk with its target (%v)", st.Disks, st.Targets, st.Snapshots, err)
	}
}

// localProxmox runs the plugin on this machine, where attach and detach do nothing.
type localProxmox struct {
	t   *testing.T
	dir string
}

func newLocalProxmox(t *testing.T) localProxmox {
	p := localProxmox{t, t.TempDir()}
	wrapper, _ := filepath.Abs("testdata/proxmox/petal.sh")
	must(t, runLimit, "ln", "-s", wrapper, filepath.Join(p.dir, "petal"))
	must(t, runLimit, "ln", "-s", binary, filepath.Join(p.dir, "petal.real"))
	p.write("detached", "")
	p.write("initiatorname", "# a comment\nInitiatorName=iqn.2026-11.petal.test:pve1\n")
	return p
}

func (p localProxmox) write(name, text string) {
	if err := os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

func (p localProxmox) try(code string) outcome {
	return run(p.t, 5*runLimit, "perl", "-T", "-Itestdata/proxmox", "-I../../packaging/proxmox", "testdata/proxmox/pve.pl", p.dir, code)
}

func (p localProxmox) do(code string) {
	p.t.Helper()
	if o := p.try(code); o.status != 0 || strings.Contains(o.stderr, ".pm line ") { // the latter is a warning of Perl
		p.t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
}

// countConnections forwards connections from an IP address to an address, and counts them. The client uses one for each request.
func countConnections(t *testing.T, from, to string) (address string, count *atomic.Int64) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	count = new(atomic.Int64)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			count.Add(1)
			if out, err := dialer.Dial("tcp", to); err == nil {
				go func() { io.Copy(out, in); out.Close() }()
				go func() { io.Copy(in, out); in.Close() }()
			}
		}
	}()
	return l.Addr().String(), count
}

// TestProxmoxPlugin checks everything that the plugin does without a device.
func TestProxmoxPlugin(t *testing.T) {
	testenv.Long(t)
	testenv.Timed(t)
	d, token := startProxmoxCluster(t)
	p := newLocalProxmox(t)
	viewer := strings.TrimSpace(d.well("access", "create", "viewer", "--role", "viewer"))
	p.do(fmt.Sprintf(`my %%given = ('petal-nodes' => '%s', 'petal-token' => "%s\n"); my $viewer = '%s';`, d.apiAddresses(), token, viewer) + `
		is($plugin->api, 15);
		refused(sub { add_storage('fast', %given, 'petal-token' => 'secret') }, qr/petal auth token create/);
		refused(sub { add_storage('fast', %given, 'petal-token' => $viewer) }, qr/role operator/);
		refused(sub { add_storage('fast', %given, 'petal-prefix' => 'other.') }, qr/begin with "pve-"/);
		refused(sub { add_storage('fast', %given, 'petal-class' => 'tape') }, qr/no class 'tape'/);
		refused(sub { add_storage('fast', %given, 'petal-home' => 'n1') }, qr/not a valid petal-home/);
		refused(sub { add_storage('fast', %given, 'petal-home' => 'auto', 'petal-scheme' => 'parity:2+1') }, qr/cannot have a home/);
		refused(sub { add_storage('fast', %given, 'petal-nodes' => '--help') }, qr/not a valid petal-nodes/);
		ok(!-e "$dir/priv/fast.petal");
		my $scfg = add_storage('fast', %given, shared => 0, 'petal-home' => 'follow');
		is_deeply([$scfg->@{qw(shared petal-prefix petal-token)}], [1, 'pve-fast.', undef]);
		refused(sub { add_storage('Fast', %given) }, qr/has used the prefix 'pve-fast.' before/);
		refused(sub { $plugin->on_update_hook_full('fast', $scfg, {}, [], { 'petal-token' => $viewer }) }, qr/role operator/);
		like($plugin->get_identity($scfg, 'fast'), qr{^[0-9a-f-]{36}/pve-fast\.$});

		add_storage('safe', %given, 'petal-scheme' => 'mirror3', 'petal-class' => 'default', 'petal-home' => 'auto');
		my $sizes_fit;
		for my $try (1 .. 30) { # the status gives up after 1.9 s, which a busy machine may exceed
			my ($safe, $fast) = map { $_->{active} ? $_->{total} : 0 } storage_info()->@{qw(safe fast)};
			last if $sizes_fit = 0 < $safe && $safe < $fast;
		}
		ok($sizes_fit);
		is(vdisk_alloc('safe', 100, 'raw', undef, 1024), 'safe:vm-100-disk-0');
		like(join(' ', petal(qw(disk show pve-safe.vm-100-disk-0))->@{qw(scheme home)}), qr/^mirror3 n\d$/);

		my @states = map { "vm-100-state-$_" } 'Before_Upgrade', 'before_upgrade', 'x' x 59 . 'a', 'x' x 59 . 'b';
		vdisk_alloc('fast', 100, 'raw', $_, 1024) for @states;
		is(vdisk_alloc('fast', 100, 'raw', undef, 528), 'fast:vm-100-disk-0');
		is_deeply([sort @{ volumes(100) }], [sort map { "fast:$_" } 'vm-100-disk-0', @states]);
		is_deeply(volumes(10), []);
		my @info = volume_size_info('fast:vm-100-disk-0', 30);
		ok($info[0] == 528 * 1024 && $info[1] eq 'raw' && abs($info[4] - time) < 3600 && !grep { tainted($_) } @info);
		is_deeply(commands(sub { is(path('fast:vm-100-disk-0') . '', '/dev/disk/petal/pve-fast.vm-100-disk-0') }), []);
		refused(sub { vdisk_alloc('fast', 100, 'raw', 'vm-100-disk-0', 528) }, qr/exists/);
		refused(sub { vdisk_alloc('fast', 100, 'raw', 'vm-101-disk-0', 528) }, qr/must begin with 'vm-100-'/);
		refused(sub { vdisk_alloc('fast', 100, 'qcow2', undef, 528) }, qr/only volumes of the format raw/);
		refused(sub { vdisk_free($_) }, qr/not a valid volume name/) for 'fast:--force', 'fast:vm-100-../x', 'fast:vm-100-a,b';
		refused(sub { volume_resize('fast:vm-100-disk-0', 4096, 0) }, qr/less than its present size/);
		refused(sub { vdisk_clone('fast:vm-100-disk-0', 101) }, qr/only a template or a snapshot/);
		refused(sub { volume_snapshot_rollback('fast:vm-100-disk-0', 'none') }, qr/has no snapshot/);
		vdisk_free($_) for 'safe:vm-100-disk-0', 'safe:vm-100-disk-0', map { "fast:$_" } @states;
		$plugin->on_delete_hook('safe');
		ok(!-e "$dir/priv/safe.petal");`)

	// The answer to each command is lost once. A volume or snapshot that existed before must not count as the result.
	p.write("kill", "command\n")
	p.do(`
		my $disk = 'fast:vm-100-disk-0';
		volume_snapshot($disk, 'One');
		spew("$dir/countdown", "1\n");
		refused(sub { PVE::Storage::volume_snapshot($cfg, $disk, 'One') }, qr/exists/);
		spew("$dir/countdown", "2\n");
		refused(sub { PVE::Storage::vdisk_alloc($cfg, 'fast', 100, 'raw', 'vm-100-disk-0', 528) }, qr/exists/);
		is(vdisk_clone($disk, 101, 'One'), 'fast:vm-101-disk-0');
		is(rename_volume('fast:vm-101-disk-0', 102), 'fast:vm-102-disk-0');
		unlink("$dir/kill");
		is(vdisk_alloc('fast', 101, 'raw', undef, 1024), 'fast:vm-101-disk-0');
		is(vdisk_create_base('fast:vm-101-disk-0'), 'fast:base-101-disk-0') for 1, 2;
		is(vdisk_clone('fast:base-101-disk-0', 101), 'fast:vm-101-disk-1');
		is(petal(qw(disk show), "pve-fast.$_")->{labels}{'petal-home'}, 'follow') for qw(vm-100-disk-0 vm-101-disk-1);
		is_deeply([keys %{ volume_snapshot_info($_) }], $_ eq $disk ? ['One'] : []) for $disk, 'fast:base-101-disk-0';
		activate_volumes([$disk], 'One');
		vdisk_free("fast:$_") for qw(base-101-disk-0 vm-101-disk-1 vm-102-disk-0);
		is_deeply(volumes(), [$disk]);`)

	// A view does not outlive its snapshot. A locked snapshot stays, and its disk goes into the trash.
	const disk = "pve-fast.vm-100-disk-0"
	d.well("snapshot", "delete", disk+"@One")
	d.well("snapshot", "create", disk, "--name", "One")
	d.well("snapshot", "lock", disk+"@One", "--for", "1h")
	p.do(`
		is_deeply([grep { /delete|clone/ } commands(sub { activate_volumes(['fast:vm-100-disk-0'], 'One') for 1, 2 })->@*], ['disk delete', 'snapshot clone']);
		volume_snapshot_delete('fast:vm-100-disk-0', 'One');
		like("@PVE::RESTEnvironment::WARNINGS", qr/^snapshot \S+One stays in petal.*locked[^\n]*\n\z/);
		my @warnings;
		local $SIG{__WARN__} = sub { push @warnings, @_ };
		vdisk_free('fast:vm-100-disk-0');
		like("@warnings", qr/^petal: disk pve-fast.vm-100-disk-0 is in the trash/);`)
	d.wantOnlyDemo()
	d.well("trash", "restore", disk, "--as", "pve-fast.vm-105-disk-0")
	p.do(`is_deeply(volumes(), ['fast:vm-105-disk-0'])`)

	// The status and the list make one request each, however many disks there are.
	for i := range 20 {
		if _, err := d.client().CreateDisk(t.Context(), api.NewDisk{Name: fmt.Sprint("pve-fast.vm-200-disk-", i), Size: 1 << 20, NoExport: true}); err != nil {
			t.Fatal(err)
		}
	}
	proxy, requests := countConnections(t, "127.0.0.1", d.dashboard(2))
	for _, code := range []string{`ok(storage_info()->{fast}{active})`, `is(scalar(volumes()->@*), 21)`} {
		only := fmt.Sprintf(`$cfg->{ids}{fast}{'petal-nodes'} = '%s';`, proxy)
		eventually(t, healLimit, code, func() bool { requests.Store(0); return p.try(only+code).status == 0 })
		if n := requests.Load(); n != 1 {
			t.Errorf("%s makes %d requests", code, n)
		}
	}

	// The status gives up after 1.9 s, so each success is in time. Only a machine that is very busy needs a second try.
	const timed = `my $began = Petal::Command::now(); my $active = storage_info()->{fast}{active}; printf("=%.3f ", Petal::Command::now() - $began);`
	status := func(what string, active bool) {
		var took float64
		eventually(t, within(0)+2*time.Second, what, func() bool {
			o := p.try(timed + `ok($active)`)
			fmt.Sscanf(o.stdout[strings.Index(o.stdout, "=")+1:], "%f", &took)
			t.Logf("%s, the status takes %.3f s", what, took)
			return o.status == 0 == active
		})
		if took == 0 || took > within(2*time.Second).Seconds() {
			t.Errorf("%s, the status takes %.3f s", what, took)
		}
	}
	status("with all nodes", true)
	d.play("pause", 1)
	status("with the first node silent", true)
	d.play("kill", 1)
	status("with the first node dead", true)
	p.do(`vdisk_free(vdisk_alloc('fast', 300, 'raw', undef, 1024))`)
	d.play("pause", 2, 3)
	status("with all nodes silent", false)
	d.play("kill", 2, 3)
}
