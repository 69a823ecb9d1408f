#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The life of the packages on one machine under systemd: installation, every
# unit, an fstab mount, cron, logrotate, a reboot, an upgrade and removal.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require systemd-nspawn jq

db() { on db1 "$@"; }
sh_db() { db sh -ec "$1"; }
main_pid() { db systemctl show --value -p MainPID "$1"; }
root=$work/db1/root

step "installation starts an unprivileged node with backups and an archive"
create_machine 1
install_packages db1
expect tally db stat -c %U "/proc/$(main_pid tallyd)/task"
db tally set greeting hello
db tally config >"$work/config"
grep -E 'schedule.*0 2 \* \* \*' "$work/config"
grep -E 'max_bytes.*(4G|4294967296)' "$work/config"
eventually sh_db 'tally archive cat | grep greeting'
expect '' db journalctl -q -p warning -u tallyd
expect 644 db stat -c %a /usr/share/doc/tallyfs/HISTORY.md
[ "$(db systemctl show --value -p MemoryMax tallyd)" != infinity ] || fail "no memory limit"
expect_status 0 db systemd-analyze verify --man=no tallyd.service tallyd@a.service \
	tallyfs@mnt.service tally-mirror@a.service tally-drill.timer
[ ! -s "$work/err" ] || fail "$(cat "$work/err")"

step "only members of the group can use the socket"
db useradd alice
expect_status 3 db runuser -u alice -- tally --timeout 1 get greeting
db adduser alice tally
expect hello db runuser -u alice -- tally get greeting

step "a program links with the packaged library"
# shellcheck disable=SC2046 # a list of options
cc -o "$root/root/counter" "$root/usr/share/doc/tallyfs/examples/c/counter.c" \
	-idirafter "$root/usr/include" $(PKG_CONFIG_SYSROOT_DIR=$root \
	PKG_CONFIG_LIBDIR=$(echo "$root"/usr/lib/*/pkgconfig) pkg-config --keep-system-libs --libs tally)
expect 1 db ./counter visits

step "fstab and tallyfs@.service mount the store"
documented db1 mount
expect hello db cat /srv/tally/keys/greeting
db runuser -u alice -- sh -c 'echo mine >/srv/tally/keys/alice'
expect mine db runuser -u alice -- tally get alice
db mkdir /srv/unit
db systemctl enable --now tallyfs@srv-unit
expect hello db cat /srv/unit/keys/greeting

step "tally-mirror@.service follows a prefix, and starts without the daemon"
mkdir -p "$root/etc/tally/mirror"
cat >"$root/etc/tally/mirror/site.conf" <<'END'
PREFIX=web/site
DIRECTORY=/srv/site
OPTIONS="--reload 'cp /srv/site/conf /run/loaded' --health 'test -s /run/loaded' --rollout 1"
END
db tally set web/site/conf one
db systemctl start tally-mirror@site
expect one db cat /srv/site/conf
eventually db grep one /run/loaded
db tally set web/site/conf two
db tally rollout web/site --wait
expect two db cat /run/loaded
db systemctl stop tallyd
db systemctl restart tally-mirror@site
expect two db cat /srv/site/conf
db systemctl start tallyd
db systemctl stop tally-mirror@site
db rm -r /etc/tally/mirror /var/lib/tally-mirror

step "the drill is scheduled, and restores the archive and a backup"
expect active db systemctl is-active tally-drill.timer
db systemctl list-timers tally-drill.timer | grep '^Sun .*tally-drill.service'
db systemctl start tally-drill.service
db tally backup new first
db systemctl start tally-drill.service
db grep -E '^tally_backup_drill_last_success_timestamp_seconds [1-9]' /srv/tally/metrics/prometheus

step "cron gets the example job"
sh_db 'mkdir -p /mnt/offsite/tally && touch -d "40 days ago" /mnt/offsite/tally/tally-old.backup'
sh_db 'sed "s/^0 2 /* * /" /usr/share/tallyfs/cron/crontab >/etc/cron.d/tally'

step "an instance has its own configuration, data and socket"
documented db1 instance
eventually db tally -s /run/tally-test/tally.sock health
db tally -s /run/tally-test/tally.sock set instance test
expect_status 1 db tally get instance
db tally -s /run/tally-test/tally.sock backup new own
db test -d /var/backups/tally/test

step "logrotate makes the daemon reopen its log"
db sed -i 's/#output:/output:/' /etc/tally/tally.yaml
db systemctl restart tallyd
eventually db test -s /var/log/tally/tallyd.log
pid=$(main_pid tallyd)
db logrotate --force /etc/logrotate.conf
db test -s /var/log/tally/tallyd.log.1
db tally reload
eventually db test -s /var/log/tally/tallyd.log
expect "$pid" main_pid tallyd

step "a reload reports a mistake in the settings, and the daemon continues"
sh_db 'echo "max_stor_bytes: 1G" >>/etc/tally/tally.yaml'
expect_status 1 db systemctl reload tallyd
db sed -i /^max_stor_bytes/d /etc/tally/tally.yaml
db systemctl reload tallyd tallyd@test
expect "$pid" main_pid tallyd

step "systemd restarts a crashed daemon"
db systemctl kill -s KILL tallyd
eventually db tally health
expect hello db cat /srv/tally/keys/greeting

step "the cron job has stored a restorable copy and deleted the old one"
eventually db test ! -e /mnt/offsite/tally/tally-old.backup
db rm /etc/cron.d/tally
copies=("$root"/mnt/offsite/tally/*.backup)
db tally restore --from "${copies[0]#"$root"}" --data-dir /root/restored

step "everything returns after a reboot"
power_off db1 RTMIN+4
boot db1
eventually db tally health
expect hello db cat /srv/tally/keys/greeting
expect hello db cat /srv/unit/keys/greeting
expect active db systemctl is-active tallyd@test

step "an upgrade restarts the daemons, and retains settings and open files"
mkdir "$root/root/new"
version=$(dpkg-deb --field "$cache"/packages/tallyd_*.deb Version)
repackage "$root/root/new"
pid=$(main_pid tallyd) instance_pid=$(main_pid tallyd@test)
sh_db 'exec 3>>/srv/tally/keys/open; echo before >&3
	apt-get install ./new/*.deb 3>&-
	echo after >&3'
expect "$version+1" db dpkg-query -W -f "\${Version}" tallyd
[ "$(main_pid tallyd)" != "$pid" ] || fail "tallyd was not restarted"
[ "$(main_pid tallyd@test)" != "$instance_pid" ] || fail "tallyd@test was not restarted"
expect $'before\nafter' db tally get open
db grep '^  output:' /etc/tally/tally.yaml

step "the Python module finds the node"
db python3 -c 'import tallyfs; tallyfs.Client().set("language", "python")'
expect python db tally get language

step "removal stops everything, and even purging retains the data"
db umount /srv/tally
db apt-get remove tallyd tallyfs libtally0 libtally-dev python3-tallyfs
db test ! -e /usr/lib/python3/dist-packages/tallyfs
expect '' db systemctl list-units --no-legend --state=active 'tally*.service' 'tally*.timer'
expect_status 1 db grep fuse.tallyfs /proc/self/mounts
db logrotate /etc/logrotate.conf
db apt-get purge tallyd tallyfs
db test ! -e /etc/tally
install_packages db1
expect hello db tally get greeting
db tally backup list | grep first
