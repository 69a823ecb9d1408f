# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2016,SC2154 # sourced by site.sh; the machines expand commands
# The chores and mishaps of a year. Each event causes its problem, waits for the alerts,
# and follows the remedy that they name.

# Its halves mostly wait for alerts, so they run at once on two sites.
# shellcheck disable=SC2034 # read by site.sh
year=(
	'chores reboots shutdown certificate proxy_outage full_disk mistakes users cluster_lost'
	'crashes power_cut dead_node node_cut_off client_cut_off name_server_outage bucket_outage'
)

# live EVENT...
live() {
	local event
	for event; do
		step "=== $event"
		forget_metrics
		"$event"
		step "$event is over"
		audit
		check_alerts
	done
}

leader() {
	on db1 tally status | awk '$1 == "leader" { print $2 }'
}

# The host does not notice, as when a switch fails.
disconnect() { ip link set "host${number[$1]}" nomaster; }
reconnect() { ip link set "host${number[$1]}" master lan; }

job_records() {
	cat "$work"/ops?/root/var/log/jobs/{flock,lock,heartbeat,git,sqlite,service}
}

failures() {
	job_records | grep -c ^failed || :
}

# unnoticed COMMAND...: no job fails meanwhile, other than a backup whose node stops.
unnoticed() {
	local before
	before=$(failures)
	"$@"
	[ "$(failures)" = "$before" ] || fail "a job has failed during $*: $(job_errors)"
}

# --- Chores

routine_work() {
	local node
	runbook db2 daily
	warning_status=1 runbook db2 weekly # doctor may warn about the machine
	runbook db2 monthly
	runbook db2 compact
	runbook db1 rotate
	for node in "${nodes[@]}"; do runbook "$node" renew; done
}

chores() { unnoticed routine_work; }

# restart_each SIGNAL HOST...
restart_each() {
	local host
	for host in "${@:2}"; do
		step "$host restarts"
		power_off "$host" "$1"
		boot "$host"
		[[ $host != db* ]] || quietly runbook "$host" wait
	done
}

# Prometheus goes first, because after a restart it repeats for five minutes any alarm
# that it saw last.
reboots() {
	restart_each RTMIN+4 infra proxy "${clients[@]}"
	jobs_continue
	unnoticed restart_each RTMIN+4 "${nodes[@]}"
}

crashes() {
	restart_each KILL infra proxy "${clients[@]}" "${nodes[@]}"
}

# restart_all SIGNAL: each host returns before those that it depends on.
restart_all() {
	local host
	for host in infra "${nodes[@]}" "${clients[@]}" proxy; do power_off "$host" "$1"; done
	for host in "${clients[@]}" proxy "${nodes[@]}" infra; do boot "$host"; done
}

shutdown() { restart_all RTMIN+4; }
power_cut() { restart_all KILL; }

# --- Machines and networks

lose_node() {
	destroy "$1"
	raises TallyNodeDown "$1"
	raises TallyMemberUnreachable "$1"
}

dead_node() {
	[ "$(leader)" = db1 ] || on db1 tally leader transfer db1
	unnoticed lose_node db1
	outage
	new_host db1
	install_node db1
	runbook db1 replace
	runbook db1 wait
	runbook db1 replaced
}

# Prometheus and the clients still reach the leader, but the other nodes do not.
node_cut_off() {
	local node other
	node=$(leader)
	for other in "${nodes[@]}"; do ip -n "$node" route add blackhole "10.0.0.${number[$other]}"; done
	raises TallyNoLeader "$node"
	raises TallyMemberUnreachable "$node"
	jobs_continue
	# Nothing else would fire if this lasted.
	! alerts | grep ^pending | grep -Ev "$speed_alerts|PeerErrors" || fail "those would mislead"
	ip -n "$node" route flush type blackhole
}

# The host is in the middle of a job under each kind of lock. It returns before
# the alert that proxy_outage awaits.
client_cut_off() {
	local kind jobs=() job
	local slow='cp $0 $0.slow; touch ~/holds-$0; until [ -e ~/go ]; do sleep 1; done; mv $0.slow $0'
	as_app ops1 'rm -f go holds-*'
	as_app ops1 "cd /srv/tally/keys/team; flock flock.lock sh -ec '$slow' flock" &
	jobs+=($!)
	as_app ops1 "cd /srv/tally/keys/team; tally lock team/lock.lock -- sh -ec '$slow' lock" &
	jobs+=($!)
	eventually as_app ops1 'ls holds-flock holds-lock'
	disconnect ops1
	for kind in flock lock service; do eventually has_succeeded ops2 $kind "$EPOCHSECONDS"; done
	eventually run db1 'tally rollout web | grep "ops1 .* stale"'
	reconnect ops1
	eventually on ops1 sync /srv/tally
	as_app ops1 'touch go'
	for job in "${jobs[@]}"; do
		! wait "$job" || fail "a job has succeeded without its lock"
	done
}

# A node restarts meanwhile. Running clients continue, but new ones cannot start.
name_server_outage() {
	local kind
	on infra systemctl kill -s STOP dnsmasq
	runbook db2 restart
	# Prometheus cannot resolve the nodes, nor they the bucket.
	raises TallyNodeDown
	may_raise TallyBackupFailed
	on db1 tally status | grep '3 of 3 voters healthy'
	for kind in flock service; do eventually has_succeeded ops1 $kind "$EPOCHSECONDS"; done
	on infra systemctl kill -s CONT dnsmasq
}

# The proxy is down at first, and then returns with only the other site.
proxy_outage() {
	run proxy 'systemctl stop nginx; mv /etc/nginx/conf.d/tally.conf .'
	eventually not on ops2 sync /srv/tally
	on proxy systemctl start nginx
	raises TallyMirrorStale
	on db1 tally rollout web | grep 'ops2 .* stale'
	run proxy 'mv tally.conf /etc/nginx/conf.d; systemctl reload nginx'
}

