#!/bin/sh
# Prints petal's version and the time of its commit (seconds since 1970). A commit after
# v0.4 is 0.5~dev<time>.<commit>, which dpkg and rpm sort between 0.4 and 0.5.
set -eu
cd "$(dirname "$0")/.."
# `git archive` fills this in: a source archive knows its version without git.
facts='$Format:%H %ct %(describe:tags=true,match=v[0-9]*)$'
changed=
case $facts in
'$'*)
	format=${facts#*:}
	# Root may install what another user has cloned.
	git() { command git -c safe.directory="$PWD" "$@" 2>/dev/null; }
	if facts=$(git log -1 --format="${format%?}"); then
		git diff --quiet HEAD || changed=.dirty
	else
		facts="unknown 0"
	fi
	;;
esac
read -r commit seconds tag <<.
$facts
.
tag=${tag:-v0.4-0-g} # petal 0.1 (46ce3d5), 0.2 (430552f), 0.3 (bb2eeb9c) and 0.4 (02d70c5a) have no tags
version=${tag#v}
case $version in
*-*-g*)
	version=${version%-*-g*}
	last=${version##*[!0-9]}
	version=${version%"$last"}$((last + 1))~dev$(date -u -d "@$seconds" +%Y%m%d%H%M%S).$(printf %.7s "$commit")
	;;
esac
echo "$(echo "$version" | tr - '~')$changed $seconds"
