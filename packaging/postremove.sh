#!/bin/sh
# Runs after a removal (deb: remove, purge; rpm: 0). It never deletes data.
set -e
case $1 in
remove | purge | 0) ;;
*) exit 0 ;;
esac
[ ! -d /run/systemd/system ] || systemctl daemon-reload
[ "$1" != remove ] || exit 0
if [ "$1" = purge ]; then # the other files that petal setup wrote, except node-key.json, which encrypted data needs
	rm -f /etc/petal/petal.toml.* /etc/systemd/system/petal.service.d/setup.conf /etc/systemd/system/petal.service.d/encryption.conf
	rm -rf /var/lib/petal-smart
	rmdir /etc/systemd/system/petal.service.d 2>/dev/null || true
fi
rmdir /var/lib/petal 2>/dev/null || [ ! -d /var/lib/petal ] || cat <<.
petal: the data is still in /var/lib/petal, on drives mounted there, and in any other bricks that petal.toml listed.
To delete it permanently, unmount and wipe those drives, remove them from /etc/fstab, and run:
    rm -r /var/lib/petal && userdel petal
.
