package integration

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/attach"
	"petal/tools/testenv"
)

// installClient gives a guest the command petal and its udev rule, and points the command at a node of a demo.
func (g *guest) installClient(t testing.TB, d *demo, node int, access api.NewAccess) {
	t.Helper()
	token, err := d.client().CreateAccess(t.Context(), access)
	if err != nil {
		t.Fatal(err)
	}
	rule, err := os.ReadFile("../../packaging/petal.rules")
	if err != nil {
		t.Fatal(err)
	}
	g.must(t, fmt.Sprintf(`mkdir -p /run/client /run/udev/rules.d && mount -t hostfs -o ro,%s none /run/client || return
cat >/run/udev/rules.d/66-petal.rules <<'END'
%sEND
udevadm control --reload
petal() { /run/client/%s "$@"; }
export PETAL_NODE=%s PETAL_ACCESS_TOKEN=%s`, filepath.Dir(binary), rule, filepath.Base(binary), d.dashboard(node), token.Token))
}

// attach runs petal attach with the arguments, and returns its result.
func (g *guest) attach(t *testing.T, args string) (list []attach.Status) {
	t.Helper()
	out := g.must(t, "petal attach --json "+args+" 2>/tmp/said || { cat /tmp/said; false; }")
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		t.Fatalf("petal attach %s: %v\n%s", args, err, out)
	}
	return list
}

// refuses checks that a command fails with the given exit status, and mentions each of the texts.
func (g *guest) refuses(t *testing.T, command string, status int, texts ...string) {
	t.Helper()
	got, out := g.run(t, command)
	if got != status || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
		t.Fatalf("%s: status %d, want %d with %q:\n%s", command, got, status, texts, out)
	}
}

// wantNoTrace checks that nothing of any disk is left on a host.
func (g *guest) wantNoTrace(t testing.TB) {
	t.Helper()
	if _, left := g.run(t, `
		shopt -s nullglob
		echo /sys/class/iscsi_session/* /sys/block/{sd,dm-}* /{etc,var/lib}/iscsi/nodes{/,.}* /dev/disk/peta[l] /var/lib/petal-client/* /run/petal-client/mpath*
		shopt -u nullglob
		grep -s ^/ /etc/multipath/wwids`); left != "" {
		t.Fatalf("left on %s: %s", g.name, left)
	}
}

func (d *demo) accessList(disk string) []string {
	d.t.Helper()
	target, err := d.client().Target(d.t.Context(), "iqn.2026-11.petal:"+disk)
	if err != nil {
		d.t.Fatal(err)
	}
	return target.Initiators
}

func (d *demo) wantUnexported(disk string) {
	d.t.Helper()
	if err := d.client().Sync(d.t.Context()); err != nil {
		d.t.Fatal(err)
	}
	if target, err := d.client().Target(d.t.Context(), "iqn.2026-11.petal:"+disk); !api.IsKind(err, api.NotFound) {
		d.t.Fatalf("disk %s still has a target: %+v, %v", disk, target, err)
	}
}

// kernelAttach is the short form of TestAttach. The first guest has petal, and neither has a session.
func kernelAttach(t *testing.T, d *demo, a, b *guest) {
	a.must(t, "udevadm settle && await multipath -F && multipath -W && rm -rf /etc/iscsi/{nodes,send_targets}/*") // left by the steps without petal
	d.well("disk", "create", "lone", "--size", "16MiB", "--no-export")
	if got := a.attach(t, "lone"); len(got) != 1 || got[0].Paths != 4 || got[0].Size != 16<<20 || !slices.Equal(d.accessList("lone"), []string{a.name}) {
		t.Fatalf("attached %+v, and the access list is %v", got, d.accessList("lone"))
	}
	a.refuses(t, "petal detach lone 3</dev/disk/petal/lone", 5, "in use by process", "(petal)")
	a.must(t, "petal detach lone")
	d.wantUnexported("lone")
	d.well("disk", "create", "taken", "--open", "--size", "16MiB")
	b.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(2)+" && login taken "+d.portal(2))
	a.refuses(t, "petal attach taken", 5, "in use by "+b.name)
	b.must(t, "logout")
	a.wantNoTrace(t)
}

// startAttach starts three nodes, and a host with petal. The second node is the one that the host asks. The options are those of startGuest.
func startAttach(t testing.TB, options ...string) (*demo, *guest) {
	return startAttachIn(t, needGuests(t), options...)
}

