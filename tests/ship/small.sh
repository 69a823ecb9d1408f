#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The recipes of doc/INSTALL.md for one machine, for two and for growing to three,
# and the first page of doc/RECOVERY.md. An operations host counts throughout, and
# is touched only where the guides say so.
# shellcheck disable=SC2016 # the commands are expanded on the machines
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
. "$top_srcdir/tests/guides/runbook"
. "$top_srcdir/tests/lib/sh/minio.sh"
require systemd-nspawn iptables jq python3
check_output=yes
numbers=$work/ops/root/root/numbers

run() { on "$1" sh -ec "$2" </dev/null; }

new_node() {
	create_machine "$1"
	install_packages "db$1"
	serve_ssh "db$1"
	[ ! -e "$work/settings.tar" ] || cp "$work/settings.tar" "$work/db$1/root/root/tally-settings.tar"
}

give_credentials() { credentials >"$work/$1/root/root/credentials"; }

# save_settings NODE
save_settings() {
	on ops sh -ec "$(doc_block save-settings | sed "s/db1/$1/")"
	cp "$work/ops/root/root/tally-settings.tar" "$work/settings.tar"
}

# Through the mount, a job draws numbers and records those that it was given.
start_counting() {
	cat >"$work/ops/root/root/count" <<-'END'
		while sleep 0.2; do
			flock /root/pause flock /srv/tally/keys/lock sh -ec '
				n=$(cat /srv/tally/keys/number)
				n=$((n + 1))
				echo $n >/srv/tally/keys/number
				sync /srv/tally/keys/number
				echo $n >>/root/numbers'
		done
	END
	on ops sh -c 'echo 0 >/srv/tally/keys/number; touch numbers'
	on ops systemd-run -q --unit count sh /root/count
}

keeps_counting() {
	eventually has_lines "$numbers" $(($(wc -l <"$numbers") + 3))
	sort -c -n -u "$numbers" || fail "a number was given out twice"
	on ops sh -c 'tally get /blobs/blob | cmp - blob'
}

# paused COMMAND...: the job waits meanwhile.
paused() { { flock 9 && "$@" 9>&-; } 9>"$work/ops/root/root/pause"; }

# The guides allow for the loss of the last seconds, so wait for those.
settle() {
	on "$1" tally limits >/dev/null
	eventually reports "$1" '.members | all(.lag_entries == 0)' member list
	eventually archived "$1"
}

lose() {
	local node
	settle "$1"
	for node; do destroy "$node"; done
}

# check NODE STATUS PATTERN
check() {
	eventually run "$1" "s=0; tally status --check >verdict || s=\$?; tally status >verdict
		cat verdict; [ \$s = $2 ]; grep -q '$3' verdict"
}

# return_to_snapshot PATTERN: set $options to those of the remedy, which must match.
return_to_snapshot() {
	eventually archived db1
	run db1 'systemctl stop tallyd; rm -r /var/lib/tally /etc/tally; tar -C / -xpf snapshot.tar
		systemctl start tallyd'
	check db1 2 rolled_back
	options=$(on db1 cat verdict | tr -s '\n ' ' ' | grep -Po "restore --force \K$1" | head -n 1)
	[ -n "$options" ] || fail "the status names no remedy"
}

restore_as_advised() {
	on db1 sh -ec "$(doc_block restore-timeline | sed "s/--cluster .*/$options/")" </dev/null
}

bucket() { s3_curl 'my-bucket?list-type=2'; }

minio_host=10.0.0.254
new_node 1
create_client
start_minio
s3_curl my-bucket -X PUT

step "one machine"
give_credentials db1
runbook db1 init-one
on db1 sh -ec 'echo "blobs: {backend: s3, s3: s3://my-bucket/blobs}" >/etc/tally/conf.d/blobs.yaml
	systemctl restart tallyd'
save_settings db1
runbook ops client
run ops 'head -c 9M /dev/urandom >blob; cp blob /srv/tally/blobs'
check db1 0 healthy
expect '' on db1 find /var/backups/tally/backups -type f ! -name 'location-*'
start_counting
keeps_counting
on db1 test -s /srv/tally/keys/number

step "it starts without its data, and founds no cluster"
paused eval 'eventually archived db1; on db1 systemctl stop tallyd'
run db1 'mv /var/lib/tally /root/volume; systemctl start tallyd || :'
eventually on db1 journalctl -u tallyd -g 'lacks the data.*tallyd-setup restore'
expect_status 2 on db1 tally status --check --timeout 1
refused 1 'has no data' on db1 tallyd-setup init db1
step "the volume appears late"
run db1 'mount --bind /root/volume /var/lib/tally'
keeps_counting
step "it is lost"
paused eval 'eventually archived db1; on db1 systemctl stop tallyd'
on db1 umount /var/lib/tally
refused 1 'not found.*nothing was changed' run db1 'tallyd-setup restore yesterdy'
run db1 'tallyd-setup restore'
keeps_counting
refused 1 'has data' run db1 'tallyd-setup restore'

