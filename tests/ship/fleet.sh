#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The recipes of doc/FLEET.md, on a machine with Debian's unmodified packages.
# An ordinary user publishes with an ordinary API key over TLS, and root mirrors
# with a read-only one. For each service, a good change takes effect, a bad one
# does not stay, and a revert repairs the service after it has stopped.
# shellcheck disable=SC2016 # the machine's shell expands its commands
set -eu
uses_build=yes
. "${top_srcdir:?}/tests/ship/lib.sh"
require systemd-nspawn jq openssl

root=$work/db1/root
host() { on db1 sh -ec "$1"; }
ci() { on db1 runuser -u ci -- sh -ec "cd; set -a; . ./env; $1"; }

start_node() {
	start_configured "$1" 'listen: {public: "10.0.0.254:8080"}' \
		"tls: {cert: $work/tls.pem, key: $work/tls.key}"
}

setup() {
	create_machine 1
	configure_apt db1
	openssl req -x509 -newkey ed25519 -nodes -days 90 -subj /CN=tally \
		-addext subjectAltName=IP:10.0.0.254 -keyout tls.key -out tls.pem 2>/dev/null
	start_node node
	install "$top_builddir/tally" "$root/usr/bin"
	sed 's|@bindir@|/usr/bin|' "$top_srcdir"/contrib/systemd/tally-mirror@.service.in \
		>"$root/etc/systemd/system/tally-mirror@.service"
	mkdir -p "$root/etc/tally/mirror"
	cp tls.pem "$root/etc/tally/ca.pem"
	host 'useradd -m ci'
	give_key ci readwrite /home/ci
	give_key hosts readonly /etc/tally/mirror
	host 'chown -R ci: /home/ci'
}

# give_key NAME ROLE DIR: write DIR/key, and the client's settings to DIR/env.
give_key() {
	(umask 077 && tally key create "$1" --role "$2" >"$root$3/key")
	printf '%s\n' TALLY_URL=https://10.0.0.254:8080 TALLY_CA=/etc/tally/ca.pem \
		"TALLY_KEY=$3/key" >"$root$3/env"
}

# Install these packages, and the libraries that tally needs.
install_services() {
	host "apt-get install $* curl libarchive13 libcjson1 libexpat1 liblmdb0 libsodium23 libuv1" \
		>"$work/apt" 2>&1 || fail "$(tail "$work/apt")"
}

# recipe PREFIX BLOCK: run the guide's mirror, until it has its first version.
# The functions below concern this prefix, and ci's directory of the same name.
recipe() {
	prefix=$1
	doc_block "$2" >"$root/root/$2"
	host "systemd-run -q -u tally-$2 -p EnvironmentFile=/etc/tally/mirror/env sh /root/$2"
	ci "tally rollout $prefix --wait --timeout 2m"
}

# publish COMMAND: change the directory, and apply it.
publish() {
	ci "(cd $prefix; $1); tally apply $prefix $prefix --links follow --name-status --yes" >"$work/applied"
}

good_change() {
	step "$prefix: a good change"
	publish "$1"
	ci "tally rollout $prefix --wait --timeout 2m"
}

# bad_change OPTION COMMAND: that option of the mirror rejects the change.
bad_change() {
	step "$prefix: a change that fails $1"
	ci "rm -rf saved; cp -a $prefix saved"
	publish "$2"
	refused 1 "$1" ci "tally rollout $prefix --wait --timeout 2m"
	ci "rm -rf $prefix; mv saved $prefix"
}

# Undo the last change, with the command that apply has printed.
revert() {
	step "$prefix: a revert"
	ci "$(sed -n 's/^to undo this: //p' "$work/applied")"
	ci "tally rollout $prefix --wait --timeout 2m"
}

# stops UNIT COMMAND: after COMMAND, the unit cannot start.
stops() {
	step "$1 stops"
	host "$2; systemctl restart $1 || :"
	eventually host "systemctl is-failed $1"
}

