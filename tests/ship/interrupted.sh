#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Each setup command is killed before each of its steps in turn. Repeating it must
# then give a working host.
# shellcheck disable=SC2016 # the commands are expanded on the machines
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require systemd-nspawn jq
pause=0.1

run() { on "$1" sh -ec "$2" </dev/null; }

# Wrap the programs that change the host. Call number $STEP kills the script instead.
install_traps() {
	local bin=$work/$1/root/usr/local/traps program
	install -d -m 755 "$bin"
	install -m 755 /dev/stdin "$bin/trap" <<-'END'
		#!/bin/sh
		program=${0##*/}
		case "$program $*" in
		'mv -T '* | 'rm -r '* | 'rm -f '*.stale | 'chattr '* | 'unshare '*' restore '* | \
			'systemctl stop '* | 'systemctl '*start* | 'systemctl -q enable '* | \
			'tally reload' | 'tally member '* | 'tally backup create '* | 'setpriv '*' prune '* | \
			'setpriv '*' find '* | 'setpriv '*' tee '* | 'setpriv '*' --yes --force')
			echo "$program $*" >>/root/steps
			[ "$(wc -l </root/steps)" != "$STEP" ] || kill -KILL 0
			;;
		esac
		exec "/usr/bin/$program" "$@"
	END
	for program in mv rm chattr unshare systemctl tally setpriv; do ln -s trap "$bin/$program"; done
}

# interrupt MACHINE RESET COMMAND CHECK: the second and the last are functions.
interrupt() {
	local n
	for ((n = 1; ; n++)); do
		$2
		run "$1" ': >steps'
		on "$1" env STEP=$n PATH=/usr/local/traps:/usr/sbin:/usr/bin setsid -w sh -c "$3" \
			</dev/null >"$work/first" 2>&1 || :
		[ "$(on "$1" sh -c 'wc -l <steps')" -ge $n ] || break
		step "killed before: $(on "$1" tail -n 1 steps | cut -c 1-160)"
		# A restore that has begun to serve is never replaced, and names the remedy.
		run "$1" "$3" >"$work/out" 2>&1 ||
			{ grep -q 'an interrupted restore' "$work/out" && run "$1" 'tallyd-setup init' >/dev/null; } ||
			fail "$(cat "$work/out")"
		$4
	done
	[ $n -gt 3 ] || fail "$3 has too few steps: $(cat "$work/first")"
	$4
}

# reinstall MACHINE: leave it as the package does.
reinstall() {
	run "$1" 'systemctl stop tallyd
		find /etc/tally /var/lib/tally /var/backups/tally -mindepth 1 \
			! -path /etc/tally/tally.yaml -delete
		systemctl start tallyd; until tally health >/dev/null 2>&1; do sleep 0.1; done'
}

# works MACHINE: a client trusts it, and it knows its cluster and has only its backups.
works() {
	eventually on "$1" curl -fsS --cacert /etc/tally/ca.pem "https://$1:8080/readyz"
	run "$1" 'tally set probe 1; tally backup create >/dev/null'
	! on "$1" tally backup status | grep 'not encrypted' || fail "$1 has an unencrypted archive"
	on "$1" grep -Eq '^cluster_id: "[0-9a-f]{32}"' /etc/tally/conf.d/00-setup.yaml
	on "$1" tally --json status | jq -e '.alarms == []' >/dev/null || fail "$(on "$1" tally status)"
}

has_data() {
	works "$1"
	expect hello on "$1" tally get greeting
}

for n in 1 2; do
	create_machine $n
	install_packages db$n
	install_traps db$n
done
create_client
install_traps ops

step init
new_first() { reinstall db1; }
first_works() {
	works db1
	on db1 tally status | grep -q under_replicated
}
interrupt db1 new_first 'tallyd-setup init db1 db2' first_works
on db1 tally set greeting hello

step join
new_second() {
	reinstall db2
	on db1 tally member remove db2 --yes >/dev/null 2>&1 || :
	on db1 tallyd-setup invite >"$work/db2/root/root/node"
}
second_works() {
	has_data db2
	eventually is_healthy db1
}
interrupt db2 new_second 'tallyd-setup join <node' second_works

step tallyfs-setup
new_client() {
	run ops 'systemctl -q disable --now tallyfs@srv-tally; rm -rf /etc/tally
		[ ! -d /srv/tally ] || { chattr -i /srv/tally || :; rmdir /srv/tally; }'
	on db1 tallyd-setup invite --client ops >"$work/ops/root/root/client"
}
client_works() {
	run ops 'echo 1 >/srv/tally/keys/probe; tally get probe; systemctl is-enabled tallyfs@srv-tally'
}
interrupt ops new_client 'tallyfs-setup /srv/tally <client' client_works

step "tallyfs-setup with other addresses"
old_addresses() {
	on db1 tallyd-setup invite --client ops db1 | on ops tallyfs-setup /srv/tally >/dev/null 2>&1
	on db1 tallyd-setup invite --client ops >"$work/ops/root/root/client"
	mount_pid=$(on ops systemctl show -p MainPID tallyfs@srv-tally)
}
has_new_addresses() {
	client_works
	[ "$(on ops systemctl show -p MainPID tallyfs@srv-tally)" != "$mount_pid" ] ||
		fail "the mount has the previous addresses"
}
interrupt ops old_addresses 'tallyfs-setup /srv/tally <client' has_new_addresses

step takeover
on db1 tally backup create last
eventually run db2 'tally limits && tally --json member list | jq -e ".max_lag_entries == 0"'
for node in db1 db2; do
	run $node 'systemctl stop tallyd; tar -C /etc -c tally >settings.tar
		tar -C / -cf node.tar etc/tally var/lib/tally var/backups/tally'
done
lone_standby() {
	run db2 'systemctl stop tallyd; rm -r /etc/tally /var/lib/tally /var/backups/tally
		tar -C / -xf node.tar; systemctl start tallyd'
}
survivor_works() { has_data db2; }
interrupt db2 lone_standby 'tallyd-setup takeover' survivor_works
on db2 systemctl stop tallyd

step "restore, from a directory that only root can read"
run db1 'mkdir -m 700 copy; cp -r /var/backups/tally/backups copy'
restored_works() { has_data db1; }
interrupt db1 new_first 'tallyd-setup restore --from copy/backups <settings.tar' restored_works
