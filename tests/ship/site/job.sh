#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# job KIND ROUNDS: a cron job of the site, which runs that often in its minute. Each round
# appends "started ID TIME", and then "ok ID TIME" or "failed ID TIME", to /var/log/jobs/KIND.
# shellcheck disable=SC2016 # the inner shells expand their commands
kind=$1
keys=/srv/tally/keys/team
blobs=/srv/tally/blobs/team

# Unlike an append, this loses a line if the lock does not do its work.
add_line='cp "$1" "$1.$2" && echo "$2" >>"$1.$2" && mv "$1.$2" "$1"'

# As on any file system, a git that was killed leaves its lock files behind.
push='cd ~/clone
	find .git "$1" -name objects -prune -o -name "*.lock" -exec rm {} +
	git fetch -q "$1" "+refs/heads/*:refs/remotes/origin/*"
	parent=$(git for-each-ref --format "-p %(objectname)" refs/remotes/origin/main)
	commit=$(git commit-tree $parent -m "$2" "$(git mktree </dev/null)")
	git push -q "$1" "$commit:refs/heads/main"'

round() {
	# shellcheck disable=SC1091 # copied from SCRIPTING.md
	case $kind in
	flock) flock $keys/flock.lock sh -c "$add_line" sh $keys/flock "$id" ;;
	lock) tally lock team/lock.lock -- sh -c "$add_line" sh $keys/lock "$id" ;;
	heartbeat) echo "$id" >"$keys/heartbeat.$(uname -n)" ;;
	git) flock $keys/git.lock sh -ec "$push" sh $blobs/repo.git "$id" ;;
	sqlite) sqlite3 -cmd '.timeout 30000' $blobs/jobs.db "insert into jobs values ('$id')" ;;
	backup) . /usr/local/lib/nightly && cd /srv/tally && nightly /root/copies ;;
	esac
}

record() {
	echo "$1 $id $(date +%s)" >>"/var/log/jobs/$kind"
}

attempt() {
	id=$(uname -n)-$(date +%s%N)
	record started
	if output=$(round 2>&1); then record ok; else record failed; fi
	[ -z "$output" ] || echo "$(date +%T) $output" >>"/var/log/jobs/$kind.err"
}

for _ in $(seq "$2"); do
	(flock -n 9 && attempt) 9>"/run/lock/job-$kind" &
	sleep $((60 / $2))
done
wait