serves() {
	[ "$(host "curl -fsS ${2:-localhost}")" = "$1" ]
}

test_nginx() {
	install_services nginx
	ci "$(doc_block publish-nginx)"
	host 'echo "# local" >/etc/nginx/conf.d/local.conf; echo "# edited" >>/etc/nginx/mime.types'
	recipe web nginx
	good_change 'echo "server { listen 80; return 200 one; }" >sites-available/default'
	eventually serves one
	expect 'root root' host 'stat -c "%U %G" /etc/nginx/sites-available/default'

	bad_change --check 'sed -i s/return/retrun/ sites-available/default'
	host 'nginx -t'
	revert
	bad_change --health 'sed -i s/200/500/ sites-available/default'
	eventually serves one
	revert

	host 'touch /srv/extra.conf'
	good_change 'echo "include /srv/extra.conf;" >conf.d/extra.conf'
	stops nginx 'rm /srv/extra.conf'
	revert
	serves one
	host 'test -f /etc/nginx/conf.d/local.conf'

	step "the unit takes over, and nginx starts without the cluster"
	host 'systemctl stop tally-nginx'
	doc_block mirror-unit | grep -v ^TALLY_ | cat - "$root/etc/tally/mirror/env" \
		>"$root/etc/tally/mirror/nginx.conf"
	host 'systemctl enable --now tally-mirror@nginx'
	tally backup create older
	tally backup download older backup
	good_change 'rm conf.d/extra.conf; sed -i s/one/two/ sites-available/default'
	stop_daemon
	power_off db1
	boot db1
	serves two
	expect active host 'systemctl is-active tally-mirror@nginx'

	step "the cluster is rebuilt from an older backup"
	mkdir rebuilt
	tally restore --from backup --data-dir rebuilt/data
	start_node rebuilt
	eventually ci 'tally rollout web 2>&1 | grep -e --force'
	serves two
	host 'set -a; . /home/ci/env; tally apply /var/lib/tally-mirror/etc-nginx-*/current/ web --yes'
	documented db1 mirror-rebuild
	ci 'tally rollout web --wait'
	serves two
	good_change 'sed -i s/two/three/ sites-available/default'
	eventually serves three
}

test_haproxy() {
	install_services haproxy procps
	ci 'cp -r /etc/haproxy lb
		printf "%s\n" "frontend web" "bind :80" \
			"http-request return status 200 content-type text/plain string one" >>lb/haproxy.cfg
		tally apply lb lb --name-status --yes'
	recipe lb haproxy
	good_change 'sed -i "s/string one/string two/" haproxy.cfg'
	eventually serves two

	bad_change --check 'echo nonsense >>haproxy.cfg'
	revert
	bad_change --health 'sed -i "s/status 200/status 503/" haproxy.cfg'
	eventually serves two
	revert

	host 'touch /srv/blocked'
	good_change 'echo "acl blocked src -f /srv/blocked" >>haproxy.cfg'
	stops haproxy 'rm /srv/blocked'
	revert
	serves two
}

test_sshd() {
	install_services openssh-server openssh-client
	ci 'ssh-keygen -q -N "" -f id; tally set ssh/root.keys <id.pub
		mkdir sshd; echo "PasswordAuthentication no" >sshd/fleet.conf
		tally apply sshd sshd --yes'
	login='ssh -i id -o BatchMode=yes -o StrictHostKeyChecking=no root@localhost'
	recipe ssh/root.keys authorized-keys
	expect root ci "$login whoami"
	recipe sshd sshd
	good_change 'echo "SetEnv FLEET=one" >>fleet.conf'
	expect one ci "$login printenv FLEET"

	bad_change --check 'echo "Nonsense yes" >>fleet.conf'
	revert
	bad_change --health 'echo "Port 2222" >>fleet.conf'
	eventually ci "$login true"
	revert

	host 'ssh-keygen -q -N "" -f /srv/host_key'
	good_change 'echo "HostKey /srv/host_key" >>fleet.conf'
	stops ssh 'rm /srv/host_key'
	revert
	expect one ci "$login printenv FLEET"
}