func startAttachIn(t testing.TB, root string, options ...string) (*demo, *guest) {
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--scale", "5")
	g := startGuest(t, root, 1, options...)
	g.startMultipath(t)
	g.installClient(t, d, 2, api.NewAccess{Name: "host1", Role: api.Operator})
	return d, g
}

// TestAttach runs petal attach and petal detach on two hosts with open-iscsi and multipathd.
func TestAttach(t *testing.T) {
	testenv.Long(t)
	attachAll(t, needGuests(t))
}

func attachAll(t *testing.T, root string) {
	d, a := startAttachIn(t, root)
	b := startGuest(t, root, 2)
	b.startMultipath(t)
	b.installClient(t, d, 2, api.NewAccess{Name: "host2", Role: api.Operator, AccessLimits: api.AccessLimits{Prefix: "p-"}})
	b.must(t, "rm /run/udev/rules.d/66-petal.rules && udevadm control --reload") // like a host that has only the binary
	for _, c := range []struct {
		name string
		test func(*testing.T, *demo, *guest, *guest)
	}{
		{"two hosts", attachTwoHosts}, {"shut out", attachShutOut}, {"in use", attachInUse}, {"LUNs with CHAP", attachLUNs}, {"host", attachHost},
		{"names", attachNames}, {"without the API", attachOffline}, {"killed", attachKilled}, {"node down", attachNodeDown},
	} {
		if !t.Run(c.name, func(t *testing.T) {
			c.test(t, d, a, b)
			a.wantNoTrace(t)
			b.wantNoTrace(t)
		}) {
			return // the next would fail because of what this one has left
		}
	}
}

// TestReadmeHost runs the commands that README.md gives for the host. TestReadme also installs the packages.
func TestReadmeHost(t *testing.T) {
	testenv.Long(t)
	d, g := startAttach(t)
	page := readPage(t, "../README.md")
	_, create, _ := strings.Cut(page, "petal auth token create ")
	create, _, _ = strings.Cut(create, "#")
	token := d.petal(append([]string{"auth", "token", "create"}, strings.Fields(create)...)...).stdout
	_, lines, _ := strings.Cut(page, "apt install ./petal-client_*.deb\n")
	lines, _, _ = strings.Cut(lines, "```")
	lines = strings.NewReplacer("192.0.2.11", d.dashboard(1), "=TOKEN", "="+strings.TrimSpace(token)).Replace(strings.TrimSpace(lines))
	g.must(t, "echo Other.example.com >/proc/sys/kernel/hostname && "+strings.ReplaceAll(lines, "\n", " && ")+" && "+fill("data"))
	if disk, err := d.client().Disk(t.Context(), "data"); err != nil || !disk.CHAP || !slices.Equal(disk.Hosts, []string{"web1"}) {
		t.Errorf("the disk is for %s: %v", disk.HostsText(), err)
	}
	g.must(t, "petal disk create more --size 16MiB --host localhost 2>&1 | grep 'this machine is host web1'")
	// From now on, the host needs no more than the lowest role.
	token = d.petal("auth", "token", "create", "least", "--host", "web1").stdout
	g.must(t, "export PETAL_ACCESS_TOKEN="+strings.TrimSpace(token)+" && petal attach more && petal detach more && petal host script web1 >/dev/null")
	// At the next boot, the token has expired.
	g.must(t, "unset PETAL_NODE PETAL_ACCESS_TOKEN && petal detach --shutdown && petal attach --restore && "+holds("data"))
}

// fill and holds are scripts that write random data to a disk, and compare the disk with it.
func fill(disk string) string {
	return fmt.Sprintf("head -c 1M /dev/urandom >/tmp/%s && dd if=/tmp/%[1]s of=/dev/disk/petal/%[1]s bs=1M oflag=direct status=none", disk)
}

func holds(disk string) string {
	return fmt.Sprintf("dd if=/dev/disk/petal/%s bs=1M count=1 iflag=direct status=none | cmp - /tmp/%[1]s", disk)
}

func attachTwoHosts(t *testing.T, d *demo, a, b *guest) {
	d.well("disk", "create", "p-two", "--size", "16MiB", "--no-export")
	a.refuses(t, "petal attach p-two --no-grant", 5, "in no target")
	a.refuses(t, "petal attach p-two --read-only", 5, "not read-only")
	a.attach(t, "p-two")
	a.must(t, "echo first | dd of=/dev/disk/petal/p-two conv=fsync && udevadm info -q symlink /dev/disk/petal/p-two | grep disk/petal/p-two")
	b.refuses(t, "petal attach p-two", 5, "reserved for "+a.name)
	b.refuses(t, "petal attach demo", 5)
	b.must(t, "petal attach p-two --shared && head -c 5 /dev/disk/petal/p-two | grep first")
	a.must(t, fill("p-two")+" && petal detach p-two")
	if list := d.accessList("p-two"); !slices.Equal(list, []string{b.name}) {
		t.Fatalf("after the first host has left, the access list is %v", list)
	}
	b.must(t, "petal detach /dev/disk/petal/p-two && petal detach p-two")
	d.wantUnexported("p-two")
}

