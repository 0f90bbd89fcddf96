#!/bin/bash
# Installs bin/petal and its supporting files below $DESTDIR. The packages are built from
# the resulting tree, so a file added here is packaged too. CLIENT=1 leaves out the service.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${DESTDIR:=}" "${PREFIX:=/usr/local}" "${PETAL:=bin/petal}" "${CLIENT:=}"
PREFIX=${PREFIX/#\~\//$HOME/} # not every shell expands make's PREFIX=~/.local
doc=$PREFIX/share/doc/petal

# put MODE SOURCE DESTINATION
put() { install -D -m "$1" "$2" "$DESTDIR$3"; }
# made MODE DESTINATION: installs standard input as a file. The install of the Rust coreutils cannot replace a file from a pipe.
made() { cat >"$scratch" && put "$1" "$scratch" "$2"; }
scratch=$(mktemp)
trap 'rm -f "$scratch"' EXIT

put 755 "$PETAL" "$PREFIX/bin/petal"
"$PETAL" man | sed "s|/usr/share/doc/petal|$doc|" | gzip -9n | made 644 "$PREFIX/share/man/man8/petal.8.gz"
"$PETAL" completion bash | made 644 "$PREFIX/share/bash-completion/completions/petal"
for dir in site-functions vendor-completions; do # the second is Debian's
	"$PETAL" completion zsh | made 644 "$PREFIX/share/zsh/$dir/_petal"
done
"$PETAL" completion fish | made 644 "$PREFIX/share/fish/vendor_completions.d/petal.fish"

# unit NAME [TARGET]: installs a systemd unit, which TARGET always starts
unit() {
	local dir=$PREFIX/lib/systemd/system
	sed -e "s|/usr/bin/petal|$PREFIX/bin/petal|" -e "s|/usr/share/doc/petal|$doc|" "packaging/$1" | made 644 "$dir/$1"
	[ $# = 1 ] || { install -d "$DESTDIR$dir/$2.wants" && ln -sf "../$1" "$DESTDIR$dir/$2.wants/"; }
}
etc=true
if [ -z "$DESTDIR" ] && [ ! -w /etc ]; then
	etc=false
	echo "/etc is not writable, so petal.toml and the settings for ufw and multipath are left out. \`petal node serve --dir DIR\` needs none of them." >&2
fi

# For a host. petal attach adds the exceptions from multipath's blacklist where they are needed.
unit petal-attach.service remote-fs.target
unit petal-paths.timer timers.target
unit petal-paths.service
put 644 packaging/petal.rules "$PREFIX/lib/udev/rules.d/66-petal.rules"
if $etc && [ ! -e "$DESTDIR/etc/multipath/conf.d/petal-client.conf" ]; then
	sed -e '1s/petal\.conf/petal-client.conf/' -e '/^blacklist_exceptions {/,/^}/d' packaging/multipath/petal.conf |
		made 644 /etc/multipath/conf.d/petal-client.conf
fi

# For a node.
if [ -z "$CLIENT" ]; then
	unit petal.service
	unit petal-pace.service
	unit petal-unlock.service
	unit petal-smart.service
	unit petal-smart.timer
	put 644 packaging/sysusers.conf "$PREFIX/lib/sysusers.d/petal.conf"
	put 644 packaging/tmpfiles.conf "$PREFIX/lib/tmpfiles.d/petal.conf"
	put 644 packaging/firewalld.xml "$PREFIX/lib/firewalld/services/petal.xml"
	if $etc; then
		put 644 packaging/ufw "/etc/ufw/applications.d/petal"
		[ -e "$DESTDIR/etc/petal/petal.toml" ] || put 640 packaging/petal.toml /etc/petal/petal.toml
	fi
fi

# For Prometheus and Grafana, wherever these run.
for file in alerts.yml grafana.json; do
	put 644 "packaging/monitoring/$file" "$PREFIX/share/petal/monitoring/$file"
done

# For hosts without petal-client.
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