test_sudo() {
	install_services
	ci 'mkdir sudoers; echo "ci ALL=NOPASSWD: /usr/bin/true" >sudoers/ci
		tally apply sudoers sudoers --yes'
	recipe sudoers sudo
	ci '! sudo -n whoami'
	good_change 'echo "ci ALL=NOPASSWD: /usr/bin/whoami" >>ci'
	expect root ci 'sudo -n whoami'

	bad_change --check 'echo "ci ALL NOPASSWD" >broken'
	host 'visudo -c'
	revert

	step "an empty directory takes every rule away"
	ci 'rm sudoers/ci; tally apply sudoers sudoers --allow-empty --yes' >"$work/applied"
	ci 'tally rollout sudoers --wait; ! sudo -n whoami'
	expect README host 'ls -A /etc/sudoers.d'
	revert
	expect root ci 'sudo -n whoami'
}

test_cron() {
	install_services
	ci 'mkdir cron; echo "@reboot root true" >cron/fleet; tally apply cron cron --yes'
	recipe cron cron
	good_change 'echo "* * * * * root whoami >/run/job" >fleet'
	eventually host 'grep root /run/job'

	bad_change --check 'echo "61 * * * * root true" >fleet'
	revert

	good_change 'echo "* * * * * root true" >fleet'
	host 'systemctl stop cron; rm /run/job'
	revert
	eventually host 'grep root /run/job'
	host 'test -f /etc/cron.d/e2scrub_all'
}

test_logrotate() {
	install_services
	ci 'mkdir logrotate; printf "/var/log/app.log {\nmissingok\n}\n" >logrotate/app
		tally apply logrotate logrotate --yes'
	recipe logrotate logrotate
	good_change 'sed -i "s/missingok/&\nsize 1/" app'
	host 'echo line >/var/log/app.log; systemctl start logrotate; grep line /var/log/app.log.1'

	bad_change --check 'sed -i "s/size 1/size many/" app'
	revert
	bad_change --check 'sed -i "s/size 1/sise 1/" app'
	revert
	bad_change --check 'sed -i "s/app.log/dpkg.log/" app' # which a package rotates
	revert

	good_change 'sed -i /missingok/d app'
	stops logrotate 'rm /var/log/app.log'
	revert
	host 'systemctl start logrotate'
}

resolves() {
	host 'host -W 1 -t A shop.test 127.0.0.1' | grep "has address $1"
}

test_bind() {
	install_services bind9 bind9-host
	owner=$(host 'stat -c "%U %G %a" /etc/bind/rndc.key')
	host 'cp -r /etc/bind /home/ci/dns; chown -R ci: /home/ci/dns'
	ci 'tally apply dns dns --name-status --yes'
	recipe dns bind
	good_change 'sed s/127.0.0.1/192.0.2.1/ db.local >db.shop; echo >>rndc.key
		echo "zone shop.test { type primary; file \"/etc/bind/db.shop\"; };" >>named.conf.local'
	eventually resolves 192.0.2.1
	expect "$owner" host 'stat -c "%U %G %a" /etc/bind/rndc.key'

	bad_change --check 'echo nonsense >>db.shop'
	revert
	bad_change --health 'sed -i "s/^options {/& allow-query { none; };/" named.conf.options'
	eventually resolves 192.0.2.1
	revert

	host 'touch /etc/bind/extra.conf'
	good_change 'echo "include \"/etc/bind/extra.conf\";" >>named.conf.local'
	stops named 'rm /etc/bind/extra.conf'
	revert
	resolves 192.0.2.1
}

test_hosts() {
	install_services
	ci 'printf "127.0.0.1 localhost\n10.0.0.254 db1 db2 db3\n" | tally set net/hosts -'
	recipe net/hosts hosts
	ci 'tally get net/hosts | sed "s/ db2//" | tally set net/hosts -'
	refused 1 --check ci 'tally rollout net/hosts --wait --timeout 2m'
	host 'getent hosts db2'
}