bucket_outage() {
	ip address del "$minio_host/24" dev lan
	unnoticed raises TallyArchiveLag
	raises TallyBackupFailed
	may_raise TallyBreakerOpen
	on db1 tally backup status --archive | grep '^error .*s3://my-bucket'
	ip address add "$minio_host/24" dev lan
	eventually archived "$(leader)"
	on db1 tally backup verify --archive | grep ' 0 gaps'
}

certificate() {
	run db2 'cd /etc/tally
		openssl req -x509 -key key.pem -CA ca.pem -CAkey ca.key -days 5 -subj /CN=db2 \
			-addext "subjectAltName=$(openssl x509 -in cert.pem -noout -ext subjectAltName |
				sed "1d; s/ Address//g")" -out cert.pem
		tally reload'
	raises TallyCertificateExpiring db2
	on db2 tally status | grep 'certificate on db2'
	unnoticed runbook db2 renew
}

# fill NODE: as a log does, it also takes any space that becomes free.
fill() {
	on "$1" systemd-run -q -u fill sh -c 'cd /var/lib/tally
		fallocate -l 2G forgotten; while sleep 1; do cat /dev/zero >>forgotten; done'
}

# First the leader's disk fills, and then the others do.
full_disk() {
	local first node
	first=$(leader)
	fill "$first"
	raises TallyStorageFailure "$first"
	may_raise TallyApplyErrors
	expect_status 0 on "$first" tally status
	printed "disk_full on $first"
	! grep 'cannot archive' "$work/out" || fail "the status blames the bucket"
	jobs_continue
	for node in "${nodes[@]}"; do [ "$node" = "$first" ] || fill "$node"; done
	for node in "${nodes[@]}"; do raises TallyStorageFailure "$node"; done
	for node in "${nodes[@]}"; do run "$node" 'systemctl stop fill; rm /var/lib/tally/forgotten'; done
}

# --- People

mistakes() {
	local before
	publish 'unbalanced }'
	raises TallyRolloutHalted
	on ops1 curl -fsS localhost
	on ops2 curl -fsS localhost
	runbook ops1 rollout-revert

	run ops1 'cp -r /usr/share/common-licenses /srv/tally/keys/papers'
	run ops2 'sync /srv/tally; rm -r /srv/tally/keys/papers; tally revert papers --yes'
	run ops1 'sync /srv/tally; diff -r /usr/share/common-licenses /srv/tally/keys/papers'

	before=$(date -u +%FT%T.%NZ)
	run ops2 'cd /srv/tally; flock keys/team/git.lock rm -r blobs/team/repo.git'
	eventually grep 'repo.git.*No such file' "$(job_log ops1 git.err)"
	on ops1 tally revert /blobs/team --since "$before" --author root@ops2 --yes
}

# as_user USER SCRIPT: in the mount of ops1.
as_user() { on ops1 runuser -u "$1" -- sh -ec "cd /srv/tally; umask 002; TMPDIR=~; $2"; }

# Two people without sudo or a key follow the guides. The jobs have the name "team" already.
users() {
	local user script before writer
	script=$({
		python3 "$top_srcdir/tests/guides/transcript.py" "$top_srcdir/doc/SCRIPTING.md" 'A nightly backup'
		sh "$top_srcdir/tests/guides/team_tour" /srv/tally
	} | sed 's/\bteam\b/crew/g')
	quietly run ops1 'apt-get install jq; groupadd crew; useradd -mG crew ann; useradd -mG crew bob
		install -d -m 2775 -g crew /srv/tally/keys/crew /srv/tally/blobs/crew'
	for user in ann bob; do
		run ops1 'find /srv/tally/keys/crew /srv/tally/blobs/crew -mindepth 1 -delete'
		quietly as_user $user "set -x; $script"
	done

	as_user bob 'cd keys/crew; cp -r --no-preserve=mode /usr/share/common-licenses papers; echo 0 >count'
	before=$(date -u +%FT%T.%NZ)
	as_user bob 'n=0; until [ -e /home/ann/done ]; do echo $((n += 1)) >keys/crew/count; sleep 0.1; done
		[ "$(cat keys/crew/count)" = $n ]' &
	writer=$!
	eventually as_user ann '[ "$(cat keys/crew/count)" -gt 0 ]'
	as_user ann "cd keys/crew; rm -r papers; tally history ./papers/GPL-3 | grep -w ann@ops
		tally revert . --since $before --author ann --yes
		diff -r /usr/share/common-licenses papers; chmod 755 ~; touch ~/done"
	wait "$writer" || fail "the revert has disturbed the other user"
}

# No mount, job or service is restarted.
cluster_lost() {
	local host lost_at=$EPOCHSECONDS
	for host in "${nodes[@]}"; do disconnect "$host"; done
	for host in "${nodes[@]}"; do
		destroy "$host"
		reconnect "$host"
	done
	# RECOVERY.md allows for the loss of the last five seconds.
	job_records | awk -v since=$((lost_at - 5)) '$1 == "ok" && $3 >= since { print $2 }' >>"$work/excused"
	for host in "${nodes[@]}"; do
		new_host "$host"
		install_node "$host"
	done
	raises TallyNodeDown
	on ops1 cat tally-settings.tar | put db1 /root/tally-settings.tar
	runbook db1 restore-site
	for host in db2 db3; do runbook $host rejoin first=db1; done
	runbook db1 wait
	on db1 tally chown 2000:2000 /cache/
	for host in "${clients[@]}"; do runbook "$host" mirror-rebuild; done
}
