# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2154 # sourced by site.sh
# What must hold after each event: the jobs have counted once, and the alerts were right.

# --- The jobs

# job_log HOST KIND: print the name of the file; see job.sh.
job_log() { echo "$work/$1/root/var/log/jobs/$2"; }

# has_succeeded HOST KIND TIME: a round has started since then, and has succeeded.
has_succeeded() {
	awk -v since="$3" '$1 == "started" && $3 >= since { new[$2] }
		$1 == "ok" && $2 in new { found = 1 } END { exit !found }' "$(job_log "$1" "$2")" && return
	tail -n 3 "$(job_log "$1" "$2.err")"
	return 1
}

jobs_continue() {
	local since=$EPOCHSECONDS host kind
	for host in "${clients[@]}"; do
		for kind in flock lock heartbeat git sqlite service; do
			eventually has_succeeded "$host" $kind "$since"
		done
	done
	eventually has_succeeded ops1 backup "$since"
}

# counted_once KIND SCRIPT: the script prints the IDs that the store has. Those in
# $work/excused were lost with the cluster, as the guide says that they may be.
counted_once() {
	local logs=("$(job_log ops1 "$1")" "$(job_log ops2 "$1")") wrong
	# The jobs keep running, so read successes before the store, and attempts after it.
	awk '$1 == "ok" { print $2 }' "${logs[@]}" | sort >"$work/succeeded"
	as_app ops1 "cd /srv/tally; sync .; $2" >"$work/stored"
	sort -o "$work/stored" "$work/stored"
	wrong=$(
		uniq -d "$work/stored" | sed 's/^/twice: /'
		sort "$work/stored" "$work/excused" | comm -13 - "$work/succeeded" | sed 's/^/lost: /'
		cut -d ' ' -f 2 "${logs[@]}" | sort | comm -13 - "$work/stored" | sed 's/^/unknown: /'
	)
	[ -z "$wrong" ] || fail "the job $1 has miscounted: $wrong"
	echo "$1: $(wc -l <"$work/succeeded") succeeded, $(cat "${logs[@]}" | grep -c ^failed) failed"
}

serves() {
	[ "$(on "$1" curl -fsS localhost)" = "$2" ]
}

audit() {
	local kind host text=v$EPOCHSECONDS
	local sqlite="sqlite3 -cmd '.timeout 60000' blobs/team/jobs.db"
	local git='flock keys/team/git.lock git -C blobs/team/repo.git'
	jobs_continue
	for kind in flock lock service; do counted_once $kind "cat keys/team/$kind"; done
	counted_once git "$git log --format=%s main"
	counted_once sqlite "$sqlite 'select id from jobs'"
	quietly as_app ops2 "cd /srv/tally; $git fsck --strict"
	expect ok as_app ops2 "cd /srv/tally; $sqlite 'pragma integrity_check'"
	# shellcheck disable=SC2016 # expanded on the machine
	quietly run ops1 'tar -xf tally-settings.tar; tally restore --dry-run --data-dir rehearsal \
		--from "$(ls copies/*.gz | tail -n 1)" --encryption-key-file tally/backup.key'
	quietly publish "$text"
	for host in "${clients[@]}"; do eventually serves "$host" "$text"; done
	expect 'the other site' on ops2 curl -fsSk https://www.example.com
	for host in "${nodes[@]}"; do eventually is_healthy "$host"; done
}

# Print the latest errors of each job.
job_errors() {
	(cd "$work" && tail -n "${1:-3}" ops?/root/var/log/jobs/*.err)
}

# --- The alerts

# query EXPRESSION FILTER: apply the jq filter to each series.
query() {
	local response
	response=$(curl -fsS --noproxy '*' http://10.0.0.53:9090/api/v1/query --data-urlencode "query=$1") &&
		jq -r ".data.result[] | $2" <<<"$response"
}

# alerts [RANGE]: print those that are pending or firing, or were in a range such as 10m.
alerts() {
	query "ALERTS${1:+[$1]}" '.metric | "\(.alertstate) \(.alertname) \(.name // .instance // "") \(.kind // "")"'
}

# These depend on what else the host is doing, so they are reported but not judged.
speed_alerts='Tally(HighLatency|SlowLogWrites|SlowCommits)'

# These report a past failure for a fixed time, which alerts.yml gives.
lasting_alerts='Tally(BackupFailed|ApplyErrors)'

is_firing() {
	alerts | grep "^firing $1"
}

# raises ALERT [SUBJECT]: wait until it fires. Any alert that an event does not await
# or allow is a failure.
raises() {
	patience=900 pause=5 eventually is_firing "$*"
	step "alert: $*"
	may_raise "$*"
}

# may_raise PATTERN: these alerts are right too, but depend on how long the remedy takes.
may_raise() {
	echo "^firing $1" >>"$work/expected"
}

is_scraping() {
	[ "$(query 'sum(up)' '.value[1]')" = 3 ]
}

is_quiet() {
	is_scraping && ! alerts | grep -Ev "$speed_alerts|$lasting_alerts"
}

# Weeks pass between the events, so no rule may add up the restarts of several.
forget_metrics() {
	run infra 'systemctl stop prometheus; rm -rf /var/lib/prometheus/metrics2/*
		systemctl start prometheus'
	pause=2 eventually is_scraping
	echo "$speed_alerts" >"$work/expected"
}

# No alert is pending or firing any longer, and only the expected ones have fired.
check_alerts() {
	patience=420 pause=5 eventually is_quiet
	alerts 1d >"$work/alerts"
	sed 's/^/was /' "$work/alerts"
	! grep ^firing "$work/alerts" | grep -Evf "$work/expected" || fail "those alerts are misleading"
}
