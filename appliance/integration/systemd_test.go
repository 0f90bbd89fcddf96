package integration

import (
	"os"
	"path/filepath"
	"testing"

	"petal/tools/testenv"
)

// bootMachine boots a Debian with systemd, its own kernel and two empty drives. It returns the image files of the system
// drive and of those two. The machine has petal's packages in /root.
func bootMachine(t *testing.T) (m *guest, drives []string) {
	testenv.Long(t)
	packages := testenv.Need(t, testenv.Packages)
	return bootSystem(t, map[string]string{"petal.deb": packages + "/petal_*.deb", "petal-client.deb": packages + "/petal-client_*.deb",
		"petal.rpm": packages + "/petal-[0-9]*.rpm"})
}

// bootSystem is like bootMachine, with other files in /root. It maps their names to patterns that match one local file each.
func bootSystem(t *testing.T, files map[string]string) (m *guest, drives []string) {
	testenv.Long(t)
	image := testenv.Need(t, testenv.Machine)
	root, dir, log := needGuests(t), t.TempDir(), new(syncBuffer)
	drives = []string{filepath.Join(dir, "system")}
	must(t, bootLimit, "cp", "--sparse=always", image, drives[0])
	for name, pattern := range files {
		must(t, bootLimit, "bash", "-ec", `cd "$0"; debugfs -w -R "write $(echo $1) /root/$2" "$3"`,
			filepath.Dir(pattern), filepath.Base(pattern), name, drives[0])
	}
	args := []string{"mem=768M", "root=/dev/ubda", "rw", "ubd0=" + drives[0], "con0=null,fd:2", "con1=fd:0,fd:1", "systemd.show_status=0",
		"nohz=off"} // an idle kernel may miss that something was read, until its next tick
	for i, name := range []string{"one", "two"} {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(file, 4<<30); err != nil {
			t.Fatal(err)
		}
		args = append(args, "ubd"+string(rune('1'+i))+"="+file)
		drives = append(drives, file)
	}
	m = &guest{shell: shell{name: "petal-1"}}
	m.boot(t, root, log, args...)
	t.Cleanup(func() {
		if t.Failed() {
			_, journal, _ := m.do("journalctl --no-pager -n 200 -o short-monotonic | cut -c 1-300", bootLimit)
			t.Logf("the machine's log:\n%s\n%s", journal, ends(log.String()))
		}
		m.kill()
	})
	return m, drives
}

