#!/bin/bash
# Installs bin/petal and its supporting files below $DESTDIR. The packages are built from
# the resulting tree, so a file added here is packaged too.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${DESTDIR:=}" "${PREFIX:=/usr/local}" "${PETAL:=bin/petal}"
PREFIX=${PREFIX/#\~\//$HOME/} # not every shell expands make's PREFIX=~/.local
doc=$PREFIX/share/doc/petal

# put MODE SOURCE DESTINATION
put() { install -D -m "$1" "$2" "$DESTDIR$3"; }
# made MODE DESTINATION: installs standard input as a file
made() { put "$1" /dev/stdin "$2"; }

put 755 "$PETAL" "$PREFIX/bin/petal"
"$PETAL" man | sed "s|/usr/share/doc/petal|$doc|" | gzip -9n | made 644 "$PREFIX/share/man/man8/petal.8.gz"
"$PETAL" completion bash | made 644 "$PREFIX/share/bash-completion/completions/petal"
for dir in site-functions vendor-completions; do # the second is Debian's
	"$PETAL" completion zsh | made 644 "$PREFIX/share/zsh/$dir/_petal"
done
"$PETAL" completion fish | made 644 "$PREFIX/share/fish/vendor_completions.d/petal.fish"

for unit in petal.service petal-unlock.service; do
	sed -e "s|/usr/bin/petal|$PREFIX/bin/petal|" -e "s|/usr/share/doc/petal|$doc|" "packaging/$unit" |
		made 644 "$PREFIX/lib/systemd/system/$unit"
done
put 644 packaging/sysusers.conf "$PREFIX/lib/sysusers.d/petal.conf"
put 644 packaging/tmpfiles.conf "$PREFIX/lib/tmpfiles.d/petal.conf"
put 644 packaging/firewalld.xml "$PREFIX/lib/firewalld/services/petal.xml"
if [ -n "$DESTDIR" ] || [ -w /etc ]; then
	put 644 packaging/ufw "/etc/ufw/applications.d/petal"
	[ -e "$DESTDIR/etc/petal/petal.toml" ] || put 640 packaging/petal.toml /etc/petal/petal.toml
else
	echo "/etc is not writable, so petal.toml and the profile for ufw are left out. \`petal serve --dir DIR\` needs neither." >&2
fi

# For Prometheus and Grafana, wherever these run.
for file in alerts.yml grafana.json; do
	put 644 "packaging/monitoring/$file" "$PREFIX/share/petal/monitoring/$file"
done

# Installed only as an example, because it is for hosts and also affects their other disks.
put 644 packaging/multipath/petal.conf "$doc/examples/multipath.conf"
put 644 packaging/copyright "$doc/copyright"
gzip -9nc CHANGELOG.md | made 644 "$doc/CHANGELOG.md.gz"

# The manual. Links are rewritten to the installed paths, and links to source code become plain text.
for page in README.md ARCHITECTURE.md docs/*.md docs/internals/*.md; do
	sed -E -e 's|\]\(((\.\./)*CHANGELOG\.md)[^)]*\)|](\1.gz)|g' \
		-e 's|\]\(\.\./packaging/multipath/petal\.conf\)|](../examples/multipath.conf)|g' \
		-e 's|\]\(\.\./packaging/monitoring|](../../../petal/monitoring|g' \
		-e 's#\[([^][]*)\]\((\.\./)*(appliance|cluster|journal|packaging|placement|target|tools)(/[^)]*)?\)#\1#g' "$page" |
		made 644 "$doc/$page"
done
for picture in docs/*.png; do put 644 "$picture" "$doc/$picture"; done
