package integration

import (
	"path/filepath"
	"testing"

	"petal/tools/testenv"
)

// recoveryTools defines the shell functions of TestSystemdRecovery. The machine has Perl, but neither ip nor curl.
const recoveryTools = `
await() { until eval "$1" >/run/said 2>&1; do sleep 0.5; done; }
says() { petal status >/run/status 2>&1 || true; grep -- "$1" /run/status; }
address() { # gives the machine the address $1, with SIOCSIFADDR
	perl -MSocket -e 'socket S, AF_INET, SOCK_DGRAM, 0; $r = pack "a16 a24", "lo:1", pack_sockaddr_in 0, inet_aton shift; ioctl S, 0x8916, $r or die $!' $1
}
change() { # changes the cluster state until a change takes ten seconds
	perl -MIO::Socket::UNIX -e '$SIG{ALRM} = sub { exit }; for (1..20000) {
		alarm 10; $s = IO::Socket::UNIX->new("/run/petal/admin.sock") or die $!; $b = qq({"labels":{"set":{"count":"$_"}}});
		print $s "PATCH /v1/disks/data HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: ", length $b, "\r\n\r\n$b";
		($answer = <$s>) =~ / 503 / and exit; $answer =~ / 200 / or die $answer, <$s> } die "the log does not fill"'
}
paced() { # restarts a service that cannot start; systemd must keep trying, but at most once in a second
	fails systemctl restart petal
	local began=$SECONDS restarts=$(systemctl show -P NRestarts petal)
	await '[ $(systemctl show -P NRestarts petal) -gt $((restarts + 3)) ]'
	[ $(($(systemctl show -P NRestarts petal) - restarts)) -le $((SECONDS - began)) ]
}
setting() { # replaces the drop-in of the service
	mkdir -p /run/systemd/system/petal.service.d
	printf '%s\n' '[Service]' "$@" >/run/systemd/system/petal.service.d/test.conf
	systemctl daemon-reload
}
fill() {
	: >/hog
	for size in 1G 64M 1M 4K; do while fallocate -o $(stat -c %s /hog) -l $size /hog 2>/dev/null; do :; done; done
}
`

// TestSystemdRecovery checks that the service recovers by itself from a late address, a late drive and a full system drive, and
// that systemd never gives up.
func TestSystemdRecovery(t *testing.T) {
	testenv.Long(t)
	units, err := filepath.Abs("../../packaging")
	if err != nil {
		t.Fatal(err)
	}
	m, _ := bootSystem(t, map[string]string{"petal": binary, "petal.service": units + "/petal.service",
		"petal-pace.service": units + "/petal-pace.service"})
	step := func(name, script string) { t.Helper(); m.step(t, name, recoveryTools+script) }
	step("the node serves at one address of two", `install petal /usr/bin
cp petal.service petal-pace.service /etc/systemd/system
useradd --system petal
install -d -o petal -m 700 /var/lib/petal /var/lib/petal/disk1
mkfs.xfs -q /dev/ubdb
echo '/dev/ubdb /var/lib/petal/disk1 xfs noauto 0 0' >>/etc/fstab
mount /var/lib/petal/disk1
chown petal /var/lib/petal/disk1
mkdir /etc/petal
cat >/etc/petal/petal.toml <<END
[time]
scale = 3
[[portal]]
listen = "127.0.0.1:3260"
[[portal]]
listen = "192.0.2.1:3260"
[[brick]]
path = "/var/lib/petal/disk1"
journal = "256MiB"
END
systemctl daemon-reload
systemctl start petal
petal disk create data --open --size 16MiB
load --time 1s
says 'no address 192.0.2.1'`)
	step("the address appears", `node=$(main)
address 192.0.2.1
await '(exec 3<>/dev/tcp/192.0.2.1/3260) && says "^state *ok"'
[ $node = $(main) ]`)
	step("the drive is mounted late", `systemctl stop petal
umount /var/lib/petal/disk1
systemctl start petal
await 'says "not mounted"'
mount /var/lib/petal/disk1
await 'says "^state *ok"'
load --check`)
	step("the node starts on a full system drive, which then blocks its log", `systemctl stop petal
fill
systemctl start petal
await 'says "^brick.*ok"'
node=$(main)
change
await 'says no-lease'
says 'cannot save the cluster state.*no space left'
fails grep -E 'quorum|slow' <(grep -E '^(problem|  fix)' /run/status)
rm /hog
await 'petal disk set data --label after=freeing'
load --check
[ $node = $(main) ]`)
	step("every start fails for a while", `chattr +i /var/lib/petal/meta/lock
fails systemctl restart petal
await '[ $(systemctl show -P NRestarts petal) -gt 1 ]'
await 'says "not running.*meta/lock"'
[ $(systemctl show -P NRestarts petal) -lt 20 ] # the attempts are paced
[ $(systemctl show -P StartLimitIntervalUSec petal) = 0 ]
chattr -i /var/lib/petal/meta/lock
load --check`)
	step("petal.toml is unreadable for a while", `chmod 600 /etc/petal/petal.toml
fails systemctl restart petal
await 'says "not running.*petal.toml: permission denied"'
chmod 644 /etc/petal/petal.toml
load --check`)
	step("systemd cannot set up the sandbox for a while", `setting ReadWritePaths=/srv/late
paced
systemctl stop petal
[ -z "$(systemctl show -P Job petal)" ]
paced
mkdir /srv/late
load --check`)
	step("the service can open no drive", `chmod 666 /dev/ubdc
setpriv --reuid petal head -c 1 /dev/ubdc >/dev/null
setting ExecReload= 'ExecReload=/usr/bin/head -c 1 /dev/urandom'
systemctl reload petal
setting ExecReload= 'ExecReload=/usr/bin/head -c 1 /dev/ubdc'
fails systemctl reload petal`)
	step("a write to the log fails", `node=$(main)
chattr +i /var/lib/petal/meta/raft/*.seg
fails petal disk set data --label while=failing
await '[ $node != $(main) ] && says "not running.*meta/raft"'
chattr -i /var/lib/petal/meta/raft/*.seg
load --check`)
}
