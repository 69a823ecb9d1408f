#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The commands of the README and doc/INSTALL.md lead to three nodes with TLS,
# encrypted backups in a bucket, and an operations host. Its cron job then loses no
# write and no backup while certificates, a machine and the host's key are replaced.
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
	serve_ssh "db$1"
}

# readme MACHINE: run the command that the README shows after that machine's prompt.
readme() {
	local command
	command=$(sed -n "/^  $1# /{ s///; /|\$/N; s|BUCKET/PATH|my-bucket/production|; p; }" \
		"$top_srcdir/README")
	[ -n "$command" ] || fail "the README has no command for $1"
	on "$1" sh -ec "$command" || fail "the README's command failed on $1"
}

check_node() {
	eventually is_redundant on "$1" tally
	expect_status 0 on "$1" tally backup status --archive
	printed '^location  *s3://my-bucket/production$' '^encrypted  *true$'
	eventually is_healthy "$1"
	reports "$1" ".name == \"$1\"" status
	expect hello on ops tally -u "https://$1:8080" get app/greeting
}

# The job counts under a lock and takes the backup of SCRIPTING.md, until it is
# stopped. It must print nothing.
start_job() {
	{
		sed -n '/^nightly() {/,/^}/p' "$top_srcdir/doc/SCRIPTING.md"
		cat <<-'END'
			cd /srv/tally
			until [ -e /root/stop ]; do
				flock keys/job.lock sh -c 'echo x >>keys/rounds' || echo "a write failed"
				{ flock 9 && nightly /root/copies; } 9>/root/backing-up || echo "a backup failed"
				echo x >>/root/rounds
				sleep 1
			done
		END
	} >"$work/ops/root/root/job"
	on ops mkdir copies
	on ops touch rounds
	echo '* * * * * root flock -n /root/job sh /root/job >>/root/job.log 2>&1' \
		>"$work/ops/root/etc/cron.d/job"
}

# The job completes a whole round from now on, and has never failed.
job_continues() {
	local rounds=$work/ops/root/root/rounds
	eventually has_lines "$rounds" $(($(wc -l <"$rounds") + 2))
	expect '' on ops cat job.log
}

# between_backups COMMAND...: a backup fails, and says so, if its node stops.
between_backups() {
	{ flock 9 && "$@"; } 9>"$work/ops/root/root/backing-up"
}

served_certificate() {
	on db2 sh -c "openssl s_client -connect $1:8080 </dev/null 2>&1 | openssl x509 -noout -serial"
}

# extract DIRECTORY: root's tar preserves contents, owners and modes on the mount.
extract() {
	on ops mkdir "/srv/tally/$1"
	on ops tar -C "/srv/tally/$1" -xf skel.tar
	on ops tar -C "/srv/tally/$1" --compare -f skel.tar
	expect 1234:5678 on ops stat -c %u:%g "/srv/tally/$1/skel/.profile"
}

step "three nodes form a cluster"
for n in 1 2 3; do new_node $n; done
minio_host=10.0.0.254
start_minio
s3_curl my-bucket -X PUT
credentials >"$work/db1/root/root/credentials"
readme db1
runbook db1 init # the same, which may be repeated
create_client
documented ops save-settings
readme db2
runbook db3 join

step "an operations host needs no options and no administrator's key"
readme ops
runbook ops first-data
start_job
expect 600 on ops stat -c %a /etc/tally/key
on db1 tally key list | grep ' readwrite .* ops$'
for node in db1 db2 db3; do
	check_node $node
	! on $node journalctl -u tallyd | grep -E 'alarm.*(key|backup)' || fail "a false alarm on $node"
done
on ops sh -c 'echo oops >/srv/tally/keys/app/greeting'
on ops tally lock undo -- tally revert app/greeting --yes
expect hello on db3 tally get app/greeting
on ops tar -C /etc --owner 1234 --group 5678 -cf skel.tar skel
extract keys/unpacked
extract blobs/unpacked

step "certificates are renewed, and the nodes restart"
job_continues
for node in db1 db2 db3; do
	before=$(served_certificate $node)
	runbook $node renew
	[ "$(served_certificate $node)" != "$before" ] || fail "$node serves the old certificate"
	between_backups on $node systemctl restart tallyd
	check_node $node
done
job_continues

step "the first node is lost"
between_backups destroy db1
outage
job_continues

step "the replacement serves the API, and encrypts its backups"
new_node 1 777
runbook db1 replace
check_node db1
expect $'600\n600\n600\n600' on db1 stat -c %a /etc/tally/{backup.key,ca.key,key.pem,s3-credentials}
on db1 tally leader transfer db1
eventually on db1 sh -c 'tally status | grep "^leader  *db1"'
runbook db1 replaced
expect '' on db1 find /var/backups/tally/backups -type f ! -name 'location-*'
restore=(tally restore --from s3://my-bucket/production/replaced --data-dir restored)
mapfile -t environment < <(credentials)
refused 1 encrypted on ops env "${environment[@]}" "${restore[@]}"
on db2 "${restore[@]}"
on db1 tally backup list --archive
on db1 tally backup verify --archive
on db1 systemctl start tally-drill.service
documented db1 offsite
documented db1 rehearse
extract keys/replaced
job_continues

step "the host's key is replaced"
on ops cp -p /etc/tally/key old.key
# This is refused at the moments when the job has its lock.
eventually on ops sh -ec "$(doc_block rotate-host)"
grep '^  sudo tally key revoke' "$work/attempt" | on db1 sh -e
refused 1 'API key' on ops tally -k old.key get app/greeting
job_continues

step "the backup key is replaced"
head -c 32 /dev/urandom | base64 >"$work/new.key"
for node in db1 db2 db3; do
	cp "$work/new.key" "$work/$node/root/root"
	between_backups on $node sh -ec "$(doc_block change-backup-key)"
	eventually is_redundant on $node tally
done
documented ops save-settings
job_continues

step "a fourth node touches no client"
new_node 4
runbook db4 join
expect hello on ops env TALLY_CA=/etc/tally/ca.pem \
	tally -u https://db4:8080 -k /etc/tally/key get app/greeting
job_continues

step "every round counted once, and the saved settings restore the job's backup"
on ops sh -c 'touch stop && flock job true'
expect '' on ops cat job.log
on ops cmp rounds /srv/tally/keys/rounds
on ops tar -xf tally-settings.tar
# shellcheck disable=SC2016 # expanded on the machine
on ops sh -c 'tally restore --from "$(ls copies/*.gz | tail -n 1)" --data-dir rehearsal \
	--encryption-key-file tally/backup.key'
on ops sh -c 'cat tally/backup.key old.key /etc/tally/key' >"$work/secrets"
echo "$AWS_SECRET_ACCESS_KEY" >>"$work/secrets"
for machine in db1 db2 db3 ops; do
	! on $machine journalctl | grep -Ff "$work/secrets" || fail "$machine has logged a secret"
done

step "the host mounts at boot, although its first node is lost"
power_off db1
power_off ops RTMIN+4
boot ops
eventually on ops grep survived /srv/tally/keys/app/outage
