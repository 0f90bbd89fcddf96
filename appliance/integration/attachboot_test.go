package integration

import (
	"testing"

	"petal/tools/testenv"
)

// TestSystemdHost installs petal-client on a Debian booted by systemd, and replaces it with the package petal. The
// machine then mounts its own disk across a reboot, which needs the strictest order of the units.
func TestSystemdHost(t *testing.T) {
	testenv.Long(t)
	m, _ := bootMachine(t)
	m.step(t, "petal-client", `systemctl unmask iscsid.socket iscsid open-iscsi multipathd.socket multipathd
systemctl start iscsid multipathd
dpkg -i /root/petal-client.deb
test ! -e /usr/lib/systemd/system/petal.service
fails id petal
systemd-analyze verify --man=no petal-attach.service petal-paths.service petal-paths.timer
systemctl start petal-attach
systemctl is-active petal-paths.timer
multipathd show config | grep PETAL
petal attach --list --json | grep -Fx '[]'`)
	m.step(t, "the host becomes a node", `dpkg -i /root/petal.deb
fails grep "ok installed" <(dpkg -s petal-client)
cat >/etc/petal/petal.toml <<END
[time]
scale = 10 # a busy machine may stall for longer than a lease lasts
[[portal]]
listen = "127.0.0.1:3260"
[[brick]]
path = "/var/lib/petal/brick"
journal = "256MiB"
END
systemctl enable --now petal
petal disk create data --size 64MiB --no-export
petal disk create once --open --size 64MiB
echo a-secret-of-hosts >secret
petal attach data once
petal target chap iqn.2026-11.petal:data --user host --secret-file secret
petal attach data --persistent --secret-file secret
mkfs.ext4 -q /dev/disk/petal/data
mkdir /srv/data
echo '/dev/disk/petal/data /srv/data ext4 _netdev,x-systemd.device-timeout=5min 0 2' >>/etc/fstab
systemctl daemon-reload
systemctl start srv-data.mount
echo 'not synced' >/srv/data/file`)
	m.restart(t)
	m.step(t, "after a reboot", `systemctl start remote-fs.target
grep 'not synced' /srv/data/file
test ! -e /dev/disk/petal/once
journalctl -b -1 -o cat >before
order=$(grep -oE '^(Unmounted srv-data|Stopp(ing|ed) petal-attach|Stopping (petal|iscsid|multipathd)\.service)' before | head -3 | xargs)
[ "$order" = 'Unmounted srv-data Stopping petal-attach Stopped petal-attach' ] || { echo "$order"; false; }
journalctl -o cat >all
fails grep -E 'ordering cycle|I/O error|recovering journal|^petal: disk' all
systemctl start petal-paths.service
dpkg -i /root/petal.deb
findmnt /srv/data
umount /srv/data
petal detach data once
[ -z "$(ls /var/lib/petal-client)" ]`)
}
