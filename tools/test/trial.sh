#!/bin/bash
# Lints petal's packages, installs, upgrades and removes them, and runs a node from what they
# install, without systemd. Use it only on a disposable machine: `make trial` runs it through
# bare.sh.
set -euo pipefail
[ -d /bare ] || { echo "run this with \`make trial\`" >&2; exit 1; }
deb=$(ls "$PWD"/bin/petal_*.deb) rpm=$(ls "$PWD"/bin/petal-[0-9]*.rpm) trial=$(mktemp -d)
client_deb=$(ls "$PWD"/bin/petal-client_*.deb) client_rpm=$(ls "$PWD"/bin/petal-client-*.rpm)
export DEBIAN_FRONTEND=noninteractive PETAL_ADMIN=/run/petal/admin.sock
log=$trial/log
step() { echo "== $*" >&2; }
fail() { echo "FAILED: $*" >&2; tail -n 500 "$log" >&2; exit 1; }
trap 'fail "line $LINENO"' ERR
apt() { apt-get -qy --no-install-recommends -o Dpkg::Options::=--force-confdef "$@" >"$log" 2>&1; }
# kept: data that must survive every package operation
kept() { [ -d /var/lib/petal/brick ] && [ "$(stat -c '%U %a' /var/lib/petal)" = "petal 700" ]; }
said() { grep -q "$1" "$log" || fail "no word of \"$1\""; }

# The node runs in its own network namespace.
start() {
	install -d -o petal -m 700 /run/petal
	unshare --net bash -c 'ip link set lo up && exec setpriv --reuid petal --regid petal --clear-groups /usr/bin/petal node serve' >"$trial/node" 2>&1 &
	node=$!
	until petal status >/dev/null 2>&1; do
		kill -0 $node 2>/dev/null || { cat "$trial/node" >&2; fail "the node does not start"; }
		sleep 0.1
	done
}
stop() { kill $node && wait $node; }
load() { nsenter --net=/proc/$node/ns/net petal debug bench "iscsi://127.0.0.1/iqn.2026-11.petal:data/0" --quiet --state "$trial/state" "$@" >"$log" 2>&1; }

# The services of other packages must not start, because they would see the drives of the real machine.
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod 755 /usr/sbin/policy-rc.d
apt update
apt install lintian rpmlint rpm iproute2 systemd-standalone-sysusers systemd-standalone-tmpfiles
apt install gcc libc6-dev # guest.sh needs them on some processors

step lintian, rpmlint
lintian --fail-on error,warning "$deb" "$client_deb" >&2
# nfpm's rpm has absolute names, which rpmlint would unpack over this system.
printf '#!/bin/sh\nexec /usr/bin/cpio --no-absolute-filenames "$@"\n' >/usr/local/bin/cpio
chmod 755 /usr/local/bin/cpio
PATH=/usr/local/bin:$PATH rpmlint --config packaging/rpmlint.toml "$rpm" "$client_rpm" >"$log" 2>&1 || fail rpmlint
said ' 0 errors, 0 warnings'

step README.md: three fresh machines, a mirrored disk at a host
tools/test/guest.sh fetch >/dev/null
apt-get -qy --download-only install "$deb" >"$log" 2>&1 # the machines have no network, and install what petal recommends
(cd appliance/integration && PETAL_DEB=$deb PETAL_CLIENT_DEB=$client_deb STRICT=1 PETAL_BIN=/usr/bin/petal ../../bin/petal-trial.run -test.v -test.run 'TestReadme$') >"$log" 2>&1 || fail README.md
grep -o 'a mirrored disk is .*' "$log" >&2

step install
dpkg-deb -R "$deb" "$trial/old"
sed -i 's/^Version: .*/Version: 0.1/' "$trial/old/DEBIAN/control"
dpkg-deb -Zgzip -z1 -b "$trial/old" "$trial/old.deb" >"$log"
apt install "$trial/old.deb"
[ "$(stat -c '%U %G %a' /etc/petal/petal.toml)" = "root petal 640" ]
[ "$(stat -c '%U %a' /var/lib/petal)" = "petal 700" ]
start
petal disk create data --size 64MiB --open >"$log"
load --time 1s

step upgrade under a running node
echo "# my own" >>/etc/petal/petal.toml
apt install "$deb"
[ "$(dpkg-query -W -f '${Version}' petal)" = "$(dpkg-deb -f "$deb" Version)" ]
kill -0 $node
load --check
stop
grep -q "# my own" /etc/petal/petal.toml
start
load --check

step reinstall, remove
apt install --reinstall "$deb"
stop
apt remove petal
kept
[ ! -e /usr/bin/petal ] && [ -e /etc/petal/petal.toml ]

step install again, purge
apt install "$deb"
start
load --check
stop
apt purge petal
said "still in /var/lib/petal"
kept
[ ! -e /etc/petal ]

step petal-client, and the change to petal and back
apt install "$client_deb"
[ ! -e /etc/petal ] && [ -e /etc/multipath/conf.d/petal-client.conf ]
apt install "$deb"
[ -e /etc/petal/petal.toml ]
apt install "$client_deb"
apt purge petal
[ -x /usr/bin/petal ] && [ -e /etc/multipath/conf.d/petal-client.conf ]
apt purge petal-client
kept

step rpm
rpm -i --nodeps "$client_rpm" >"$log" 2>&1
petal version >"$log"
rpm -e petal-client >"$log" 2>&1
rpm -i --nodeps "$rpm" >"$log" 2>&1
[ "$(stat -c '%U %G %a' /etc/petal/petal.toml)" = "root petal 640" ]
start
load --check
rpm -U --nodeps --force "$rpm" >"$log" 2>&1
load --check
stop
rpm -e petal >"$log" 2>&1
said "still in /var/lib/petal"
kept
[ ! -e /usr/bin/petal ]
echo "petal's packages install, upgrade, run and uninstall correctly" >&2