# issue N: as certbot does, add files to archive/, and point live/ at them.
issue() {
	host "cd /etc/letsencrypt/archive/shop
		openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=shop$1 \
			-keyout privkey$1.pem -out fullchain$1.pem 2>/dev/null
		for f in privkey fullchain; do ln -sf ../../archive/shop/\${f}$1.pem ../../live/shop/\$f.pem; done
		chown -R ci /etc/letsencrypt"
}

renew() {
	ci "RENEWED_LINEAGE=/etc/letsencrypt/live/shop; $(doc_block publish-certificate)" >"$work/applied"
}

presents() {
	host 'openssl s_client -connect localhost:443 </dev/null 2>&1' | grep "^subject=CN = $1"
}

test_certbot() {
	install_services nginx openssl ssl-cert
	host 'mkdir -p /etc/letsencrypt/live/shop /etc/letsencrypt/archive/shop'
	issue 1
	refused 1 'links follow' ci 'tally apply /etc/letsencrypt/live/shop tls/shop --yes'
	renew
	not grep PRIVATE "$work/applied"
	recipe tls/shop certificate
	expect 'root ssl-cert 640' host 'stat -c "%U %G %a" /etc/ssl/shop/privkey.pem'
	host 'runuser -u daemon -g ssl-cert -- test -r /etc/ssl/shop/privkey.pem
		! runuser -u nobody -- test -r /etc/ssl/shop/privkey.pem'
	host 'echo "server { listen 443 ssl; ssl_certificate /etc/ssl/shop/fullchain.pem;
		ssl_certificate_key /etc/ssl/shop/privkey.pem; }" >/etc/nginx/conf.d/shop.conf'
	issue 2
	renew
	ci 'tally rollout tls/shop --wait'
	eventually presents shop2

	step "a key that does not match the certificate"
	host 'ln -sf ../../archive/shop/privkey1.pem /etc/letsencrypt/live/shop/privkey.pem'
	renew
	refused 1 --check ci 'tally rollout tls/shop --wait'
	host 'nginx -t'
	revert

	issue 3
	renew
	eventually presents shop3
	host 'systemctl kill -s KILL nginx'
	eventually host 'systemctl is-failed nginx'
	revert
	presents shop2
}

test_traefik() {
	require traefik
	install_services iproute2
	install "$(command -v traefik)" "$root/usr/bin"
	mkdir -p "$root/etc/traefik/dynamic"
	cat >"$root/etc/traefik/traefik.yml" <<-'END'
		entryPoints: {web: {address: ":80"}}
		ping: {manualRouting: true}
		providers: {file: {directory: /etc/traefik/dynamic, watch: true}}
	END
	printf '%s\n' '[Service]' ExecStart=/usr/bin/traefik >"$root/etc/systemd/system/traefik.service"
	host 'systemctl start traefik'
	ci 'mkdir routes
		echo "http: {routers: {ping: {rule: Path(\`/ping\`), service: ping@internal}}}" >routes/ping.yml
		sed "s/{ping/{home/; s,/ping,/," routes/ping.yml >routes/home.yml
		tally apply routes routes --yes'
	recipe routes traefik
	good_change 'sed "s/{ping/{shop/; s,/ping,/shop," ping.yml >shop.yml'
	serves OK localhost/shop

	bad_change --check 'sed "s/{ping/{new/; s,/ping,/new," ping.yml >new.yml; echo "http: {" >broken.yml'
	expect $'home.yml\nping.yml\nshop.yml' host 'ls -A /etc/traefik/dynamic'
	revert
	bad_change --health 'rm home.yml'
	eventually serves OK
	revert
	not serves OK localhost/new

	good_change 'rm shop.yml'
	not serves OK localhost/shop
	host 'systemctl kill -s KILL traefik'
	eventually host 'systemctl is-failed traefik'
	revert
	serves OK localhost/shop
}

run_tests "$@"
