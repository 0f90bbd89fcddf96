#!/bin/sh
# Runs before a removal (deb: remove; rpm: 0). Before an upgrade there is nothing to do.
set -e
case $1 in
remove | 0) [ ! -d /run/systemd/system ] || { systemctl disable --now petal && systemctl stop petal-unlock; } ;;
esac
