#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A user with sudo moves a cluster of 0.13.0 to this release, as MIGRATION.md
# describes, and goes back. $TEST_OLD_PACKAGES has the packages of 0.13.0. With
# TEST_S3=1, the backups and blobs are in a bucket.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require systemd-nspawn jq
[ -d "${TEST_OLD_PACKAGES-}" ] || skip "needs the packages of 0.13.0 in \$TEST_OLD_PACKAGES"
s3=${TEST_S3-}
[ -z "$s3" ] || . "$top_srcdir/tests/lib/sh/minio.sh"
nodes=(db1 db2 db3)
backups=/var/backups/tally/backups

# as_alice MACHINE SCRIPT
as_alice() {
	on "$1" runuser -l alice -c "set -e; $2" || fail "on $1: $2"
}

# Boot a machine on which alice has the packages in old/ and new/.
new_machine() {
	create_machine "$1" "$2"
	configure_apt "$2"
	serve_ssh "$2" >/dev/null
	cp -r "$TEST_OLD_PACKAGES" "$work/$2/root/root/old"
	on "$2" sh -ec 'useradd -m -s /bin/bash alice
		echo "alice ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/alice
		mkdir new; mv ./*.deb new; cp -a .ssh old new ~alice; chown -R alice: ~alice'
}

# Print all that the guide promises to preserve.
state() {
	# shellcheck disable=SC2016 # expanded on the machine
	on "$1" sh -ec 'for tenant in default shop; do
			tally -t $tenant dump; tally -t $tenant dump /blobs/
		done
		tally -t shop limits | grep -v ^churn | xargs
		tally events deploys; tally key list | cut -c 1-80' |
		grep -v '"type":"header"' | sha256sum
}

checksums() {
	on "$1" sh -ec "cd $2; find . -type f | sort | xargs sha256sum"
}

old_backups() {
	if [ -n "$s3" ]; then
		s3_curl 'tally?list-type=2&prefix=old%2F'
	else
		checksums "$1" "$2"
	fi
}

follow_with_mirrors() {
	for name in db3 ops; do
		as_alice $name "$(doc_block mirror-rebuild | sed s/nginx/web/g)"
	done
	on db1 tally set web/index "$1"
	for name in db3 ops; do eventually on $name grep -x "$1" /srv/web/index; done
}

step "three nodes and a client of 0.13.0"
for n in 1 2 3; do
	new_machine $n db$n
	as_alice db$n 'sudo apt-get install ./old/*.deb curl' >/dev/null
done
new_machine 9 ops
if [ -n "$s3" ]; then
	minio_host=10.0.0.254
	start_minio
	credentials | as_alice db1 'sudo tallyd-setup init db1 db2 db3 --s3 s3://tally/old'
	on db1 sh -ec 'echo "blobs: {backend: s3, s3: \"s3://tally/blobs\"}" >>/etc/tally/tally.yaml
		systemctl restart tallyd'
else
	as_alice db1 'sudo tallyd-setup init db1 db2 db3'
fi
for name in db2 db3; do as_alice $name "$(doc_block join)"; done
as_alice ops "sudo apt-get install ./old/tallyfs_*.deb >/dev/null; $(doc_block client)"
as_alice db1 "$(doc_block mount)" >/dev/null
on db1 sh -e >/dev/null <<-'END'
	cd /srv/tally
	mkdir keys/app keys/web blobs/art
	for i in $(seq 50); do echo "v$i" >keys/app/k$i; done
	echo one >keys/web/index
	ln -s k1 keys/app/link
	install -m 600 -o alice /etc/hostname keys/private
	head -c 70M /dev/urandom >blobs/art/large
	: >blobs/art/empty
	tally publish deploys one
	tally --json events deploys | grep -o '"sequence":[0-9]*' | cut -d : -f 2 >keys/position
	tally publish deploys two
	tally tenant create shop
	tally -t shop limits bytes=2M entries=100
	tally -t shop set a b
	umask 077
	tally -t shop key create shop >/root/shop.key
	tally key create revoked >/root/revoked.key
	tally key revoke revoked
END
for name in db3 ops; do
	printf '%s\n' PREFIX=web DIRECTORY=/srv/web 'OPTIONS="--adopt"' |
		on $name install -D -m 644 /dev/stdin /etc/tally/mirror/web.conf
	on $name systemctl -q enable --now tally-mirror@web
done
eventually is_redundant on db1 tally
before=$(state db1)

step "steps 1 to 3: a backup, the packages, and a new location"
as_alice db1 'sudo tally -t shop history status; sudo tally backup create
	sudo tally backup download latest tally.backup'
for name in "${nodes[@]}"; do as_alice "$name" 'sudo systemctl stop tallyd'; done
for name in "${nodes[@]}"; do
	checksums "$name" /var/lib/tally >"$work/$name/data.sums"
	old_backups "$name" $backups >"$work/$name/backups.sums"
	as_alice "$name" 'sudo apt-get install ./new/*.deb' >/dev/null
	eventually on "$name" journalctl -u tallyd -g 'written by TallyFS 0.13.0'
	as_alice "$name" "$(doc_block set-aside)"
	[ -n "$s3" ] || as_alice "$name" "sudo mv $backups $backups.old"
	as_alice "$name" "sudo sed -i 's|s3://tally/old|s3://tally/new|' /etc/tally/tally.yaml"
done

step "step 4: the restore"
as_alice db1 'sudo tally restore --from tally.backup --data-dir /var/lib/tally
	grep -q "^  s3:" /etc/tally/tally.yaml || exec sudo tallyd-setup init
	sudo cat /etc/tally/tallyd.env | sudo tallyd-setup init --s3 s3://tally/new'
for name in db2 db3; do as_alice $name "first=db1; $(doc_block rejoin)"; done
eventually is_redundant on db1 tally
expect_equal "$(state db3)" "$before"

step "step 5: the client fails until it has the new package and a new mount"
refused 1 'upgrade this client' on ops tally get app/k1
as_alice ops 'sudo apt-get install ./new/tallyfs_*.deb' >/dev/null
refused 1 'Invalid argument' on ops cat /srv/tally/keys/app/k1
as_alice ops 'sudo systemctl restart tallyfs@srv-tally'
as_alice db1 'sudo systemctl restart /srv/tally'
follow_with_mirrors two

step "the mounts and the API keys work"
for name in db1 ops; do
	for space in keys blobs cache; do
		on $name tally lock job -- sh -c "echo $name >/srv/tally/$space/locked"
		expect $name on db2 tally get /$space/locked
	done
done
remote=(on db1 env TALLY_CA=/etc/tally/ca.pem tally -u https://db2:8080)
expect b "${remote[@]}" -k shop.key get a
not "${remote[@]}" -k revoked.key get app/k1
expect two on ops tally subscribe deploys --from "$(on ops tally get position)" --limit 1

step "backups and the archive work, and the old files are unchanged"
on ops tally backup create moved
on db1 systemctl start tally-drill.service
eventually is_healthy db1
for name in "${nodes[@]}"; do
	checksums "$name" '/var/lib/tally.old-*' | cmp - "$work/$name/data.sums"
	old_backups "$name" $backups.old | cmp - "$work/$name/backups.sums"
done
source=$backups.old
[ -z "$s3" ] || source=s3://tally/old
on db1 tally restore --from $source --data-dir rehearsal --dry-run

step "going back"
for name in "${nodes[@]}"; do as_alice "$name" 'sudo systemctl stop tallyd'; done
for name in "${nodes[@]}"; do
	as_alice "$name" "sudo mv /var/lib/tally /var/lib/tally.new
		sudo mv /var/lib/tally.old-* /var/lib/tally
		sudo sed -i 's|s3://tally/new|s3://tally/old|' /etc/tally/tally.yaml"
	[ -n "$s3" ] || as_alice "$name" "sudo mv $backups $backups.new; sudo mv $backups.old $backups"
	as_alice "$name" 'sudo apt-get install --allow-downgrades ./old/*.deb' >/dev/null 2>&1
done
eventually is_redundant on db1 tally
expect_equal "$(state db2)" "$before"
as_alice ops 'sudo apt-get install --allow-downgrades ./old/tallyfs_*.deb
	sudo systemctl restart tallyfs@srv-tally' >/dev/null 2>&1
as_alice db1 'sudo systemctl restart /srv/tally'
for name in db1 ops; do expect v1 on $name cat /srv/tally/keys/app/k1; done
follow_with_mirrors three
on ops tally backup create back
eventually is_healthy db1
