#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# On root's allow_other mount, each request acts with the rights of the local
# user who made it, and the audit log names that user.
# shellcheck disable=SC2016 # the inner shells expand their own arguments
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # the identities of local users
require_root
require setpriv jq

# as UID[:GROUP] COMMAND: run a shell command as that user in the mount's root.
as() {
	local groups=--clear-groups
	[[ $1 != *:* ]] || groups=--groups=${1#*:}
	(cd "$mnt" && setpriv --reuid "${1%:*}" --regid "${1%:*}" "$groups" bash -c "$2")
}

# forbidden USER LINE FILE: writing the line to a control file fails.
forbidden() {
	! as "$1" "echo '$2' >$3" 2>"$work/err" || fail "user $1 may run '$2' in $3"
	grep -qE 'Permission denied|not permitted' "$work/err" || fail "$(cat "$work/err")"
}

setup() {
	TALLY_SOCKET_GROUP=1001 start_daemon "$work/node"
	start_shared_mount mnt
	k=$mnt/keys
	install -d -o 1001 -g 1001 "$k/job"
	install -d -m 700 "$k/private"
	printf 1 >"$k/root"
	printf 1 >"$k/private/n"
	chmod 666 "$k/private/n"
	printf 1 >"$k/group"
	chgrp 1005 "$k/group"
	chmod 660 "$k/group"
	mkdir -m 777 "$k/audited" "$mnt/blobs/audited"
	mkfifo -m 666 "$work/go"
}

test_refusal_says_if_the_groups_are_unknown() {
	local mnt=$work/confined
	mkdir "$mnt"
	unshare -pf --kill-child tallyfs -f -o allow_other "$TALLY_SOCKET" "$mnt" &
	track $!
	mounts="$mounts $mnt"
	wait_for mountpoint -q "$mnt"
	forbidden 1001:1005 'group +1' ctl/bump
	as 1001 'grep "supplementary groups" ctl/last_error'
}

test_commands_work_on_exactly_the_files_whose_modes_allow_it() {
	as 1001 'printf 1 >keys/job/n'
	as 1001 'echo "job/n +1" >ctl/bump'
	as 1001 'echo "{\"key\":\"job/n\",\"old_value\":\"2\",\"new_value\":\"3\"}" >ctl/cas'
	as 1001 'echo "{\"key\":\"job/new/lock\",\"value\":\"x\"}" >ctl/setnx'
	as 1001 'echo "{\"then\":[{\"op\":\"set\",\"key\":\"job/t\",\"value\":\"t\"}]}" >ctl/txn'
	[ "$(cat "$k"/job/{n,new/lock,t})" = 3xt ] || fail "the commands had no effect"
	[ "$(stat -c %u "$k"/job/{new,new/lock,t} | sort -u)" = 1001 ] ||
		fail "new entries do not belong to the caller: $(ls -lnR "$k/job")"
	forbidden 1001 'root +1' ctl/bump
	forbidden 1001 'private/n +1' ctl/bump
	forbidden 1002 'job/n +1' ctl/bump
	forbidden 1002 '{"key":"top","value":"x"}' ctl/setnx
	forbidden 1001 '{"key":"root","old_value":"1"}' ctl/cad
	as 1001 'exec 3<>ctl/txn; echo "{\"then\":[{\"op\":\"get\",\"key\":\"group\"}]}" >&3
		cat <&3' >"$work/out"
	grep -q TALLY_EACCES "$work/out" || fail "a transaction read a private key: $(cat "$work/out")"
	forbidden 1001 '{"compare":[{"key":"group","value":"1"}],"then":[]}' ctl/txn
	forbidden 1001 '{"then":[{"op":"set","key":"job/t","value":"u"},{"op":"delete","key":"root"}]}' ctl/txn
	expect_value "$k/job/t" t
	forbidden 1001 'group +1' ctl/bump
	as 1001:1005 'echo "group +1" >ctl/bump'
	expect_value "$k/group" 2
}

test_unterminated_line_runs_as_its_writer() {
	as 1001 'printf 3 >keys/job/n'
	not as 1001 'printf "root +1" >ctl/bump'
	as 1001 'printf "job/n +1" >ctl/bump'
	expect_value "$k/job/n" 4
	expect_value "$k/root" 1
}

test_time_to_live_needs_the_right_to_remove_the_file() {
	as 1001 'printf t >keys/job/t'
	forbidden 1001:1005 'group 1 3 --ttl 1' ctl/cas
	! as 1001:1005 'setfattr -n user.tally.ttl -v 1 keys/group' 2>/dev/null ||
		fail "a user set a time to live in a directory of root's"
	as 1001 'setfattr -n user.tally.ttl -v 3600 keys/job/t && echo "job/t t u --ttl 1h" >ctl/cas'
}

test_descriptor_does_not_become_roots_when_the_worker_is_restarted() {
	as 1001 "exec 5>ctl/bump; read -r _ <$work/go; echo 'root +1' >&5" 2>/dev/null &
	user=$!
	exec 6>"$work/go"
	worker=$(pgrep -P "$mount_pid")
	kill -KILL "$worker"
	wait_for grep -q 'worker crashed' "$mnt.fs/log"
	exec 6>&-
	! wait "$user" || fail "a user's command ran as root after a restart"
	wait_for has_content "$k/root" 1
}

test_administration_and_backups_stay_roots_whatever_the_options() {
	start_mount shown -o allow_other,uid=1001,gid=1001
	for mnt in "$work/shown" "$work/mnt"; do
		forbidden 1001 debug ctl/log-level
		forbidden 1001 label backups/new
		forbidden 1001 'root +1' ctl/bump
	done
	tally backup new >/dev/null
	for mnt in "$work/shown" "$work/mnt"; do
		! as 1001 'cat backups/latest/data' >/dev/null 2>&1 || fail "a user read a backup"
	done
}

test_watch_omits_what_its_reader_may_not_see() {
	as 1002 'exec <watch/\*; echo open; exec head -n 1' >"$work/seen" &
	user=$!
	wait_for grep -q open "$work/seen"
	echo secret >"$k/private/token"
	echo public >"$k/public"
	wait "$user"
	[ "$(tail -n 1 "$work/seen" | jq -r .key)" = public ] || fail "watch: $(cat "$work/seen")"
}

test_watches_of_users_leave_one_for_root() {
	as 1002 "for i in {1..64}; do exec {fd}<watch/x; done; read -r _ <$work/go" 2>/dev/null &
	user=$!
	exec 6>"$work/go"
	: <"$mnt/watch/app" || fail "a user's watches left none for root"
	exec 6>&-
	wait "$user" || :
}

test_directories_implied_by_a_users_key_belong_to_that_user() {
	cp "$(command -v tally)" "$work/tally" # the build directory may be private
	as 1001 "$work/tally set job/run/state 1"
	wait_for test -e "$k/job/run/state"
	as 1001 'echo 2 >keys/job/run/more && rm keys/job/run/state' ||
		fail "a user cannot use the directory of their own key"
}

test_client_cannot_claim_the_inode_number_of_another_file() {
	echo old >"$k/private/db"
	exec 5<>"$k/private/db"
	request "fs/write?path=job/x&new_ino=$(stat -c %i "$k/private/db")" -d x
	[ "$http_status" -ge 400 ] || fail "a duplicate inode number was accepted"
	ls -l "$k/job" >/dev/null
	echo new >&5
	exec 5>&-
	[ "$(tally get private/db)" = new ] || fail "the write went to another file"
}

users_of() { # PATH PREFIX
	jq -r --arg p "$1" 'select(.event == "change" and ((.path // "") | startswith($p))) | .user_id' \
		"$work/node/data/audit/audit.log" | sort -u | tr '\n' ' '
}

test_audit_log_names_the_caller() {
	echo public >"$k/public"
	for space in keys blobs; do
		as 1002 "cd $space/audited && echo a >f && echo b >>f && : >f && chmod 600 f &&
			setfattr -n user.a -v 1 f && mv f g && ln -s g l && mkdir d && rm -r d g l"
	done
	chown 1234 "$k/public"
	tally config audit.reads yes
	head -c 13000000 /dev/urandom | tally blob put to-read # enough to read ahead
	tally set to-read 1
	for space in keys blobs; do
		wait_for as 1002 "cat $space/to-read"
	done
	stop_daemon
	readers=$(jq -r 'select(.event == "read" and .path == "to-read" and (.op | test("read|get")))
		| "\(.space):\(.user_id)"' "$work/node/data/audit/audit.log" | sort -u | xargs)
	[ "$readers" = 'blobs:1002 keys:1002' ] || fail "audited readers: $readers"
	readers=$(jq -r 'select(.event == "read" and .op == "blob_chunk_get").user_id' \
		"$work/node/data/audit/audit.log" | sort -u | xargs)
	[ "$readers" = 1002 ] || fail "audited readers of chunks: $readers"
	[ "$(users_of audited/)" = '1002 ' ] || fail "audited users: $(users_of audited/)"
	[ "$(users_of public)" = '0 ' ] || fail "root's changes are logged as: $(users_of public)"
}

test_read_only_role_can_neither_buffer_writes_nor_take_locks() {
	stop_daemon
	TALLY_SOCKET_ROLE='readonly' start_daemon "$work/node"
	for space in keys blobs; do
		echo old >"$mnt/$space/audited/shared"
		chmod 666 "$mnt/$space/audited/shared"
		for command in 'echo new >>shared' ': >shared' ': >created' 'flock shared true'; do
			! as 1002 "cd $space/audited && $command" 2>"$work/err" ||
				fail "a read-only user may run '$command' in $space/"
			grep -q 'not permitted' "$work/err" || fail "$(cat "$work/err")"
		done
		[ "$(as 1002 "cat $space/audited/shared")" = old ] || fail "a read-only user cannot read"
	done
}

is_denied() {
	! as 1002 "$1" 2>"$work/err" && grep -q 'Permission denied' "$work/err"
}

test_user_without_a_role_cannot_read_even_what_is_cached() {
	for space in keys blobs; do
		echo old >"$mnt/$space/audited/shared"
		prints old as 1002 "cat $space/audited/shared"
	done
	stop_daemon
	TALLY_SOCKET_ROLE=none start_daemon "$work/node"
	ln -s shared "$k/audited/link"
	setfattr -n user.note -v secret "$k/audited/shared"
	wait_for is_denied 'cat keys/audited/shared'
	for command in 'cat keys/audited/shared' 'cat blobs/audited/shared' 'ls keys/audited' \
		'readlink -v keys/audited/link' 'getfattr -n user.note keys/audited/shared'; do
		as 0 "$command" >/dev/null || fail "root cannot run '$command'"
		is_denied "$command" || fail "a user without a role may run '$command'"
	done
}

run_tests "$@"
