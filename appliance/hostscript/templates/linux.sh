#!/bin/sh
# Connects this machine to its petal disks. Run it as root. It needs open-iscsi and multipath-tools.
# It can be run again at any time, and writes to no disk. It contains a CHAP secret: delete it afterwards.
(
set -eu
PATH=$PATH:/usr/sbin:/sbin

{{template "sh data" .}}

running() { grep -qsx "$1" /proc/[0-9]*/comm; }

start_service() {
  if [ -d /run/systemd/system ]; then
    systemctl --quiet enable --now "$1"
  elif ! running "$1"; then
    "$1"
    warn "started $1. This machine has no systemd, so make sure that $1 also starts at boot."
  fi
}

# multipath_setting SECTION KEY prints the value that this machine has, if it has one.
multipath_setting() { multipath -t 2>/dev/null | sed -n "/^$1 {/,/^}/{ s/\"//g; s/^[[:space:]]*$2 //p; }"; }

sets_find_multipaths() { grep -qs '^[^#!]*find_multipaths[[:space:]]' "$1"; }

# Without find_multipaths, the multipathd of some distributions takes every disk, and local file systems then fail to mount
# at boot. That matters if this script starts multipathd, or if an earlier script has made that setting in $conf.
# choose_disks sets keep=true if the setting must be in $conf, because the administrator's files lack it.
choose_disks() {
  keep=false
  if running multipathd && ! sets_find_multipaths "$conf"; then return; fi
  if [ ! -s /etc/multipath.conf ]; then # Red Hat's multipathd does not start without this file
    printf '# Only the disks in /etc/multipath/wwids get a map; see multipath -a.\ndefaults {\n\tfind_multipaths strict\n}\n' >/etc/multipath.conf
  fi
  for file in /etc/multipath.conf "${conf%/*}"/*.conf; do
    if [ "$file" = "$conf" ] || ! sets_find_multipaths "$file"; then continue; fi
    if sets_find_multipaths "$conf"; then
      warn "$conf no longer sets find_multipaths for all disks; check the setting in $file." \
        "Existing maps stay, but any new disk that this script does not name may need 'multipath -a'."
    fi
    return
  done
  if sets_find_multipaths "$conf" || multipath_setting defaults find_multipaths | grep -qxE 'no|off|greedy'; then
    keep=true
    warn "$conf sets 'find_multipaths yes' for all disks, so that multipathd leaves local disks alone." \
      "To choose for yourself, set find_multipaths in /etc/multipath.conf, and run this script again."
  fi
}

configure_multipath() {
  conf=/etc/multipath/conf.d/petal.conf
  choose_disks
  exceptions='' # a blacklist that names a petal disk, such as the one from which this machine boots, must stay in force
  if { multipath_setting blacklist wwid; multipath_setting blacklist vendor; } | grep -q -e 6025045 -e PETAL; then
    exceptions='/^blacklist_exceptions/,/^}/d'
  fi
  interval=$(multipath_setting defaults polling_interval)
  [ "${interval:-0}" -gt 0 ] || interval=5
  checks=$((({{.NoPath}} + interval - 1) / interval))
  [ "$checks" -gt {{.Checks}} ] || checks={{.Checks}}
  mkdir -p "${conf%/*}"
  sed "/no_path_retry/s/{{.Checks}}/$checks/; $exceptions" >"$conf.new" <<'END'
{{template "multipath.conf" .Settings}}END
  if $keep; then printf 'defaults {\n\tfind_multipaths yes\n}\n' >>"$conf.new"; fi
  if [ -f "$conf" ] && [ "$(cat "$conf")" = "$(cat "$conf.new")" ]; then
    rm "$conf.new"
    return
  elif [ -f "$conf" ]; then
    cp "$conf" "$conf.old"
    warn "replaced $conf. The previous settings are in $conf.old."
  fi
  mv "$conf.new" "$conf"
  if running multipathd; then multipathd reconfigure >/dev/null; fi
}

# The section overrides takes precedence over petal's settings, and concerns other arrays too.
check_overrides() {
  checks=$(multipath_setting overrides no_path_retry)
  if [ -n "$checks" ] && [ "$checks" != queue ] && { [ "$checks" = fail ] || [ $((checks * interval)) -lt {{.NoPath}} ]; }; then
    warn "the section overrides of multipath.conf sets no_path_retry to $checks, so I/O does not wait {{.NoPath}} s for a path." \
      "Move that setting to the devices that need it."
  fi
}

# A registered disk gets a multipath device even while it has only one path.
register_disk() { multipath -a "3$2" >/dev/null || fail "multipath does not accept disk $1. See 'multipath -v3 -a 3$2'."; }

# A new node record inherits iscsid.conf, whose settings may be meant for another array.
configure_target() {
  target=$1 user=$2 secret=$3 mutual=$4
  shift 4
  for portal; do
    if ! record=$(iscsiadm -m node -T "$target" -p "$portal" 2>/dev/null); then
      iscsiadm -m node -T "$target" -p "$portal" -o new >/dev/null
      iscsiadm -m node -T "$target" -p "$portal" -o update -n node.session.nr_sessions -v 1
      record=$(iscsiadm -m node -T "$target" -p "$portal")
    fi
    expected=$(say "$record" | sed -n 's/^node.session.auth.username_in = //p' | sed -n 1p)
    if [ -z "$mutual" ] || { [ "$expected" != "$mutual" ] && [ "$expected" != '<empty>' ]; }; then # the login would fail
      iscsiadm -m node -T "$target" -p "$portal" -o update -n node.session.auth.username_in -v '' -n node.session.auth.password_in -v ''
    fi
  done
  set -- # without an account of the host, keep the one that the administrator may have set
  if [ -n "$user" ]; then
    set -- -n node.session.auth.authmethod -v CHAP -n node.session.auth.username -v "$user"
  fi
  for setting in node.leading_login=No node.session.scan=auto node.session.reopen_max=0; do # old versions lack some of these
    case $record in *"${setting%=*} = "*) set -- "$@" -n "${setting%=*}" -v "${setting#*=}" ;; esac
  done
  iscsiadm -m node -T "$target" -o update "$@" -n node.startup -v automatic \
    -n node.session.timeo.replacement_timeout -v {{.Replacement}} \
    -n 'node.conn[0].timeo.noop_out_interval' -v {{.Ping}} -n 'node.conn[0].timeo.noop_out_timeout' -v {{.Ping}}
  if [ -n "$user" ]; then store_secret; fi
}

# iscsiadm takes a secret only as an argument, which every user can see. So the shell writes it into the records of $target itself.
store_secret() {
  stored=false
  for root in /etc/iscsi/nodes /var/lib/iscsi/nodes; do
    for file in "$root/$target"/* "$root/$target"/*/*; do
      [ -f "$file" ] || continue
      rm -f "$root.new" # the draft lies outside $root, all of whose files iscsiadm reads
      (umask 077 && sed '/^node\.session\.auth\.password *=/d' "$file" >"$root.new")
      say "node.session.auth.password = $secret" >>"$root.new"
      mv "$root.new" "$file"
      stored=true
    done
  done
  $stored || fail "iscsiadm keeps the records of $target neither in /etc/iscsi/nodes nor in /var/lib/iscsi/nodes."
}

# sessions TARGET counts the sessions that work. A session with a dead node remains, and keeps trying to reconnect.
sessions() {
  for session in /sys/class/iscsi_session/session*; do
    if grep -qsx LOGGED_IN "$session/state"; then cat "$session/targetname"; fi
  done | grep -cxF -e "$1" || true
}

# A login at the address of a machine that no longer exists delays each boot.
check_portals() {
  target=$1
  shift 4
  iscsiadm -m node | while read -r known name; do
    known=${known%,*}
    if [ "$name" = "$target" ] && ! printf '%s\n' "$@" | grep -qxF -e "$known"; then
      node="iscsiadm -m node -T $target -p $known"
      warn "this machine also logs in at $known, which this script does not use. If no node has that address any more, run '$node --logout; $node -o delete'."
    fi
  done
}

# iscsid reconnects a session with the secret of its first login, even if the node record has changed.
check_secret() {
  for session in /sys/class/iscsi_session/session*; do
    if [ -n "$2" ] && [ -e "$session" ] && [ "$(cat "$session/targetname")" = "$1" ] && [ "$(cat "$session/password")" != "$3" ]; then
      warn "a session with $1 lacks the current CHAP secret, and will not survive a lost connection." \
        "Unmount its disks, log out with 'iscsiadm -m node -T $1 --logout', and run this script again."
      status=1
      return
    fi
  done
}

check_wait() {
  for session in /sys/class/iscsi_session/session*; do
    if grep -qsxF -e "$1" "$session/targetname" && read -r seconds <"$session/recovery_tmo" && [ "$seconds" -ge 0 ] && [ "$seconds" -lt {{.Wait}} ]; then
      warn "a session with $1 resends writes on another path after $seconds s. With less than {{.Wait}} s, its disks are not safe to use." \
        "Raise fast_io_fail_tmo in the section overrides of multipath.conf, and run 'multipathd reconfigure'."
      status=1
      return
    fi
  done
}

# The logins run concurrently, because a portal that does not answer delays a login by two minutes.
log_in() {
  target=$1
  shift 4
  if [ "$(sessions "$target")" -gt 0 ]; then iscsiadm -m node -T "$target" --rescan >/dev/null || true; fi
  for portal; do # the status 15 means that the session exists
    { said=$(iscsiadm -m node -T "$target" -p "$portal" --login 2>&1) || [ $? = 15 ] || warn "$said"; } &
  done
}

find_map() {
  device='' paths=0
  for map in /sys/block/dm-*; do
    if [ -r "$map/dm/uuid" ] && read -r uuid <"$map/dm/uuid" && [ "$uuid" = "mpath-3$1" ] && read -r name <"$map/dm/name" && [ -b "/dev/mapper/$name" ]; then
      device=/dev/mapper/$name
      for path in "$map"/slaves/*; do
        if grep -qsx running "$path/device/state"; then paths=$((paths + 1)); fi
      done
    fi
  done
}

name_device() {
  have=$(sessions "$3") seconds=0
  while find_map "$2" && [ "$paths" -lt "$have" ] && [ $((seconds += 1)) -le 60 ]; do sleep 1; done
  if [ "$have" -gt 0 ] && [ -z "$device" ]; then warn "disk $1 has no multipath device. 'multipath -v3' shows whether a blacklist excludes it."; fi
  report "$1" "$device" "$paths" "$4"
}

[ "$(id -u)" = 0 ] || fail "run this script as root."
for program in iscsiadm multipath multipathd; do
  command -v $program >/dev/null ||
    fail "$program is missing. Run 'apt install open-iscsi multipath-tools' or 'dnf install iscsi-initiator-utils device-mapper-multipath'."
done
modprobe -qa iscsi_tcp dm-multipath dm-service-time scsi_dh_alua || true # they may be part of the kernel
start_service iscsid
check_initiator "$(sed -n 's/^ *InitiatorName *= *//p' /etc/iscsi/initiatorname.iscsi | sed -n 's/ *$//; $p')"
if [ -d /run/systemd/system ]; then # this unit logs in at boot; its name depends on the distribution
  systemctl --quiet enable open-iscsi 2>/dev/null || systemctl --quiet enable iscsi || warn "cannot enable the logins at boot."
fi
configure_multipath
check_overrides
each_disk register_disk
start_service multipathd
each_target configure_target
say "Logging in. This takes two minutes if a portal does not answer."
each_target log_in
wait
{{- if .Proxmox}}
say "Run this script on every machine of the Proxmox cluster. To use an empty disk as shared storage, then run on one machine:"
say "  pvcreate DEVICE && vgcreate petal DEVICE && pvesm add lvm petal --vgname petal --shared 1 --content images"
{{- end}}
each_target check_portals
each_disk name_device
each_target check_secret
each_target check_wait
exit $status
)
