#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The commands of doc/INSTALL.md lead to three nodes with TLS, encrypted backups
# in a bucket, and a mount on a fourth host. A machine that is replaced by those
# of doc/OPERATIONS.md does everything that the old one did.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
. "$top_srcdir/tests/guides/runbook"
. "$top_srcdir/tests/lib/sh/minio.sh"
require systemd-nspawn jq python3
check_output=yes

# new_node N [UID]: UID is that of the user tally, which differs between machines.
new_node() {
	create_machine "$1"
	[ $# -eq 1 ] || on "db$1" useradd --system --user-group --uid "$2" tally
	install_packages "db$1"
	on "db$1" apt-get install openssh-server
	allow_ssh "db$1"
}

# Print the variables that the guide lists, with the values for our server.
credentials() {
	local example name
	example=$(doc_block bucket-credentials)
	while IFS='=' read -r name _; do
		echo "$name=${!name}"
	done <<<"$example"
}

# client NODE ARGUMENT...: run tally on the mount's host, with the mount's key.
client() {
	on db4 env TALLY_CA=/etc/tally/ca.pem tally -u "https://$1:8080" -k /etc/tally/key "${@:2}"
}

check_node() {
	runbook "$1" check-node
	printed '^location  *s3://my-bucket/production$' '^encrypted  *true$'
	eventually is_healthy "$1"
	expect hello client "$1" get app/greeting
}

# extract DIRECTORY: root's tar preserves contents, owners and modes on the mount.
extract() {
	on db4 mkdir "/srv/tally/$1"
	on db4 tar -C "/srv/tally/$1" -xf skel.tar
	on db4 tar -C "/srv/tally/$1" --compare -f skel.tar
	expect 1234:5678 on db4 stat -c %u:%g "/srv/tally/$1/skel/.profile"
}

step "three nodes form a cluster"
for n in 1 2 3; do new_node $n; done
minio_host=10.0.0.254
start_minio
s3_curl my-bucket -X PUT
documented db1 keys
documented db1 configure
AWS_SECRET_ACCESS_KEY=mistyped credentials >"$work/db1/root/etc/tally/tallyd.env"
runbook db1 init
refused 1 SignatureDoesNotMatch on db1 tally backup create first
credentials >"$work/db1/root/etc/tally/tallyd.env"
runbook db1 init
runbook db1 first-data
runbook db2 join
runbook db3 join

step "a host without a node mounts with an ordinary key"
create_machine 4
configure_apt db4
on db4 sh -c 'apt-get install ./tallyfs_*.deb openssh-client'
allow_ssh db4
documented db4 remote-mount
expect 600 on db4 stat -c %a /etc/tally/key
on db1 tally key list | grep ' readwrite .* db4$'
for node in db1 db2 db3; do check_node $node; done
on db4 tar -C /etc --owner 1234 --group 5678 -cf skel.tar skel
extract keys/unpacked
extract blobs/unpacked

step "the host mounts at boot, although its first node is lost"
destroy db1
outage
power_off db4 RTMIN+4
boot db4
eventually on db4 grep survived /srv/tally/keys/app/outage

step "the replacement serves the API, and encrypts its backups"
new_node 1 777
runbook db1 replace
check_node db1
expect $'600\n600\n600' on db1 stat -c %a /etc/tally/{backup.key,key.pem,tallyd.env}
on db1 tally leader transfer db1-8082
eventually on db1 sh -c 'tally status | grep "^leader  *db1"'
runbook db1 replaced
on db1 test ! -e /var/backups/tally/backups
restore=(tally restore --from s3://my-bucket/production/replaced --data-dir restored)
mapfile -t environment < <(credentials)
refused 1 encrypted on db1 env "${environment[@]}" "${restore[@]}"
on db2 env "${environment[@]}" "${restore[@]}" --encryption-key-file /etc/tally/backup.key
on db1 systemctl start tally-drill.service
documented db1 offsite
on db1 sh -ec "$(doc_block rehearse) --encryption-key-file /etc/tally/backup.key"
extract keys/replaced
