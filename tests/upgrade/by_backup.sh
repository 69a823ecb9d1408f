#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Three machines with the packages of 0.10.0 move to those of this source tree, with
# the commands of "Upgrading from 0.10.0" in doc/OPERATIONS.md. TEST_PACKAGES=DIR
# uses the output of `make deb` instead of compiling this tree again.
# shellcheck disable=SC2016 # the machine's shell expands its commands
set -eu
release_0_10_0=79565bbc985981f8b5b643853a0f51b61c7d4961

# This needs the network, which tests/ship/lib.sh takes away.
prepare() {
	local out=${top_srcdir:?}/build-check
	if [ "$EUID" -ne 0 ] || ! grep -qs '^12\.' /etc/debian_version; then
		echo "needs root on Debian 12, whose packages the machines have"
		exit 77
	fi
	old_packages=$("$top_srcdir/tests/upgrade/build-commit" packages $release_0_10_0) || {
		set -- $?
		echo "$old_packages"
		exit "$1"
	}
	mkdir -p "$out/ship" "$out/upgrade"
	if [ -z "${TEST_PACKAGES:-}" ]; then
		env -C "$out/upgrade" "$top_srcdir/configure" --quiet
		DEB_BUILD_OPTIONS="noopt ${DEB_BUILD_OPTIONS:-}" make -s -C "$out/upgrade" deb
	fi
	export old_packages TEST_PACKAGES=${TEST_PACKAGES:-$out/upgrade/deb} TEST_CACHE=$out/ship/cache
	env -C "$out/ship" "$top_srcdir/tests/ship/prepare" --for "$old_packages" "$TEST_PACKAGES"
}

[ $$ -eq 1 ] || prepare
uses_build=yes
. "$top_srcdir/tests/ship/lib.sh"
. "$top_srcdir/tests/guides/runbook"
require systemd-nspawn jq

nodes=(db1 db2 db3)
host() { on "$1" sh -ec "$2"; }

copy_secret_to() {
	on db1 cat /var/lib/tally/secret >"$work/$1/root/root/secret"
}

# Print what must be the same afterwards.
contents() {
	host "$1" 'for tenant in default shop; do
			tally -t $tenant dump | grep "\"key\":"
		done
		tally blob get images/base - | sha256sum
		tally --json key list | grep -o "\"id\":\"[0-9a-f]*\"" | sort
		tally --json -t shop limits | grep -o "max_limits.*"'
}

