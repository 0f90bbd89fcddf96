#!/bin/bash
# Stands between the plugin and the program petal.real in the same directory. It records the commands, and kills one if
# the file "countdown" says so. The file "detached" makes attach and detach do nothing, for tests without a guest.
dir=${0%/*}
echo "$1 $2" >>"$dir/commands"
if [ -e "$dir/detached" ] && [[ $1 = attach || $1 = detach ]]; then
	echo '[]'
	exit
fi
if [ -e "$dir/countdown" ]; then
	read -r left <"$dir/countdown"
	echo $((left - 1)) >"$dir/countdown"
fi
[ "${left:-}" = 1 ] || exec "$dir/petal.real" "$@"

# Other commands make one change, so the worst moment is after it and before the answer. These two have many steps, and
# are killed as soon as the number of sessions changes.
if [[ $1 = attach || $1 = detach ]]; then
	before=$(echo /sys/class/iscsi_session/*)
	"$dir/petal.real" "$@" >/dev/null 2>&1 &
	while sessions=(/sys/class/iscsi_session/*) && [ "${sessions[*]}" = "$before" ] && kill -0 $! 2>/dev/null; do
		read -rt 0.02 <>/run/never
	done
	kill -KILL $! 2>/dev/null
	wait $! 2>/dev/null
else
	"$dir/petal.real" "$@" >/dev/null 2>&1
fi
echo "$1 $2" >>"$dir/killed"
read -r mode <"$dir/kill"
[ "$mode" = task ] && kill -KILL $PPID
kill -KILL $$
