#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The setup commands refuse each misstep before they change anything, and can be
# repeated.
# shellcheck disable=SC2016 # the commands are expanded on the machines
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
require systemd-nspawn jq

run() { on "$1" sh -ec "$2" </dev/null; }

state() {
	run "$1" 'find /etc/tally /etc/fstab /etc/systemd/system /run/tally*-setup.??????/ \
			-type f -exec sha256sum {} + 2>/dev/null | sort
		systemctl show -p MainPID tallyd tallyfs@srv-tally'
}

# refusals MACHINE: each line of standard input is MESSAGE|COMMAND.
refusals() {
	local before message command
	before=$(state "$1")
	while IFS='|' read -r message command; do
		refused 1 "$message" run "$1" "$command"
		! grep -F "$AWS_SECRET_ACCESS_KEY" "$work/out" "$work/err" || fail "a secret was printed"
		[ "$(state "$1")" = "$before" ] || fail "this has changed $1: $command"
	done
}

# invite MACHINE FILE ARGUMENT...
invite() { on db1 tallyd-setup invite "${@:3}" >"$work/$1/root/root/$2"; }

for n in 1 2; do
	create_machine $n
	install_packages db$n
done
create_client
minio_host=10.0.0.254
start_minio
credentials | tee "$work"/db{1,2}/root/root/credentials >/dev/null
init='tallyd-setup init db1 db2 --s3 s3://tally/site'

step "a snapshot from before the first write costs no backups"
create_machine 5 lone
install_packages lone
run lone 'tallyd-setup init; systemctl stop tallyd; cp -a /var/lib/tally snapshot'
run lone 'systemctl start tallyd; tally set greeting hello; tally backup create
	systemctl stop tallyd; rm -r /var/lib/tally; mv snapshot /var/lib/tally; tallyd-setup restore'
expect hello on lone tally get greeting
destroy lone

step "init"
on db1 tally set greeting hello
# Any style of YAML will do, since the file is never edited.
yaml='{"backup": {"dir": "/var/backups/tally/backups", keep: 30}, archive: {enabled: yes},
  listen: {peer: "0.0.0.0:8082"}}'
on db1 tee /etc/tally/tally.yaml <<<"$yaml"
refusals db1 <<END
first run.* init|tallyd-setup invite
need listen.public|tallyd-setup invite --client ops
no CA|tallyd-setup renew
must include this one|tallyd-setup init db2 db3
not a host name|tallyd-setup init db1,db2
without a port|tallyd-setup init db1:8082
without a port|tallyd-setup invite db1:443
bad ip address|tallyd-setup init db1 10.0.0.300
several profiles|cat credentials credentials | $init
s3://BUCKET|tallyd-setup init db1 --s3 tally <credentials
NoSuchBucket|tallyd-setup init db1 --s3 s3://absent/site <credentials
SignatureDoesNotMatch|sed s/secret/typo/ credentials | $init
each line|cut -d = -f 2 credentials | $init
must be run as root|runuser -u tally tallyd-setup init db1
END
# The service's user gains no rights through the files that it can change.
on db1 chown tally /etc/tally
refusals db1 <<<'another user can change|tallyd-setup init db1'
run db1 'cd /etc/tally; chown root .; mkdir conf.d; echo "s3: {credentials_file: /var/tmp/aws}" >conf.d/a.yaml
	printf "[default]\ncredential_process = touch /var/tmp/ran\n" | runuser -u tally tee /var/tmp/aws'