install_0_10_0() {
	local n
	for n in 1 2 3; do
		create_machine $n
		configure_apt db$n
		mkdir "$work/db$n/root/root/"{old,new}
		cp "$old_packages"/*.deb "$work/db$n/root/root/old"
		cp "$TEST_PACKAGES"/*.deb "$work/db$n/root/root/new"
		host db$n 'apt-get install ./old/*.deb' >"$work/apt" 2>&1 || fail "$(tail "$work/apt")"
		eventually on db$n tally health
	done
	expect 'tally 0.10.0' on db1 tally --version
	on db1 tallyd-setup init
	for n in db2 db3; do
		copy_secret_to $n
		host $n 'tallyd-setup join db1 db2 db3 <secret'
	done
	eventually is_redundant on db1 tally
}

use_0_10_0() {
	host db1 'tally set app/greeting hello
		tally set --perm 600 app/secret hush
		tally set --ttl 86400 app/lease mine
		tally cache set session token
		tally set web/nginx/nginx.conf one
		seq 700000 | tally blob put images/base -
		tally publish deploys one
		tally publish deploys two
		tally tenant create shop
		tally -t shop limits entries=1000
		tally history limits --age 30d
		tally history exclude app/secret --yes
		umask 077
		tally -t shop key create web >shop.key
		tally -k shop.key set cart apples
		tally backup create nightly
		tally set app/greeting "hello again"
		tally backup create --incremental delta'
	host db3 'mkdir -p /srv/tally /mnt/offsite /etc/tally/mirror /etc/nginx
		printf "%s\n" PREFIX=web/nginx DIRECTORY=/etc/nginx/live "OPTIONS=\"--rollout 1\"" \
			>/etc/tally/mirror/nginx.conf
		systemctl enable --now tally-mirror@nginx tallyfs@srv-tally
		cp /usr/share/tallyfs/cron/crontab /etc/cron.d/tally'
	eventually on db3 grep one /etc/nginx/live/nginx.conf
	run_cron_job
	# Every setting of 0.10.0, with the values in use.
	host db2 'runuser -u tally -- tallyd --check-config -c /etc/tally/tally.yaml \
		-D /var/lib/tally -s /run/tally/tally.sock >all.yaml'
}

run_cron_job() {
	host db3 "$(on db3 sed -n 's/^0 2 \* \* \* root //p' /etc/cron.d/tally)"
}

step "a cluster of 0.10.0"
install_0_10_0
use_0_10_0
before=$(contents db1)
old_cluster=$(on db1 tally --json status | jq -r .cluster_id)

step "the new packages refuse to replace it"
expect_status 100 host db2 'apt-get install ./new/*.deb 2>&1'
grep 'cannot read /var/lib/tally, which is from 0.10.0' "$work/out"
expect 'tally 0.10.0' on db2 tally --version
expect 'tallyd 0.10.0' on db2 tallyd --version
expect 'installed 0.10.0-1' host db2 \
	'dpkg-query -W -f "\${db:Status-Status} \${Version}\n" tallyd tallyfs "libtally*" | sort -u'
eventually is_redundant on db2 tally

step "so does the new daemon if it is installed by hand, and it changes nothing"
checksums() { host db2 'find /var/lib/tally -type f | sort | xargs cksum'; }
on db2 systemctl stop tallyd
files=$(checksums)
host db2 'mv /usr/sbin/tallyd tallyd.old
	dpkg-deb -x new/tallyd_*.deb unpacked
	cp unpacked/usr/sbin/tallyd /usr/sbin'
expect_status 1 on db2 systemctl start tallyd
on db2 systemctl stop tallyd # the unit of 0.10.0 would try again
eventually host db2 'journalctl -u tallyd | grep "Upgrading from 0.10.0"'
eventually host db2 'journalctl -u tallyd | grep "status=3/"'
expect "$files" checksums
host db2 'mv tallyd.old /usr/sbin/tallyd; systemctl start tallyd'
eventually is_redundant on db2 tally

step "the procedure"
check_output=yes
runbook db1 old-backup
for node in "${nodes[@]}"; do
	runbook "$node" old-replace
done
runbook db1 old-restore
for node in db2 db3; do
	copy_secret_to "$node"
	runbook "$node" old-join
done
runbook db1 wait
runbook db1 old-finish

step "the data is the same"
for node in "${nodes[@]}"; do
	expect "$before" contents "$node"
	expect "$(printf 'one\ntwo')" on "$node" tally events deploys
	eventually host "$node" 'tally status | grep "^status  *healthy"'
done
expect apples on db1 tally -k shop.key get cart
expect_status 1 on db1 tally get /cache/session
expect enabled on db1 systemctl is-enabled tallyd

step "the settings, the old backups, the mirror, the mount and its cron job work"
host db2 'install -o tally all.yaml /tmp; runuser -u tally -- tallyd --check-config -c /tmp/all.yaml' >/dev/null
old=(--from /var/backups/tally/backups --cluster "$old_cluster")
on db1 tally backup list | grep ' complete .* nightly$'
on db1 tally restore backup:nightly "${old[@]}" --data-dir nightly
on db1 tally restore backup:delta "${old[@]}" --data-dir delta
on db1 tally backup verify --archive "${old[@]}"
on db1 tally restore "${old[@]}" --data-dir newest | grep '^restored archive'
runbook db3 old-mirror
on db1 tally set web/nginx/nginx.conf two
eventually on db3 grep two /etc/nginx/live/nginx.conf
expect nginx.conf on db3 ls -A /etc/nginx/live
on db3 systemctl restart tallyfs@srv-tally
expect 'hello again' on db3 cat /srv/tally/keys/app/greeting
run_cron_job
host db3 'cd /mnt/offsite; [ "$(ls | wc -l)" -eq 2 ]
	for file in *; do tally backup verify --from "$file"; done'

step "the way back"
on db3 systemctl stop tally-mirror@nginx tallyfs@srv-tally
for node in "${nodes[@]}"; do
	runbook "$node" old-rollback
done
eventually is_redundant on db1 tally
expect 'tally 0.10.0' on db1 tally --version
expect "$before" contents db1