// TestSystemd installs the package on a Debian booted by systemd, and runs the service.
func TestSystemd(t *testing.T) {
	testenv.Long(t)
	m, _ := bootMachine(t)
	for _, step := range []struct{ name, script string }{
		{"install", `dpkg -i /root/petal.deb | grep "petal setup"
test -s /usr/share/doc/petal/docs/administration.md
[ "$(stat -c '%U %G %a' /etc/petal/petal.toml)" = "root petal 640" ]
[ "$(stat -c '%U %a' /var/lib/petal)" = "petal 700" ]
systemd-analyze verify --man=no petal.service
fails systemctl is-active petal`},
		{"petal setup replaces the empty node of a service that was started first", `systemctl enable --now petal
printf 's\n/dev/ubdc\n0.0.0.0\n127.0.0.1:443\nyes\n' | script -qec 'petal setup' said
grep 'empty node in /var/lib/petal/brick (on the system drive)' said
[ "$(grep -c '^path' /etc/petal/petal.toml)" = 1 ]
[ "$(du -sm /var/lib/petal/brick | cut -f1)" -lt 10 ]
findmnt /var/lib/petal/disk1
(exec 3<>/dev/tcp/127.0.0.1/443)
petal node list --json | grep 127.0.0.1:3260 # the portal at all addresses`},
		{"paths that the service cannot use", `cp -a /etc/petal/petal.toml good
refused() { if petal "${@:2}" 2>said; then false; else grep "$1" said; fi; }
refused 'temporary directory' setup --yes --dir /var/tmp/data
refused 'may not enter /root' setup --yes --dir /root/data
refused 'temporary directory' brick add /tmp/data
echo 'certificate = "/root/petal.pem"' >>/etc/petal/petal.toml
refused 'admin.certificate.*ProtectHome' config check
cp -a good /etc/petal/petal.toml
printf '[[brick]]\npath = "/srv/by-hand"\n[[brick]]\npath = "/var/tmp/by-hand"\n' >>/etc/petal/petal.toml
refused 'ReadWritePaths="-/srv/by-hand"' config check
fails nsenter --mount --target $(main) mkdir /var/tmp/by-hand
cp -a good /etc/petal/petal.toml`},
		{"bricks outside the service's directory", `add() { petal drive add "$1" --force --journal 256MiB; }
add '/srv/100% "disk"'
fails add /home/disk
systemctl restart petal
add /home/disk
systemctl restart petal
petal node config check
petal cluster wait
petal setup --undo --destroy-data petal-1
petal setup --yes --single --portal 127.0.0.1 --dir /home/data
petal status
petal setup --undo --destroy-data petal-1`},
		{"petal setup, with XFS on an empty disk", `cat >/etc/petal/petal.toml <<END
[node]
name = "petal-1"
[time]
scale = 10 # a busy machine may stall for longer than a lease lasts
[[portal]]
listen = "127.0.0.1:3260"
[[brick]]
path = "/var/lib/petal/disk1"
END
petal setup --yes --single --drive /dev/ubdb --name petal-1
findmnt --types xfs /var/lib/petal/disk1
systemctl is-enabled petal
petal disk create data --open --size 64MiB
load --time 1s`},
		{"a drive is added and replaced under the running service", `node=$(main)
fails petal drive add --drive /dev/ubda --erase /dev/ubda
petal drive replace /var/lib/petal/disk1 --drive /dev/ubdc --erase /dev/ubdc
fails findmnt /dev/ubdb
fails grep disk1 /etc/fstab /etc/petal/petal.toml
wipefs --all /dev/ubdb
fails petal drive add --drive /dev/ubdb # its data is still there
petal drive add --drive /dev/ubdb --erase /dev/ubdb
petal drive replace /var/lib/petal/disk2 --drive /dev/ubdb
[ $node = $(main) ]
systemctl restart petal
load --check
wipefs --all /dev/ubdc
rmdir /var/lib/petal/disk2`},
		{"one more disk, mounted under the running service", `mkfs.xfs -q /dev/ubdc
mkdir /var/lib/petal/disk2
echo '/dev/ubdc /var/lib/petal/disk2 xfs nofail,x-systemd.before=petal.service 0 0' >>/etc/fstab
systemctl daemon-reload
mount /var/lib/petal/disk2
petal drive add /var/lib/petal/disk2`},
		{"reload", `node=$(main)
systemctl reload petal
cp /etc/petal/petal.toml /root
echo '[nonsense]' >>/etc/petal/petal.toml
fails systemctl reload petal
[ $node = $(main) ]`},
		{"a wrong petal.toml is said once", `fails systemctl restart petal
[ "$(systemctl show -P ActiveState petal)" = failed ]
journalctl --sync
journalctl -u petal -n 20 -o cat | grep 'petal.toml:.*nonsense'
cp /root/petal.toml /etc/petal
systemctl start petal
load --check`},
		{"upgrade under the running service", `node=$(main)
dpkg -i /root/petal.deb
[ $node = $(main) ]
systemctl restart petal
[ $node != $(main) ]`},
		{"the watchdog ends a node that has stalled", `node=$(main)
kill -STOP $node
until [ $(main) != $node ] && systemctl is-active petal; do sleep 1; done >/dev/null
load --check`},
	} {
		m.step(t, step.name, step.script)
	}

	const booted = `systemctl is-active petal
for disk in disk1 disk2; do
	mounted=$(systemctl show -P ActiveEnterTimestampMonotonic var-lib-petal-$disk.mount)
	[ $mounted -gt 0 ]
	[ $mounted -lt $(systemctl show -P ExecMainStartTimestampMonotonic petal) ]
done
load --check
`
	m.restart(t)
	m.step(t, "restart of the machine", booted+`journalctl -b -1 -o cat >before
grep msg=stopped before
fails grep 'Failed unmounting' before`)

	m.step(t, "the node is restored from its drives after a reinstallation", `systemctl disable --now petal
chown -R 12345:12345 /var/lib/petal/disk1 /var/lib/petal/disk2 # the user had another ID
umount /var/lib/petal/disk1 /var/lib/petal/disk2
xfs_admin -L petal-brick /dev/ubdc # as if setup had formatted it
sed -i '\|/var/lib/petal|d' /etc/fstab
systemctl daemon-reload
rm -rf /var/lib/petal/* /etc/petal/*
fails petal setup --yes --portal 127.0.0.1 --replace other 2>said
grep 'belong to node petal-1' said
petal setup --yes --portal 127.0.0.1 --replace petal-1 2>said || { cat said; false; }
fails grep 'create an' said
[ "$(grep -c x-petal.setup /etc/fstab)" = 2 ]
load --check`)
	m.step(t, "the node takes its place in a cluster after a reinstallation", `petal setup --yes --listen 127.0.0.1
for i in 2 3; do
	node="--dir /root/n$i --name n$i --listen 127.0.0.$i:3259"
	petal cluster token | petal node join $node --token -
	systemd-run --unit n$i petal node serve $node --portal 127.0.0.$i:3260
done
until [ "$(petal node list --json | grep -c '"voter"')" = 3 ]; do sleep 1; done
systemctl disable --now petal
umount /var/lib/petal/disk1 /var/lib/petal/disk2
sed -i '\|/var/lib/petal|d' /etc/fstab
systemctl daemon-reload
rm -rf /var/lib/petal/* /etc/petal/*
until petal cluster token --admin /root/n2/admin.sock >token; do sleep 1; done
petal setup --yes --portal 127.0.0.1 --listen 127.0.0.4 --token token --replace petal-1
petal status events | grep 'with 2 of its 2 bricks'
load --check
systemctl stop n2 n3`)
}

// step runs a script in which every command must succeed, except those that are expected to fail.
func (g *guest) step(t *testing.T, name, script string) {
	t.Helper()
	t.Log(name)
	g.must(t, `(
set -eE
trap 'echo "failed: $BASH_COMMAND"' ERR
cd /root
fails() { if "$@"; then false; fi; } # as set -e ignores what follows "!"
main() { systemctl show -P MainPID petal; }
load() {
	until (exec 3<>/dev/tcp/127.0.0.1/3260) 2>/dev/null; do sleep 0.2; done
	petal debug bench iscsi://127.0.0.1/iqn.2026-11.petal:data/0 --quiet --state state "$@"
}
`+script+"\n)")
}
