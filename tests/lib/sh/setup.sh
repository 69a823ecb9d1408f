# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Steps and assertions for the tests of tallyd-setup and tallyfs-setup. Source this after
# hosts.sh. The gate `ship` has their rarer cases, under the real systemd.

prepare_site() {
	prepare_hosts
	head -c 300K /dev/urandom >blob
}

# node_reports HOST FILTER ARGUMENT...: as `reports`, on that host.
node_reports() {
	satisfies "$2" "$(on_host "$1" tally --json "${@:3}")"
}

cluster_of() { # HOST
	on_host "$1" tally --json status | jq -r .cluster_id
}

# expect_members HOST 'NAME:ROLE...': the cluster consists of these, and all respond.
expect_members() {
	wait_for node_reports "$1" ".members | all(.status == \"alive\")
		and (map(.name + \":\" + .role) | sort | join(\" \")) == \"$2\"" member list
}

# The settings name the node's cluster, so that it founds no other if its disk is absent.
expect_pinned() { # HOST
	on_host "$1" tallyd --print-config -c /etc/tally/tally.yaml >settings.json
	expect_json ".cluster_id.value == \"$(cluster_of "$1")\"" settings.json
}

# join_through MEMBER HOST [OPTION...]
join_through() {
	on_host "$1" tallyd-setup invite >invitation
	on_host "$2" tallyd-setup join "${@:3}" <invitation
}

# mount_client MEMBER: set up the host ops.
mount_client() {
	new_host ops
	on_host "$1" tallyd-setup invite --client ops >invitation
	on_host ops tallyfs-setup /srv/tally <invitation
	on_host ops systemctl is-enabled tallyfs@srv-tally
}

save_settings() { # HOST
	on_host "$1" tar -C /etc -c tally >saved.tar
}

# write_sample HOST TEXT: write a value and a blob through the host's mount.
write_sample() {
	echo "$2" | on_host "$1" dd of=/srv/tally/keys/value conv=fsync status=none
	on_host "$1" dd of="/srv/tally/blobs/$2" conv=fsync status=none <blob
}

shows_sample() { # HOST TEXT
	[ "$(on_host "$1" cat /srv/tally/keys/value)" = "$2" ] &&
		on_host "$1" cmp "/srv/tally/blobs/$2" - <blob
}

# expect_sample HOST TEXT: a new mount of that node shows what write_sample has written.
expect_sample() {
	on_host "$1" tallyfs-setup /srv/tally </dev/null
	shows_sample "$@" || fail "$1 lacks the data \"$2\""
}

# A disaster may lose the last seconds, so wait until the archive has them.
wait_until_archived() { # HOST
	local latest
	on_host "$1" tally limits >/dev/null
	latest=$(on_host "$1" tally --json status | jq .visible_revision)
	wait_for node_reports "$1" ".archived_revision >= $latest" backup status --archive
}
