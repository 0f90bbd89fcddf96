#!/bin/bash
# Installs bin/petal with all that belongs to it below $DESTDIR. The packages are made of
# the tree that this makes: what is new here is in them, too.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${DESTDIR:=}" "${PREFIX:=/usr/local}" "${PETAL:=bin/petal}"

# put MODE SOURCE DESTINATION
put() { install -D -m "$1" "$2" "$DESTDIR$3"; }
# made MODE DESTINATION: a file of what comes in
made() { put "$1" /dev/stdin "$2"; }

put 755 "$PETAL" "$PREFIX/bin/petal"
"$PETAL" man | gzip -9n | made 644 "$PREFIX/share/man/man8/petal.8.gz"
"$PETAL" completion bash | made 644 "$PREFIX/share/bash-completion/completions/petal"
for dir in site-functions vendor-completions; do # the second is Debian's
	"$PETAL" completion zsh | made 644 "$PREFIX/share/zsh/$dir/_petal"
done
"$PETAL" completion fish | made 644 "$PREFIX/share/fish/vendor_completions.d/petal.fish"

sed "s|/usr/bin/petal|$PREFIX/bin/petal|" packaging/petal.service | made 644 "$PREFIX/lib/systemd/system/petal.service"
put 644 packaging/sysusers.conf "$PREFIX/lib/sysusers.d/petal.conf"
put 644 packaging/tmpfiles.conf "$PREFIX/lib/tmpfiles.d/petal.conf"
put 644 packaging/firewalld.xml "$PREFIX/lib/firewalld/services/petal.xml"
put 644 packaging/ufw "/etc/ufw/applications.d/petal"
[ -e "$DESTDIR/etc/petal/petal.toml" ] || put 640 packaging/petal.toml /etc/petal/petal.toml

# For Prometheus and Grafana, wherever these run.
for file in alerts.yml grafana.json; do
	put 644 "packaging/monitoring/$file" "$PREFIX/share/petal/monitoring/$file"
done

# An example, since it is for hosts, and changes how they treat other disks, too.
put 644 packaging/multipath/petal.conf "$PREFIX/share/doc/petal/examples/multipath.conf"
put 644 packaging/copyright "$PREFIX/share/doc/petal/copyright"
gzip -9nc CHANGELOG.md | made 644 "$PREFIX/share/doc/petal/CHANGELOG.md.gz"
