package integration

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// needDebian13 is needGuests for guests with the open-iscsi and multipath-tools on which Proxmox VE 9 is built.
func needDebian13(t *testing.T) string {
	testenv.Long(t)
	needGuests(t)
	return testenv.Need(t, testenv.Debian13)
}

func TestAttachDebian13(t *testing.T) {
	testenv.Long(t)
	attachAll(t, needDebian13(t))
}

// otherArray gives a guest a disk of another vendor with two paths, and the settings that such a vendor may ask for.
const otherArray = `modprobe -a dm-multipath dm-service-time && modprobe scsi_debug add_host=2 vpd_use_hostno=0 || return
mkdir -p /etc/multipath/conf.d
printf 'defaults {\n\tpolling_interval 2\n}\n' >/etc/multipath/conf.d/other.conf
printf 'node.session.%s\n' auth.{'authmethod = CHAP',username{,_in}' = other','password = OtherSecret123','password_in = OtherSecret456'} \
	'scan = manual' 'nr_sessions = 2' 'reopen_max = 1' >>/etc/iscsi/iscsid.conf
echo 'node.conn[0].timeo.noop_out_interval = 0' >>/etc/iscsi/iscsid.conf
blacklist() { printf 'blacklist {\n\twwid ".*"\n}\n' >/etc/multipath/conf.d/blacklist.conf; multipathd reconfigure; }
overrides() { printf 'overrides {\n\tfast_io_fail_tmo 1\n\tno_path_retry fail\n}\n' >/etc/multipath/conf.d/z.conf; multipathd reconfigure all; }
maps() { [ "$(multipathd show maps raw format '%v %Q' | sort | xargs)" = "$1" ]; }
tmo() { [ "$(sort -u /sys/class/iscsi_session/*/recovery_tmo)" = $1 ]; }
settled() { await eval 'multipathd show daemon | grep idle' && udevadm settle; }`

// linuxPrograms lists what the script for Linux may run. The smallest installations have all of these, but no awk.
const linuxPrograms = "cat cp grep id iscsiadm iscsid mkdir modprobe multipath multipathd mv rm sed sleep"

// TestScriptBesideArray runs the script on a host that has another array, and the files of the script of petal 0.3.
func TestScriptBesideArray(t *testing.T) {
	testenv.Long(t)
	root := needDebian13(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--scale", "5")
	g := startGuest(t, root, 1)
	d.well("host", "add", "web", "--system", "linux", "--initiator", g.name, "--disk", "demo")
	g.must(t, otherArray)
	g.must(t, `mkdir /run/few && for p in `+linuxPrograms+`; do ln -s "$(type -P $p)" /run/few/; done
		: >/etc/multipath.conf; printf 'defaults {\n\tfind_multipaths yes\n}\n' >/etc/multipath/conf.d/petal.conf
		iscsiadm -m node -T iqn.2026-11.petal:demo -p `+d.portal(1)+` -o new &&
		iscsiadm -m node -o update -n node.session.nr_sessions -v 1 && multipathd && await maps 'Linux -'`)
	run := func(status int, texts ...string) string {
		t.Helper()
		g.copyScript(t, strings.Replace(d.well("host", "script", "web"), "PATH=$PATH:/usr/sbin:/sbin", "PATH=/run/few", 1)+"\n")
		got, out := g.run(t, "bash --posix /tmp/script.sh")
		if got != status || strings.Contains(out, "not found") || slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(out, s) }) {
			t.Fatalf("the script ends with status %d, want %d with %q:\n%s", got, status, texts, out)
		}
		return out
	}
	run(0, "no longer sets find_multipaths", "(paths: 3)")
	g.must(t, `await maps 'Linux - PETAL 45 chk' && multipath -t | grep 'find_multipaths "strict"' && tmo 25 &&
		! grep -r 'reopen_max = 1' /var/lib/iscsi/nodes`)
	if out := run(0); !regexp.MustCompile(`^Logging in.*\nDisk demo .*\(paths: 3\)$`).MatchString(out) {
		t.Errorf("the second run says:\n%s", out)
	}
	// The host's own mutual CHAP with petal stays.
	d.well("target", "chap", "iqn.2026-11.petal:demo", "--for", "web", "--user", "web", "--secret-file", fileWith(t, "TheHostsSecret1"),
		"--mutual-user", "petal", "--mutual-secret-file", fileWith(t, "TheTargetsSecret"))
	g.must(t, `await multipath -F && logout && blacklist && settled &&
		setting node.session.auth.username_in petal && setting node.session.auth.password_in TheTargetsSecret`)
	run(0, "(paths: 3)")
	g.must(t, `[ "$(sort -u /sys/class/iscsi_session/*/username_in)" = petal ] && overrides && await tmo 1`)
	run(1, "sets no_path_retry to fail", "not safe to use")
}