step "it returns to a snapshot, says so, and gets its writes back"
paused run db1 'systemctl stop tallyd; tar -C / -cf snapshot.tar var/lib/tally etc/tally
	systemctl start tallyd'
secret=$(on db1 cat /var/lib/tally/secret)
keeps_counting
paused eval 'return_to_snapshot "--cluster \w+ --timeline \w+"; restore_as_advised'
keeps_counting
expect "$secret" on db1 cat /var/lib/tally/secret
step "it returns to the same snapshot, which is now from before a restore"
paused eval 'return_to_snapshot "--cluster \w+(?=.\ restores)"; on db1 systemctl stop tallyd
	refused 1 "choose one with --cluster" run db1 "tallyd-setup restore --force"; restore_as_advised'
keeps_counting
check db1 0 healthy

step "a rehearsal touches nothing, and a restore beside production is refused"
old=$work/old-settings.tar
mv "$work/settings.tar" "$old"
save_settings db1
new_node 4
refused 1 'still runs on db1' run db4 'tallyd-setup restore <tally-settings.tar'
refused 1 'this node writes to' \
	run db4 'tallyd-setup restore --rehearsal --from /var/backups/tally/backups <tally-settings.tar'
runbook db4 restore-rehearsal
keeps_counting
on db4 sh -c 'tally set number 1; tally backup create; test "$(ls /etc/tally)" = tally.yaml'
check db4 0 healthy
copy=$(on db4 tally --json status | jq -r .cluster_id)
refused 1 'has data' run db4 'tallyd-setup restore --rehearsal <tally-settings.tar'
paused eval 'eventually archived db1; on db1 systemctl stop tallyd'
before=$(bucket)
run db4 'tallyd-setup restore --rehearsal --force <tally-settings.tar'
expect_equal "$(bucket)" "$before"
on db1 systemctl start tallyd
! on db1 tally backup status | grep "$copy" || fail "the rehearsal has written to the bucket"
refused 1 'rehearsal needs a machine' run db1 'tallyd-setup restore --rehearsal --force'

step "the machine is lost; settings from before the last restore are not enough"
paused lose db1
new_node 1
refused 1 'choose one with --cluster' on db1 tallyd-setup restore <"$old"
runbook db1 restore-site
keeps_counting
check db1 0 healthy

step "two machines"
cp "$work/settings.tar" "$work/lone-settings.tar"
give_credentials db1
runbook db1 init-two
check db1 1 under_replicated
new_node 2
runbook db2 join-second
paused runbook ops client
on ops grep -x TALLY_URL=https://db1:8080,https://db2:8080 /etc/tally/client.conf
for node in db1 db2; do check $node 0 healthy; done
for node in db1 db2; do refused 1 'still accepts writes' on $node tallyd-setup takeover; done
ip netns exec db1 iptables -A INPUT -p tcp --dport 8082 -j DROP
ip netns exec db1 iptables -A OUTPUT -p tcp --dport 8082 -j DROP
refused 1 'still serves clients' on db2 tallyd-setup takeover --force
ip netns exec db1 iptables -F
keeps_counting

step "a standby that has missed writes does not take over"
on db2 systemctl stop tallyd
keeps_counting
paused eval 'eventually archived db1; power_off db1'
refused 1 'has later writes.* revision [0-9]' on db2 tallyd-setup takeover
ip address delete "$minio_host/24" dev lan
refused 1 'cannot tell' on db2 tallyd-setup takeover
ip address add "$minio_host/24" dev lan
boot db1
keeps_counting

step "the voter is lost"
paused eval 'settle db1; power_off db1'
check db2 2 takeover
runbook db2 takeover
keeps_counting
check db2 1 under_replicated

step "it returns with its data, stops, and becomes the standby"
paused eval 'boot db1; eventually on db1 journalctl -u tallyd -g "has taken over"'
keeps_counting
on db1 sh -ec "first=db2; $(doc_block rejoin)" | grep 'joined as a standby'
for node in db1 db2; do check $node 0 healthy; done

step "growing to three"
runbook db2 grow
check db2 1 under_replicated
new_node 3
runbook db3 join
save_settings db1
paused runbook ops client
for node in db1 db2 db3; do check $node 0 'tolerates 1 failure'; done
power_off db2
keeps_counting
boot db2

step "settings from before the growth do not restore beside the other two"
destroy db1
cp "$work/settings.tar" "$work/new-settings.tar"
cp "$work/lone-settings.tar" "$work/settings.tar"
new_node 1
mv "$work/new-settings.tar" "$work/settings.tar"
keeps_counting
current=$(on db2 tally --json status | jq -r .cluster_id)
refused 1 'still writes' run db1 "tallyd-setup restore --cluster $current <tally-settings.tar"
runbook db1 replace

step "all three are lost"
paused lose db1 db2 db3
for n in 1 2 3; do new_node $n; done
runbook db1 restore-site
check db1 1 under_replicated
for node in db2 db3; do runbook $node join; done
keeps_counting
for node in db1 db2 db3; do check $node 0 'tolerates 1 failure'; done
paused on ops sh -c '[ "$(tail -n 1 numbers)" = "$(tally get number)" ]'
