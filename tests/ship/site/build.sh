# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2016,SC2154 # sourced by site.sh; the machines expand commands
# The hosts of the site, and how each is set up:
#   db1 to db3  the nodes, each with a disk of its own on /var/lib/tally
#   ops1, ops2  the jobs, a service and a mirrored nginx; ops2 must use the proxy
#   proxy       nginx, for tally.example.com and www.example.com
#   infra       the name server and Prometheus
# MinIO runs outside the machines, as s3.example.com.

nodes=(db1 db2 db3)
clients=(ops1 ops2)
declare -A number=([db1]=1 [db2]=2 [db3]=3 [db4]=4 [ops1]=11 [ops2]=12 [proxy]=20 [infra]=53)
minio_host=10.0.0.253

# run MACHINE SCRIPT: as root. as_app does the same as the ordinary user.
run() { on "$1" sh -ec "$2"; }
as_app() { on "$1" runuser -u app -- sh -ec "cd; $2"; }

# put MACHINE FILE: write standard input to the file.
put() { on "$1" tee "$2" >/dev/null; }

# quietly COMMAND...: show the output only after a failure.
quietly() {
	"$@" >"$work/quiet" 2>&1 || fail "$*: $(tail -n 20 "$work/quiet")"
}

# add_disk MACHINE: its image is in memory, so that the host's load does not slow it.
add_disk() {
	truncate -s 2G "/run/$1.disk"
	mkfs.ext4 -q -m 0 "/run/$1.disk"
	mount -n -o loop,discard,X-mount.mkdir "/run/$1.disk" "$work/$1/root/var/lib/tally"
	rm "/run/$1.disk"
}

new_host() {
	local etc=$work/$1/root/etc
	create_root "${number[$1]}" "$1"
	echo '127.0.0.1 localhost' >"$etc/hosts"
	printf '%s\n' 'search example.com' 'nameserver 10.0.0.53' >"$etc/resolv.conf"
	[[ $1 != db* ]] || add_disk "$1"
	configure_apt "$1"
	boot "$1"
}

create_hosts() {
	local host
	step "the machines boot"
	for host in infra proxy "${nodes[@]}" "${clients[@]}"; do new_host "$host"; done
	ip address add "$minio_host/24" dev lan
	ip -n ops2 rule add dport 8080 prohibit
	start_minio
	s3_curl my-bucket -X PUT
}

build_name_server() {
	local host
	quietly on infra apt-get install dnsmasq openssh-client
	{
		for host in "${!number[@]}"; do echo "10.0.0.${number[$host]} $host.example.com"; done
		echo "10.0.0.${number[proxy]} tally.example.com www.example.com"
		echo "$minio_host s3.example.com"
	} | put infra /etc/hosts.site
	printf '%s\n' no-resolv 'local=/#/' addn-hosts=/etc/hosts.site | put infra /etc/dnsmasq.d/site
	on infra systemctl restart dnsmasq
}

install_node() {
	quietly on "$1" sh -ec "$(doc_block install)"
	quietly serve_ssh "$1"
	eventually on "$1" tally health
}

build_cluster() {
	local node
	for node in "${nodes[@]}"; do install_node "$node"; done
	put db1 credentials <<-END
		AWS_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID
		AWS_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY
		AWS_REGION=$AWS_REGION
		AWS_ENDPOINT_URL=http://s3.example.com:$minio_port
	END
	runbook db1 init
	on db1 sed -i -e 's|schedule: .*|schedule: "*/5 * * * *"|' \
		-e 's|^listen:|&\n  proxies: [10.0.0.20]|' /etc/tally/tally.yaml
	runbook db1 metrics
	eventually on db1 tally health
	runbook db2 join
	runbook db3 join
	runbook db1 wait
}

