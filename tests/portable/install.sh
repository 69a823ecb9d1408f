#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The commands of doc/INSTALL.md install the tarball under systemd, on minimal
# machines without a package of ours or its dependencies: a cluster, the units of
# a mount and a mirror, an upgrade and the removal.
# shellcheck disable=SC2016 # the machine's shell expands its commands
set -eu
uses_build=yes
. "${top_srcdir:?}/tests/ship/lib.sh"
require systemd-nspawn jq

# run MACHINE SCRIPT: with the PATH of a login shell.
run() { on "$1" sh -lec "$2"; }

# add_tools MACHINE: the programs that the setup commands need from the host.
add_tools() {
	local root=$work/$1/root library
	install -m 755 "$(command -v openssl)" /usr/bin/jq "$root/usr/bin"
	install -D -m 644 /etc/ssl/openssl.cnf "$root/usr/lib/ssl/openssl.cnf"
	for library in $(ldd /usr/bin/jq | awk '/libjq|libonig/ { print $3 }'); do
		cp "$library" "$root$library"
	done
}

step "two nodes form a cluster"
for n in 1 2 3; do
	create_machine $n
	cp "${TEST_TARBALL:?run contrib/check portable}"{,.sha256} "$work/db$n/root/root"
done
for name in db1 db2; do
	documented $name tarball
	eventually run $name 'tally health'
done
expect tally run db1 'stat -c %U /proc/$(systemctl show --value -p MainPID tallyd)/task'
expect '' on db1 journalctl -q -p warning -u tallyd
run db1 'tally set site/conf one'
# Like sudo on RHEL, `on` has no /usr/local in its PATH.
for name in db1 db2; do add_tools $name; done
on db1 /usr/local/sbin/tallyd-setup init db1 db2
on db1 /usr/local/sbin/tallyd-setup invite | on db2 /usr/local/sbin/tallyd-setup join
expect one run db2 'tally get site/conf'
run db1 'tally backup create first && systemctl start tally-drill.service'
on db2 sh -c 'echo "misspelled: 1" >>/etc/tally/tally.yaml'
refused 2 misspelled run db2 'tallyd --check-config'

step "fstab mounts the store"
documented db1 mount
expect one on db1 cat /srv/tally/keys/site/conf

step "a host without a node mounts and mirrors"
on db1 sed -i 's/#private: 127.0.0.1/private: 0.0.0.0/' /etc/tally/tally.yaml
on db1 systemctl restart tallyd
eventually run db1 'tally health'
run db3 'tar -xf tallyfs-*.tar.gz && tallyfs-*/install && mkdir -p /etc/tally/mirror /srv/unit'
expect_status 2 on db3 getent passwd tally
run db1 'tally key create host' | run db3 'umask 077; cat >/etc/tally/key'
etc=$work/db3/root/etc/tally
printf '%s\n' TALLY_URL=https://db1:8081 TALLY_KEY=/etc/tally/key TALLY_CA=/etc/tally/ca.pem |
	tee "$etc/mirror/site.conf" >"$etc/client.conf"
printf '%s\n' PREFIX=site DIRECTORY=/srv/site >>"$etc/mirror/site.conf"
on db1 cat /etc/tally/ca.pem >"$etc/ca.pem"
on db3 systemctl enable --now tallyfs@srv-unit tally-mirror@site
expect one on db3 cat /srv/site/conf
run db3 'echo two >/srv/unit/keys/site/conf'
eventually on db3 grep two /srv/site/conf

step "an upgrade retains the settings, and disturbs no running program"
pid=$(on db1 systemctl show --value -p MainPID tallyd)
expect_status 0 run db1 'tallyfs-*/install --server'
expect_match 'Restart it on one node at a time'
expect "$pid" on db1 systemctl show --value -p MainPID tallyd
on db1 grep '^  private:' /etc/tally/tally.yaml
expect two on db1 cat /srv/tally/keys/site/conf

step "a damaged copy or a full disk replaces nothing"
inodes() { on db3 find /usr/local -type f -printf '%i %p\n' | sort; }
installed=$(inodes)
run db3 'cp -a tallyfs-*/ damaged && truncate -s 1M damaged/sbin/tallyd'
refused 1 'incomplete or damaged' run db3 damaged/install
refused 1 'unset DESTDIR' run db3 'DESTDIR=/tmp tallyfs-*/install'
on db3 mount -t tmpfs -o size=1M none /usr/local/sbin
refused 1 'nothing was replaced' run db3 'tallyfs-*/install'
expect '' on db3 ls /usr/local/sbin
on db3 umount /usr/local/sbin
expect "$installed" inodes

step "removal stops everything, and retains the data"
on db1 umount /srv/tally
for name in db3 db1; do
	run $name 'tallyfs-*/install --remove'
	expect '' on $name systemctl list-units --no-legend --state=active 'tally*.service' 'tally*.timer'
	expect '' on $name find /usr/local /usr/sbin /etc/systemd -path '*tally*'
done
documented db1 tarball
eventually run db1 'tally get site/conf | grep two'

step "the setup commands connect a client"
create_machine 4
cp "$TEST_TARBALL"{,.sha256} "$work/db4/root/root"
documented db4 tarball
for name in db3 db4; do add_tools $name; done
on db4 /usr/local/sbin/tallyd-setup init db4
run db4 'tally backup verify --archive'
run db3 'rm -r /etc/tally; tallyfs-*/install'
on db4 /usr/local/sbin/tallyd-setup invite --client db3 --backups |
	on db3 /usr/local/sbin/tallyfs-setup /srv/unit
run db3 'echo cron >/srv/unit/backups/new; tally backup verify cron'
run db3 'tallyfs-*/install --remove; rm -r /etc/tally'

step "a node runs without systemd"
# hidden COMMAND: run it on db3 where systemd seems to be absent.
hidden() { on db3 unshare --mount sh -lec "mount -t tmpfs none /run/systemd; $1"; }
refused 1 'Without systemd' hidden 'tallyfs-*/install --server'
hidden 'tallyfs-*/install'
documented db3 no-systemd-once
on db3 sh -ec "$(doc_block no-systemd-start)" 2>"$work/tallyd.log" &
eventually run db3 'tally set a 1'
run db3 'tally backup create first && test -d /var/backups/tally/backups'
run db3 'tallyd -c /etc/tally/tally.yaml --check-config >/dev/null'
refused 1 'systemd is not running' hidden 'tallyd-setup init'
on db3 test ! -e /etc/tally/conf.d
expect_status 0 hidden 'tallyfs-*/install --remove'
expect_match 'nothing was stopped'

step "a package is not shadowed"
on db3 touch /usr/bin/tallyfs
refused 1 'a package has installed' run db3 'tallyfs-*/install'
