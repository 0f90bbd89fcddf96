#!/bin/bash
# Checks for the Debian packages that `make test` needs. As root, it installs the missing ones;
# otherwise it lists them with the tests that will be skipped. Packages whose services claim
# drives or ports are not installed: see guest.sh.
set -u
# command package tests
needs=(
	"cc            gcc            make_race"
	"stdlib.h      libc6-dev      make_race"
	"iscsi-test-cu libiscsi-bin   TestConformance,TestLibiscsiTools"
	"qemu-img      qemu-utils     TestQEMU,TestFlippedBit,TestFormats"
	"block-iscsi   qemu-block-extra TestQEMU,TestFlippedBit,TestFormats"
	"strace        strace         TestBrickFails"
	"chromedriver  chromium-driver TestDashboard"
	"npm           npm            TestDashboardPages"
)
have() {
	case $1 in
	block-iscsi) compgen -G '/usr/lib*/qemu/block-iscsi.so' >/dev/null || compgen -G '/usr/lib/*/qemu/block-iscsi.so' >/dev/null ;; # a qemu-img module, not a command
	*.h) [ -e "/usr/include/$1" ] ;;
	*) command -v "$1" >/dev/null ;;
	esac
}
missing=()
for need in "${needs[@]}"; do
	read -r command package _ <<<"$need"
	have "$command" || missing+=("$package")
done
if [ ${#missing[@]} -gt 0 ] && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
	echo "installing ${missing[*]}" >&2
	(apt-get -q update && DEBIAN_FRONTEND=noninteractive apt-get -qy install --no-install-recommends "${missing[@]}") >/dev/null ||
		echo "apt-get failed" >&2
fi
for need in "${needs[@]}"; do
	read -r command package tests <<<"$need"
	have "$command" || echo "SKIPPED: $tests: no $command (apt install $package)" >&2
done
"$(dirname "$0")/guest.sh" fetch >/dev/null || echo "SKIPPED: TestKernel: guest.sh cannot fetch its packages" >&2
"$(dirname "$0")/axe.sh" fetch >/dev/null || echo "SKIPPED: TestDashboardPages: axe.sh cannot fetch axe-core" >&2
"$(dirname "$0")/prometheus.sh" fetch >/dev/null || echo "SKIPPED: TestAlertRules: prometheus.sh cannot fetch its package" >&2
exit 0
