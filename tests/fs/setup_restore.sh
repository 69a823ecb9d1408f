#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The set-up commands build a cluster, and restore it after the loss of all its data.
set -eu
. "${top_srcdir:?}/tests/lib/sh/hosts.sh"
. "$top_srcdir/tests/lib/sh/setup.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"

setup() { prepare_site; }

test_three_nodes_are_restored_from_their_bucket() {
	local name
	minio_host=$lan.254 start_minio
	env | grep -E '^AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|REGION|ENDPOINT_URL)=' >credentials
	printf '%s\n' 's3 =' '  addressing_style = path' >>credentials
	new_server db1 db2 db3
	on_host db1 tally set early retained
	expect_status 0 on_host db1 tallyd-setup init db1 db2 db3 --s3 s3://tally/site <credentials
	expect_match '^Verified the encrypted backup .* and the archive in s3://tally/site'
	prints $'600\n600\n600\n600' \
		on_host db1 stat -c %a /etc/tally/{backup.key,ca.key,key.pem,s3-credentials}
	on_host db1 grep -x addressing_style=path /etc/tally/s3-credentials
	save_settings db1
	join_through db1 db2
	join_through db2 db3
	expect_members db1 'db1:voter db2:voter db3:voter'
	for name in db1 db2 db3; do expect_pinned $name; done
	mount_client db3
	# Only a node's own certificate has its address.
	for name in db1 db2 db3 "$lan".{1,2,3}; do
		prints retained on_host ops env TALLY_KEY=/etc/tally/key \
			TALLY_CA=/etc/tally/ca.pem tally --url "https://$name:8080" get early
	done

	# Only the nodes that have joined can archive this write.
	destroy_host db1
	wait_for on_host db2 tally limits
	write_sample ops before
	wait_until_archived db2
	not grep -rq retained minio/data
	new_server db1
	refused 1 'still runs on db2.*nothing was changed' \
		on_host db1 tallyd-setup restore <saved.tar

	destroy_host db2 db3
	expect_status 0 on_host db1 tallyd-setup restore <saved.tar
	expect_match '^Verified the encrypted backup .* and the archive in s3://tally/site'
	expect_sample db1 before
	prints retained on_host db1 cat /srv/tally/keys/early
	expect_pinned db1

	new_server db2
	join_through db1 db2
	expect_members db1 'db1:voter db2:voter'
	wait_for shows_sample ops before
	write_sample ops after
	expect_sample db2 after
}

test_one_node_is_restored_from_a_directory() {
	local point
	new_server db1 spare
	on_host db1 tallyd-setup init db1
	on_host db1 tallyfs-setup /srv/tally </dev/null
	save_settings db1
	write_sample db1 first
	point=$(on_host db1 tally --json history status | jq .revision)
	write_sample db1 second
	wait_until_archived db1
	refused 1 'has data.*nothing was changed' on_host db1 tallyd-setup restore <saved.tar

	on_host db1 tar -C /var/backups/tally -c backups | on_host spare tar -C /srv -x
	on_host spare tallyd-setup restore --rehearsal --from /srv/backups "$point" <saved.tar
	expect_sample spare first
	prints tally.yaml on_host spare ls /etc/tally

	on_host db1 systemctl stop tallyd
	on_host db1 find /var/lib/tally -mindepth 1 -delete
	refused 1 'has no data.*nothing was changed' on_host db1 tallyd-setup init db1
	on_host db1 tallyd-setup restore </dev/null
	wait_for shows_sample db1 second
	expect_pinned db1

	# As in MIGRATION.md. Such a store has no cluster ID until init starts it.
	on_host db1 systemctl stop tallyd
	on_host db1 find /var/lib/tally -mindepth 1 -delete
	on_host db1 tally restore --from /var/backups/tally/backups --data-dir /var/lib/tally \
		--cluster "$(jq -r .cluster_id.value settings.json)"
	on_host db1 tallyd-setup init
	wait_for shows_sample db1 second
	expect_pinned db1
}

run_tests "$@"