refusals db1 <<<"credential_process|$init"
expect tally on db1 stat -c %U /var/tmp/ran
on db1 chmod 600 /etc/tally/conf.d/a.yaml
refusals db1 <<<'tally cannot read|tallyd-setup init db1'
on db1 rm /etc/tally/conf.d/a.yaml
on db1 systemd-run --unit other --socket-property ListenStream=8080 true
refusals db1 <<<'already in use|tallyd-setup init db1'
on db1 systemctl stop other.socket
run db1 'echo "archive: {dir: /var/backups/tally/shut}" >/etc/tally/conf.d/a.yaml
	install -d -o tally /var/backups/tally/shut; tallyd-setup init db1 db2; chmod 500 /var/backups/tally/shut/*/'
refused 1 'the archive fails: .*denied' on db1 sh -c 'tally set more 1; tallyd-setup init'
run db1 'rm /etc/tally/conf.d/a.yaml; tallyd-setup init db1 db2'
keys=$(on db1 sha256sum /etc/tally/{backup.key,ca.key,ca.pem})
run db1 "sed 's/=\(.*\)/=\"\1\"\r/; s/^/export /' credentials | $init"
run db1 "$init"
expect "$keys" on db1 sha256sum /etc/tally/{backup.key,ca.key,ca.pem}
on db1 tally config | grep '^backup.keep  *30 '
on db1 tally config | grep '^listen.peer  *0.0.0.0:8082 '
# Nor through its responses, although bash runs commands in arithmetic.
on db1 install -D /dev/stdin forged/tally <<'END'
#!/bin/bash
set -o pipefail
/usr/bin/tally "$@" | sed -E 's/("'"$field"'": *)[0-9]+/\1"PATH[$(touch \/root\/owned)]"/'
END
for field in voters expected_voters members revision visible_revision; do
	run db1 "field=$field PATH=/root/forged:\$PATH bash /usr/sbin/tallyd-setup init db1 db2 || :"
	on db1 test ! -e owned
done
on db1 openssl verify -x509_strict -purpose sslserver -attime $((EPOCHSECONDS - 3600)) \
	-CAfile /etc/tally/ca.pem /etc/tally/cert.pem
# Unlike a node's certificate, the CA cannot be renewed if the clock was ahead.
on db1 openssl verify -attime $((EPOCHSECONDS - 30 * 86400)) -CAfile /etc/tally/{ca.pem,ca.pem}
expect "$yaml" on db1 cat /etc/tally/tally.yaml
run db1 'echo "advertise: db1:8082" >/etc/tally/conf.d/a.yaml'
refusals db1 <<<'move them to .*local.yaml|tallyd-setup invite'
on db1 mv /etc/tally/conf.d/{a,local}.yaml

step "join"
for machine in db2 ops; do invite $machine node; done
for machine in db2 ops; do invite $machine client --client ops --backups; done
refusals db2 <<END
already has backups|$init <credentials
input is empty|tallyd-setup join
not a complete invitation|head -n -1 node | tallyd-setup join
not a complete invitation|tallyd-setup join <credentials
is for tallyfs-setup|tallyd-setup join <client
supply the saved settings|tallyd-setup restore
is not the output of|tallyd-setup restore <node
was not set up|tallyd-setup takeover
node of another cluster|tallyfs-setup /srv/tally <client
END
run db2 'tallyd-setup init db1 db2; tally set precious data; cp /etc/tally/backup.key own.key'
refusals db2 <<<'has data.*--force|tallyd-setup join <node'
run db2 '(echo Welcome; sed "s/$/\r/" node) | tallyd-setup join --force'
run db2 'cmp own.key /etc/tally/replaced-*/backup.key'
expect "$keys" on db2 sha256sum /etc/tally/{backup.key,ca.key,ca.pem}
expect hello on db2 tally get greeting
on db2 test ! -e /etc/tally/conf.d/local.yaml
eventually is_healthy db1
run db2 'tallyfs-setup /srv/tally <client; grep hello /srv/tally/keys/greeting'
for node in db1 db2; do
	before=$(state $node)
	join_through db1 $node --force | grep 'already a member'
	expect "$before" state $node
done

step "init moves the backups of a cluster"
for node in db1 db2; do run $node "$init-2"; done
expect "$keys" on db2 sha256sum /etc/tally/{backup.key,ca.key,ca.pem}

step "a client"
for options in '--end --role admin --prefix' '--client other' '--backups --owner'; do
	expect_status 2 run db1 "tallyd-setup invite --client ops $options"
done
run ops 'install -d -o daemon /srv/user; ln -s /srv /srv/user/link; ln -s user /srv/link
	mkdir -p /etc/tally
	printf "TALLY_URL=https://other\nTALLY_KEY=/etc/tally/key2\n" >/etc/tally/client.conf'
refusals ops <<<'may be for another cluster|tallyfs-setup /srv/tally <client'
on ops rm -r /etc/tally
refusals ops <<'END'
not a complete invitation|tallyfs-setup /srv/tally
not a complete invitation|head -n -1 client | tallyfs-setup /srv/tally
not a complete invitation|sed 's/^url .*/&$(reboot)/' client | tallyfs-setup /srv/tally
not a complete invitation|sed s/https/http/ client | tallyfs-setup /srv/tally
is for a node|tallyfs-setup /srv/tally <node
can change /srv/user|tallyfs-setup /srv/user/a/tally <client
can change /srv/user|tallyfs-setup /srv/user/link/tally <client
can change /srv/link|tallyfs-setup /srv/link/tally <client
not an empty directory|tallyfs-setup /root <client
no node accepts|sed 's/^key tally_..../key tally_0000/' client | tallyfs-setup /srv/tally
no node accepts|sed /BEGIN/,/-END/d client | tallyfs-setup /srv/tally
END
run ops 'umask 077; tallyfs-setup /srv/tally/ <client'
before=$(state ops)
run ops 'tallyfs-setup /srv/tally <client'
expect "$before" state ops
expect hello on ops runuser -u daemon cat /srv/tally/keys/greeting