// attachShutOut gives the disk of a host to another one and back, while the first has written to it and keeps it open.
func attachShutOut(t *testing.T, d *demo, a, b *guest) {
	const target, device = "iqn.2026-11.petal:p-moved", "/dev/disk/petal/p-moved"
	d.well("disk", "create", "p-moved", "--size", "16MiB")
	a.attach(t, "p-moved")
	a.must(t, "exec 7<>"+device+" && echo stale >&7") // it stays in the page cache
	b.attach(t, "p-moved --shared")
	d.well("target", "acl", target, "--remove", a.name)
	b.must(t, "echo fresh | dd of="+device+" conv=fsync")
	d.awaitRetrying(target, a.name)
	if o := d.petal("target", "acl", target, "--add", a.name); o.status != 5 || !strings.Contains(o.stderr, "trying to resume") {
		t.Fatalf("admitting the first host again: status %d\n%s", o.status, o.stderr)
	}
	a.refuses(t, "petal attach p-moved --shared 7>&-", 5, "lost its access")
	a.must(t, "dmsetup message $(dmsetup ls --target multipath | cut -f 1) 0 fail_if_no_path; exec 7>&-; petal detach p-moved")
	b.refuses(t, "petal detach p-moved", 0, "stays in the access list")
	a.must(t, "petal attach p-moved --shared && head -c 5 "+device+" | grep fresh && petal detach p-moved")
}

// awaitRetrying waits until a node has refused a login of an initiator that a target has shut out.
func (d *demo) awaitRetrying(target, initiator string) {
	eventually(d.t, healLimit, initiator+" retries", func() bool {
		return strings.Contains(d.well("events"), "initiator "+initiator+" was refused at target "+target)
	})
}

func attachInUse(t *testing.T, d *demo, a, _ *guest) {
	a.must(t, "petal attach demo && disk=/dev/disk/petal/demo && mkfs.ext4 -q $disk && mkdir -p /run/fs && mount $disk /run/fs")
	a.refuses(t, "petal detach demo", 5, "the file system at /run/fs")
	a.must(t, "echo kept >/run/fs/file && exec 7</run/fs/file && umount -l /run/fs")
	a.refuses(t, "petal detach demo", 5, "lazy unmount")
	a.must(t, `exec 7<&- && await dmsetup create upper --table "0 8 linear $disk 0"`)
	a.refuses(t, "petal detach demo", 5, "/dev/mapper/upper")
	a.must(t, `dmsetup remove --retry upper && printf 'n\np\n1\n\n\nw\n' | busybox fdisk $disk
		kpartx -a -p -part /dev/mapper/3*[^-]????? && await test -b /dev/mapper/3*-part1 && mkfs.ext4 -qF /dev/mapper/3*-part1 &&
		mount /dev/mapper/3*-part1 /run/fs`)
	a.refuses(t, "petal detach demo", 5, "the file system at /run/fs")
	a.must(t, "umount /run/fs && await multipath -F && udevadm settle && exec 7</dev/sda")
	a.refuses(t, "petal detach demo", 5, "(bash)")
	a.must(t, "exec 7<&- && petal attach demo && petal detach demo")
	if list := d.accessList("demo"); len(list) > 0 {
		t.Errorf("an open disk has got the access list %v", list)
	}
}

