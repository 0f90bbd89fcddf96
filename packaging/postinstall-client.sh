#!/bin/sh
# Runs after an installation or an upgrade of petal-client. It never restarts petal-attach.service, because that would
# detach disks. For the same reason, removing the package stops nothing.
set -e
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
systemctl --no-block start petal-attach.service petal-paths.timer
if systemctl --quiet is-active multipathd; then
	systemctl reload multipathd
fi