build_proxy() {
	local node
	quietly on proxy apt-get install nginx openssl openssh-client
	allow_ssh proxy
	documented proxy proxy
	quietly run proxy 'new="openssl req -x509 -newkey ed25519 -nodes" name=tally.example.com
		$new -subj /CN=company -keyout ca.key -out ca.pem
		$new -subj /CN=$name -CA ca.pem -CAkey ca.key -addext subjectAltName=DNS:$name \
			-keyout /etc/ssl/private/$name.key -out /etc/ssl/certs/$name.pem'
	for node in "${nodes[@]}"; do
		on proxy cat ca.pem | put "$node" proxy-ca.pem
		documented "$node" proxy-ca
	done
	quietly on proxy openssl req -x509 -newkey ed25519 -nodes -subj /CN=www.example.com \
		-keyout /etc/nginx/www.key -out /etc/nginx/www.pem
	put proxy /etc/nginx/conf.d/www.conf <<-END
		server {
			listen 443 ssl default_server;
			ssl_certificate www.pem;
			ssl_certificate_key www.key;
			return 200 "the other site";
		}
	END
	on proxy systemctl restart nginx
}

build_clients() {
	local host
	for host in "${clients[@]}"; do
		quietly run "$host" 'apt-get install ./tallyfs_*.deb ./python3-tallyfs_*.deb \
			curl git nginx openssh-client sqlite3; useradd -m -u 2000 app'
		allow_ssh "$host"
	done
	documented ops1 save-settings
	runbook ops1 client
	runbook ops2 proxy-client
	runbook ops1 first-data
	run ops1 'cd /srv/tally; install -d -o app -g app keys/team blobs/team'
	on db1 tally chown 2000:2000 /cache/
	for host in "${clients[@]}"; do
		# The example of tally-client.conf(5).
		on db1 tally key create "app-$host" --owner 2000:2000 | as_app "$host" '
			mkdir -p .config/tally && cd .config/tally
			(umask 077; cat >key)
			cp /etc/tally/client.conf .
			echo "TALLY_KEY=$PWD/key" >>client.conf'
	done
}

# publish TEXT: roll out a configuration with which nginx serves that text.
publish() {
	echo "server { listen 80; return 200 $1; }" | put ops1 web/sites-available/default
	on ops1 tally apply web web --name-status --yes
}

build_mirrors() {
	local host
	quietly documented ops1 publish-nginx
	publish first
	for host in "${clients[@]}"; do
		on "$host" mkdir -p /etc/tally/mirror
		doc_block mirror-unit | grep -v ^TALLY_URL | put "$host" /etc/tally/mirror/nginx.conf
		on db1 tally key create --role readonly --prefix web/ "nginx-$host" |
			run "$host" 'umask 077; cat >/etc/tally/mirror/nginx.key'
		on "$host" systemctl enable --now tally-mirror@nginx
	done
}

start_work() {
	local host kind
	as_app ops1 'cd /srv/tally/keys/team; touch flock lock service
		cd ../../blobs/team; git init -q --bare -b main repo.git
		sqlite3 jobs.db "create table jobs (id)"'
	sed -n '/^nightly() {/,/^}/p' "$top_srcdir/doc/SCRIPTING.md" | put ops1 /usr/local/lib/nightly
	for host in "${clients[@]}"; do
		put "$host" /usr/local/bin/job <"$top_srcdir/tests/ship/site/job.sh"
		put "$host" /usr/local/bin/service.py <"$top_srcdir/tests/ship/site/service.py"
		run "$host" 'chmod +x /usr/local/bin/*; install -d -o app /var/log/jobs; mkdir copies'
		as_app "$host" 'git config --global user.name app
			git config --global user.email app@example.com; git init -q clone'
		for kind in flock lock heartbeat git sqlite; do
			echo "* * * * * app /usr/local/bin/job $kind 4"
		done | put "$host" /etc/cron.d/jobs
		put "$host" /etc/systemd/system/app.service <<-END
			[Service]
			User=app
			ExecStart=/usr/local/bin/service.py
			StandardOutput=append:/var/log/jobs/service
			StandardError=append:/var/log/jobs/service.err
			[Install]
			WantedBy=multi-user.target
		END
		on "$host" systemctl enable --now app
	done
	echo '* * * * * root /usr/local/bin/job backup 1' | put ops1 /etc/cron.d/backup
	touch "$work/excused"
}

build_monitoring() {
	allow_ssh infra
	quietly run infra "$(doc_block prometheus)"
}

build_site() {
	local part
	for part in build_{name_server,cluster,proxy,clients,mirrors} start_work build_monitoring audit; do
		step "$part"
		"$part"
	done
}