func attachLUNs(t *testing.T, d *demo, a, _ *guest) {
	const target = "iqn.2026-11.petal:many"
	for _, disk := range []string{"l0", "l1", "l2"} {
		d.well("disk", "create", disk, "--open", "--size", "16MiB", "--target", target)
	}
	d.well("target", "group", "add", "web", a.name)
	d.well("target", "acl", target, "--add", "web")
	account := api.CHAPAccount{User: "web", Secret: "a secret # of = web", MutualUser: "petal", MutualSecret: "a-secret-of-petal"}
	if _, err := d.client().SetCHAPUser(t.Context(), target, "web", account); err != nil {
		t.Fatal(err)
	}
	a.refuses(t, "petal attach l1", 5, `secret of user "web"`)
	a.refuses(t, "echo not-the-secret | petal attach l1 --secret-file -", 1, "cannot log in")
	a.wantNoTrace(t)
	a.must(t, fmt.Sprintf(`echo '%s' >/tmp/ours; echo %s >/tmp/theirs; mkdir -p /run/spy
		printf '#!/bin/bash\necho "$@" >>/tmp/arguments; exec /usr/sbin/iscsiadm "$@"' >/run/spy/iscsiadm; chmod +x /run/spy/iscsiadm
		PATH=/run/spy:$PATH petal attach l1 --secret-file /tmp/ours --mutual-secret-file /tmp/theirs &&
		grep -e --login /tmp/arguments && ! grep -r secret /tmp/arguments /var/lib/petal-client && grep -x petal /sys/class/iscsi_session/*/username_in &&
		[ $(echo /sys/block/sd* | wc -w) = 3 ]`, account.Secret, account.MutualSecret))
	a.must(t, fill("l1")+" && petal attach l0 l2 && "+fill("l2")+" && "+holds("l1")+" && petal detach l1 l0 && "+holds("l2"))
	a.must(t, "[ $(echo /sys/block/sd* | wc -w) = 3 ] && petal detach l2")
}

// attachHost attaches disks of `petal host add`, without the host's script. A remembered disk keeps its secret.
func attachHost(t *testing.T, d *demo, _, b *guest) {
	d.well("disk", "create", "p-given", "--open", "--size", "16MiB")
	d.well("disk", "create", "p-more", "--open", "--size", "16MiB", "--target", "iqn.2026-11.petal:p-given")
	d.well("host", "add", "p-host", "--system", "linux", "--initiator", b.name, "--disk", "p-given,p-more")
	b.must(t, "petal attach p-given p-more --no-grant && "+fill("p-given")+" && petal detach p-given --remember && petal detach p-more")
	b.must(t, "PETAL_NODE="+d.dashboard(9)+" petal attach p-given && "+holds("p-given")+" && petal detach p-given")
	if list := d.accessList("p-given"); !slices.Equal(list, []string{"p-host"}) {
		t.Errorf("the access list is now %v", list)
	}
	d.well("host", "remove", "p-host", "--force") // the other tests expect this machine's initiator in the lists
}

// attachNames checks that a name never leads to the wrong disk.
func attachNames(t *testing.T, d *demo, a, _ *guest) {
	d.well("disk", "create", "old", "--open", "--size", "16MiB")
	a.must(t, "petal attach old && "+fill("old")+" && cp /tmp/old /tmp/new")
	d.well("disk", "rename", "old", "new")
	d.well("disk", "create", "old", "--open", "--size", "32MiB", "--target", "iqn.2026-11.petal:other", "--read-only")
	a.refuses(t, "petal attach new", 5, "earlier name old")
	a.refuses(t, "petal attach old", 5, "an earlier disk")
	a.must(t, "petal detach old --remember && petal attach new && "+holds("new"))
	if got := a.attach(t, "old --read-only"); got[0].Size != 32<<20 || !got[0].ReadOnly {
		t.Errorf("the new disk of the old name is %+v", got)
	}
	a.must(t, "petal detach old new")
}

func attachOffline(t *testing.T, d *demo, a, _ *guest) {
	away := "PETAL_NODE=" + d.dashboard(9) + " "
	d.well("disk", "create", "far", "--size", "16MiB", "--no-export")
	a.refuses(t, away+"petal attach far", 4)
	a.must(t, "petal attach far && "+fill("far")+" && "+away+"petal detach far --remember")
	if got := a.attach(t, "--list"); len(got) != 1 || got[0].Attached {
		t.Errorf("the list is %+v", got)
	}
	a.must(t, away+"petal attach far --persistent && "+holds("far")+" && petal detach --shutdown && ! test -e /dev/disk/petal/far")
	a.must(t, away+"petal attach --restore && "+holds("far"))
	a.refuses(t, away+"petal detach far", 4, "still has access")
	a.must(t, "petal attach --restore && ! test -e /dev/disk/petal/far && petal detach far")
	d.wantUnexported("far")
}