step "nothing can be written below a stopped mount"
on ops systemctl stop tallyfs@srv-tally
refused 1 'not permitted' on ops mkdir /srv/tally/keys
run ops 'tallyfs-setup /srv/tally <client'

step "the unit's restrictions allow nosymfollow"
run ops 'mkdir /srv/safe /etc/systemd/system/tallyfs@srv-safe.service.d; cd /etc/systemd/system
	printf "[Service]\nEnvironment=TALLYFS_OPTIONS=-onosymfollow\n" >tallyfs@srv-safe.service.d/o.conf
	systemctl daemon-reload; systemctl start tallyfs@srv-safe; ln -s /etc/passwd /srv/safe/keys/link'
refused 1 'Too many levels' on ops cat /srv/safe/keys/link
on ops systemctl stop tallyfs@srv-safe

step "its key is replaced"
invite ops weaker --client ops
invite ops owned --client ops --owner daemon
invite ops renamed --client app --backups
invite ops next --client ops --backups
run ops 'sed -i "1i TALLY_URL=http://127.0.0.1:1" /etc/tally/client.conf # a later line overrides it
	mkdir outage; printf "#!/bin/sh\n[ \"\$2\" != lock ] && /usr/bin/tally \"\$@\"\n" >outage/tally
	chmod +x outage/tally; mkdir full; ln -s /bin/false full/sync'
refusals ops <<'END'
cannot write to /etc/tally|PATH=/root/full:$PATH tallyfs-setup /srv/tally <next
cannot list the locks|PATH=/root/outage:$PATH tallyfs-setup /srv/tally <next
cannot take backups|tallyfs-setup /srv/tally <weaker
was revoked, has another name|tallyfs-setup /srv/app <renamed
the new one .*owner=1:1|tallyfs-setup /srv/tally <owned
key revoke [0-9a-f]|tallyfs-setup /root <next
would lose these locks|flock /srv/tally/keys/job tallyfs-setup /srv/tally <next
would lose these locks|flock /srv/tally/blobs/job tallyfs-setup /srv/tally <next
would lose these locks|tally lock job -- tallyfs-setup /srv/tally <next
would lose these locks|tally lock job -- unshare --uts sh -c 'hostname new; tallyfs-setup /srv/tally <next'
END
on ops sed -i 1d /etc/tally/client.conf
run ops 'chgrp daemon /etc/tally/key; chmod 640 /etc/tally/key'
run ops 'tallyfs-setup /srv/tally <next' | grep 'key revoke' | on db1 sh -e
on db1 tally --json key list |
	jq -e '[.keys[] | select(.key_name == "ops" and .state == "active")] | length == 1'
expect hello on ops runuser -u daemon tally get greeting
run ops 'echo after >/srv/tally/backups/new'

step "each kind of key mounts, also with new addresses"
on ops install -d -o daemon /srv/tally/keys/app
for options in '--owner daemon' '--prefix app/ db2' --read-only; do
	# shellcheck disable=SC2086
	invite ops limited --client app $options
	run ops 'tallyfs-setup --force /srv/tally <limited; ls /srv/tally/keys/app'
	! run ops 'echo changed >/srv/tally/keys/greeting' || fail "$options had no effect"
	# shellcheck disable=SC2086
	invite ops limited --client app $options
	[ "$options" = --read-only ] ||
		refusals ops <<<'lose these locks|tally lock app/job -- tallyfs-setup /srv/tally <limited'
	run ops 'tallyfs-setup /srv/tally <limited'
done

step "the saved settings rebuild the cluster on other machines"
run db1 'tally backup create last; tar -C /etc -c tally >settings.tar'
for n in 3 4; do
	create_machine $n
	install_packages db$n
done
for node in db1 db2 db3; do on $node systemctl stop tallyd; done
on db1 cat settings.tar | on db3 tee settings.tar >/dev/null
on db3 touch /var/backups/tally/foreign
refusals db3 <<<'files of another user|tallyd-setup restore <settings.tar'
run db3 'chown -R tally: /var/backups/tally; tallyd-setup restore <settings.tar'
join_through db3 db4

step "invitations follow the members, in the form that init was given"
on db3 tallyd-setup invite --client app --read-only | on ops tallyfs-setup /srv/tally
on ops grep -x TALLY_URL=https://db3:8080,https://db4:8080 /etc/tally/client.conf
expect hello on ops cat /srv/tally/keys/greeting
for node in db3 db4; do expect hello on ops tally -u https://$node:8080 get greeting; done
run db3 'tallyd-setup init 10.0.0.3'
on db3 tallyd-setup invite --client app --read-only | on ops tallyfs-setup /srv/tally
for n in 3 4; do expect hello on ops tally -u https://10.0.0.$n:8080 get greeting; done
