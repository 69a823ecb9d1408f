#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A cluster and a mount that were set up by hand, with a self-signed certificate,
# can invite clients, and change to a private CA without an outage. A new
# cluster can use the administrator's own CA.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require systemd-nspawn jq

run() { on "$1" sh -ec "$2"; }

new_node() {
	create_machine "$1"
	install_packages "db$1"
	serve_ssh "db$1"
}

request='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
leaf="$request -subj /CN=tally -addext basicConstraints=critical,CA:FALSE -keyout key.pem -out cert.pem"

mounts_work() {
	run ops "echo $1 >/srv/other/keys/a; echo $1 >/srv/unit/keys/b"
	expect "$1" on db1 tally get a
	expect "$1" on db1 tally get b
}

change_ca() {
	local node
	documented db1 create-ca
	documented ops trust-ca
	documented db1 renew
	for node in db2 db3; do
		documented $node copy-ca
	done
	for node in db1 db2 db3; do
		on $node openssl verify -CAfile /etc/tally/ca.pem /etc/tally/cert.pem
		on $node systemctl restart tallyd
		eventually is_redundant on $node tally
		mounts_work $node
	done
}

step "an installation by hand"
for n in 1 2 3 4; do new_node $n; done
run db1 "cd /etc/tally; $leaf -addext subjectAltName=DNS:db1,DNS:db2,DNS:db3; chown tally: *.pem"
on db1 tee /etc/tally/tally.yaml <<END
listen: {public: "0.0.0.0:8080", peer: "[::]:8082"}
tls: {cert: /etc/tally/cert.pem, key: /etc/tally/key.pem}
END
on db1 systemctl restart tallyd
for node in db2 db3; do
	run $node 'systemctl stop tallyd; find /var/lib/tally -mindepth 1 -delete
		ssh -n db1 tar -C /etc -c tally | tar -C /etc -x
		ssh -n db1 cat /var/lib/tally/secret | install -m 600 -o tally /dev/stdin /var/lib/tally/secret
		echo "join: [db1:8082]" >>/etc/tally/tally.yaml; systemctl start tallyd'
done
eventually is_redundant on db1 tally
create_client
run ops 'mkdir /etc/tally /srv/unit; ssh -n db1 cat /etc/tally/cert.pem >/etc/tally/ca.pem
	umask 077; ssh -n db1 tally key create ops >/etc/tally/key'
documented ops remote-mount
on ops tee /etc/tally/client.conf <<END
TALLY_URL=https://db1:8080,https://db2:8080,https://db3:8080
TALLY_KEY=/etc/tally/key
TALLY_CA=/etc/tally/ca.pem
END
on ops touch /etc/tally/tallyfs.conf
refused 1 'Assertion failed' on ops systemctl start tallyfs@srv-unit
on ops rm /etc/tally/tallyfs.conf
on ops systemctl enable --now tallyfs@srv-unit
mounts_work first

step "what would split the cluster or lock out its clients is refused"
refused 1 'set up by hand' on db1 tallyd-setup init db1 db2 db3
refused 1 'lock out the clients' on db1 tallyd-setup renew
refused 1 'was not set up' on db1 tallyd-setup invite

step "an invitation replaces the key of the existing mounts"
on db1 tallyd-setup invite --client ops >"$work/invitation"
refused 1 'fstab mounts' on ops tallyfs-setup /srv/other <"$work/invitation"
on ops tallyfs-setup /srv/unit <"$work/invitation" >"$work/setup"
grep 'key revoke' "$work/setup" | on db1 sh -e
mounts_work unit
expect unit on ops tally get a

step "the cluster changes to a private CA"
change_ca

step "a CA whose key has leaked is replaced"
on db1 mv /etc/tally/ca.key /etc/tally/ca.pem /root
change_ca
on db1 tallyd-setup invite --client ops | on ops tallyfs-setup /srv/unit
mounts_work replaced
on db1 cat /etc/tally/ca.pem | on ops cmp - /etc/tally/ca.pem

step "a new cluster uses the administrator's CA"
destroy db3
new_node 3
run db4 "$request -subj /CN=company -keyout ca.key -out ca.pem; scp ca.key ca.pem db3:"
for node in db3 db4; do
	run $node "$leaf -CA ca.pem -CAkey ca.key -addext subjectAltName=DNS:$node"
	documented $node own-ca
done
on db1 tally member remove db3-8082
on db4 tallyd-setup init db3 db4
on db3 mv /etc/tally/cert.pem /root
refused 1 'not valid for db3' join_through db4 db3
on db3 mv /root/cert.pem /etc/tally
join_through db4 db3
on db3 test ! -e /etc/tally/ca.key
on db3 tally set a moved

step "a host moves to that cluster only on request"
on ops systemctl stop /srv/other
on db3 tallyd-setup invite --client ops >"$work/invitation"
refused 1 'another cluster' on ops tallyfs-setup /srv/unit <"$work/invitation"
on ops tallyfs-setup --force /srv/unit <"$work/invitation"
expect moved on ops cat /srv/unit/keys/a
for node in db3 db4; do expect moved on ops tally -u https://$node:8080 get a; done