// attachKilled kills the commands whenever they start a program, and whenever a program ends. After each kill, both
// the same command and the opposite one must finish the work.
func attachKilled(t *testing.T, d *demo, a, _ *guest) {
	d.well("disk", "create", "k", "--size", "16MiB", "--no-export")
	a.must(t, `mkdir -p /run/killer && cat >/run/killer/iscsiadm <<'END'
#!/bin/bash
point() { read -r n </tmp/points; echo $((n - 1)) >/tmp/points; [ $n != 1 ] || kill -9 $PPID; }
point; /usr/sbin/${0##*/} "$@"; status=$?; point; exit $status
END
		chmod +x /run/killer/iscsiadm && ln -f /run/killer/{iscsiadm,multipath} && petal attach k && `+fill("k")+` && petal detach k`)
	for _, killed := range []string{"attach", "detach"} {
		for point := 1; ; point++ {
			if killed == "detach" {
				a.must(t, "petal attach k")
			}
			status, out := a.run(t, fmt.Sprintf("echo %d >/tmp/points; PATH=/run/killer:$PATH petal %s k", point, killed))
			if point%2 == 0 {
				a.must(t, "petal attach k && "+holds("k"))
			}
			a.must(t, "petal detach k")
			a.wantNoTrace(t)
			d.wantUnexported("k")
			if status == 0 && point > 6 {
				break
			} else if status != 137 {
				t.Fatalf("%s was to be killed at point %d, but has status %d:\n%s", killed, point, status, out)
			}
		}
	}
	a.must(t, "petal attach k & first=$!; petal attach k && wait $first && [ $(ls /sys/class/iscsi_session | wc -l) = 3 ] && petal detach k")
}

func attachNodeDown(t *testing.T, d *demo, a, _ *guest) {
	eventually(t, healLimit, "all three nodes vote", func() bool { return len(d.status().Cluster.Voters) == 3 })
	d.well("disk", "create", "early", "--open", "--size", "16MiB")
	d.well("disk", "create", "late", "--size", "16MiB", "--no-export")
	a.must(t, "petal attach early && "+fill("early"))
	d.play("kill", 3)
	d.awaitHealth(1, "n3 is missed", func(h api.Health) bool { return h.State == "degraded" && h.Served == 100 })
	d.well("disk", "resize", "early", "48MiB")
	if got := a.attach(t, "early late --grow"); got[0].Size != 48<<20 || got[0].Paths != 2 || got[1].Paths != 2 {
		t.Fatalf("with a node down: %+v", got)
	}
	a.must(t, holds("early")+" && grep 'only 2 working paths' /tmp/said && petal detach late && petal attach late")
	d.play("start", 3)
	a.must(t, `await eval '! grep -v LOGGED_IN /sys/class/iscsi_session/*/state'`)
	if got := a.attach(t, "--restore"); len(got) != 2 || got[0].Paths != 3 || got[1].Paths != 3 {
		t.Fatalf("after the node has returned: %+v", got)
	}
	a.must(t, "petal detach early late")
}

// BenchmarkAttach measures petal attach, and the same work done by iscsiadm, udev and multipathd alone.
func BenchmarkAttach(b *testing.B) {
	useShippedCollector(b)
	d, g := startAttach(b, "mem=1G")
	var disks []string
	for i := range 20 {
		disks = append(disks, fmt.Sprint("d", i))
		d.well("disk", "create", disks[i], "--open", "--size", "16MiB")
	}
	measure := func(what, script string) {
		g.must(b, "udevadm settle")
		began := time.Now()
		g.must(b, script)
		took := time.Since(began)
		load, _ := os.ReadFile("/proc/loadavg")
		b.Logf("%s: %.1f s, at a load of %.4s", what, took.Seconds(), load)
	}
	measure("first start of petal", "petal version")
	measure("second start of petal", "petal version")
	for _, some := range [][]string{disks[:1], disks[:1], disks} {
		names := strings.Join(some, " ")
		complete := fmt.Sprintf(`paths=(/sys/block/dm-*/slaves/*) links=(/dev/disk/by-id/dm-uuid-mpath-3*)
			[ ${#paths[@]} = %d -a ${#links[@]} = %d -a -b $links ]`, 3*len(some), len(some))
		measure(fmt.Sprint("attach ", len(some)), "petal attach --timeout 4m "+names+" && await eval '"+complete+"'")
		g.must(b, `petal detach --shutdown --timeout 4m && # leaves the records
			find /etc/iscsi/nodes -type f -exec sed -i 's/scan = manual/scan = auto/' {} +`)
		measure(fmt.Sprint("the host's own programs for ", len(some)), "iscsiadm -m node --loginall=all && await eval '"+complete+"'")
		measure(fmt.Sprint("detach ", len(some)), "petal detach --timeout 4m "+names)
		g.wantNoTrace(b)
	}
}
