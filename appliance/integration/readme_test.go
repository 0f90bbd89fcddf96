//go:build trial

package integration

import (
	"fmt"
	"os"
	"testing"
	"time"

	"petal/tools/testenv"
)

// TestReadme runs the commands in README.md on three fresh machines, and logs how long it takes until a host
// has mounted a mirrored disk. It then kills a node. The machines are copies of the system that the test runs
// on, which `make trial` creates with the packages PETAL_DEB and PETAL_CLIENT_DEB.
func TestReadme(t *testing.T) {
	testenv.Long(t)
	deb := os.Getenv("PETAL_DEB")
	if deb == "" {
		t.Fatal("this test needs a fresh system: run make trial")
	}
	r := newReader(t)
	host := startGuest(t, needGuests(t), 1)
	must(t, runLimit, "bash", "-ec", "ip link add hosts type bridge && ip link set hosts up && ip link set guest1 master hosts")
	for i := 1; i <= 3; i++ {
		name := fmt.Sprintf("petal-%d", i)
		r.at[name] = startShell(t, name, "unshare", "--mount", "--uts", "--net", "--pid", "--fork", "--kill-child",
			"bash", "-ec", freshSystem, name, deb, fmt.Sprintf("/proc/%d/ns/net", os.Getpid()))
		r.at[name].must(t, freshPerson)
	}
	client := t.TempDir()
	must(t, runLimit, "dpkg-deb", "--extract", os.Getenv("PETAL_CLIENT_DEB"), client)
	host.must(t, "ip addr add 192.0.2.21/24 dev eth0; mkdir /run/mnt /run/client; mount -t hostfs -o ro,"+client+" none /run/client"+freshHost)
	r.at["the host"] = &host.shell

	start := time.Now()
	r.read("../README.md")
	host.must(t, "mkfs.ext4 /dev/disk/petal/data && mount /dev/disk/petal/data /run/mnt")
	t.Logf("a mirrored disk is mounted %.0f s after the first installation began", time.Since(start).Seconds())

	host.must(t, "cd /run/mnt && head -c 64M /dev/urandom >file && sha256sum file >/tmp/sum && sync")
	fmt.Fprintln(r.at["petal-1"].input, "exit") // ending the first process ends all others on the machine
	host.must(t, "echo 3 >/proc/sys/vm/drop_caches; sha256sum -c /tmp/sum && cp file more && sync && cd / && umount /run/mnt")
}

// read follows a whole page.
func (r *reader) read(name string) {
	r.t.Helper()
	if r.follow(readPage(r.t, name)) == 0 {
		r.t.Errorf("%s has no blocks of commands: does the pattern still fit?", name)
	}
}

// freshSystem starts a shell in a copy of this system, with a network interface on the bridge and a directory
// in place of drives.
const freshSystem = `
echo "$0" >/proc/sys/kernel/hostname
exec 9</proc/self/ns/net
nsenter --net="$2" ip link add "$0" master hosts up type veth peer name eth0 netns /proc/self/fd/9
ip addr add "192.0.2.1${0#petal-}/24" dev eth0
ip link set eth0 up
ip link set lo up
mkdir root changes data
mount -t tmpfs changes changes
mkdir changes/files changes/work
mount -t overlay -o lowerdir=/,upperdir=changes/files,workdir=changes/work overlay root
mkdir -p root/var/lib/petal
mount --bind data root/var/lib/petal
mount -t proc proc root/proc
mount -t sysfs sys root/sys
mount -t devpts pts root/dev/pts
touch log root/root/log
mount --bind log root/root/log
cp "$1" root/root
exec chroot root env -i --chdir=/root HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin bash`

// freshPerson agrees to apt's question, answers those of petal setup with the token and Enter, and starts the
// node as setup advises for machines without systemd.
const freshPerson = `
apt() { echo y | command apt "$@"; }
petal() {
	[ "$1" = setup ] || { command petal "$@"; return; }
	printf "$TOKEN\n\n\n\n\n\n\n" | script -qec "petal $*" said || return
	$(grep -o 'runuser .*' said | tr -d '\r') >log 2>&1 &
	until command petal node list >/dev/null 2>&1; do
		kill -0 $! || return
		sleep 0.1
	done
	command petal setup --yes
}`

// freshHost stands in for the installation of petal-client, on a host that already has Debian's packages.
const freshHost = `
echo host1 >/proc/sys/kernel/hostname
apt() {
	mkdir -p /etc/multipath/conf.d /run/udev/rules.d /run/bin && cp /run/client/etc/multipath/conf.d/* /etc/multipath/conf.d/ &&
		cp /run/client/usr/lib/udev/rules.d/* /run/udev/rules.d/ && udevadm control --reload && ln -s /run/client/usr/bin/petal /run/bin/ &&
		modprobe -a dm-multipath dm-service-time && multipathd
}
PATH=/run/bin:$PATH`