// TestAttachBesideArray runs petal attach on such a host, whose multipath settings are those of petal 0.3.
func TestAttachBesideArray(t *testing.T) {
	testenv.Long(t)
	_, g := startAttachIn(t, needDebian13(t))
	g.must(t, `sed -i '/^blacklist_exceptions/,/^}/d' /etc/multipath/conf.d/petal.conf && rm /etc/multipath.conf &&
		multipathd reconfigure && await eval 'multipathd show daemon | grep idle'`)
	g.must(t, otherArray)
	g.must(t, `blacklist && settled && petal attach demo && await maps 'PETAL 45 chk' && `+fill("demo")+` &&
		! grep -r -e other -e 'reopen_max = 1' -e 'noop_out_interval = 0' /var/lib/iscsi/nodes`)
	g.must(t, `rm /etc/multipath/conf.d/{other,blacklist}.conf && petal attach demo && await maps 'PETAL 18 chk' &&
		[ ! -e /etc/multipath/conf.d/petal.generated.conf ] && overrides && await tmo 1`)
	g.refuses(t, "petal attach demo", 0, "sets no_path_retry to fail", "an old write can overwrite")
	g.refuses(t, "petal detach demo && petal attach demo", 1, "an old write can overwrite")
	g.must(t, "rm /etc/multipath/conf.d/z.conf && multipathd reconfigure all && settled")
	// With open-iscsi 2.1.10, a login succeeds, but iscsiadm waits forever.
	g.must(t, `mkdir /run/old && cat >/run/old/iscsiadm <<'END' && chmod +x /run/old/iscsiadm
#!/bin/bash
[ "$1" != --version ] || exec echo iscsiadm version 2.1.10
/usr/sbin/iscsiadm "$@" || exit
[ "${*: -1}" != --login ] || exec sleep infinity
END`)
	if got := g.must(t, "PATH=/run/old:$PATH petal attach demo --json 2>/dev/null && "+holds("demo")); !strings.Contains(got, `"paths": 3`) {
		t.Error(got)
	}
}

// TestClonedHosts lets two machines with one initiator name log in. Before that, one of them has two paths from two addresses.
func TestClonedHosts(t *testing.T) {
	testenv.Long(t)
	root := needDebian13(t)
	d := startDemo(t, t.TempDir(), "--size", "16MiB")
	a, b := startGuest(t, root, 1), startGuest(t, root, 2)
	reported := func() (message string) {
		conditions := d.status().Conditions
		if i := slices.IndexFunc(conditions, func(c api.Condition) bool { return c.Code == "initiator-duplicate" }); i >= 0 {
			return conditions[i].Message
		}
		return ""
	}
	login := fmt.Sprintf(`iscsiadm -m iface -I clone -o new && iscsiadm -m iface -I clone -o update -n iface.initiatorname -v %s &&
		iscsiadm -m node -T iqn.2026-11.petal:demo -p %s -I clone -o new && iscsiadm -m node --loginall=all`, a.name, d.portal(1))
	a.must(t, login)
	a.must(t, "ip addr add 10.77.1.3/24 dev eth0 && ip route replace 127.0.0.0/8 via $gateway src 10.77.1.3 && iscsiadm -m session -r 1 -o new")
	if message := reported(); message != "" {
		t.Fatal(message)
	}
	b.must(t, login)
	eventually(t, healLimit, "the status names both machines", func() bool {
		return strings.Contains(reported(), fmt.Sprintf("10.77.1.3 and %v both use the initiator name %q", b.address, a.name))
	})
	t.Log(reported())
	b.kill()
	eventually(t, healLimit, "the condition ends", func() bool { return reported() == "" })
}
