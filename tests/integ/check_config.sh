#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# --check-config rejects what a start rejects, and no setting is silently ignored.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # startup and configuration

data=$work/node/data
peer='listen: {peer: "127.0.0.1:0"}'
port=$(free_ports 1)
as_user=
tallyd=tallyd

# configure YAML_LINE...
configure() {
	printf '%s\n' "data_dir: $data" "$@" >"$work/c.yaml"
	grep -q '^socket:' "$work/c.yaml" ||
		echo "socket: ${data%/*}/sock" >>"$work/c.yaml"
}

# run STATUS OPTION...
run() {
	wanted=$1
	shift
	# shellcheck disable=SC2086 # a command prefix
	expect_status "$wanted" env -u TALLY_SOCKET timeout 60 $as_user \
		"$tallyd" -c "$work/c.yaml" "$@"
}

accepts() {
	configure "$@"
	run 0 --check-config
}

# rejects PATTERN YAML_LINE...: both the check and a start fail with PATTERN.
rejects() {
	pattern=$1
	shift
	configure "$@"
	run 1 --check-config
	expect_err "$pattern"
	expect_out ''
	run 1
	expect_err "$pattern"
}

test_warns_if_it_reads_no_file() {
	expect_status 0 env CONFIGURATION_DIRECTORY="$work" tallyd -D "$data" -s sock --check-config
	expect_err 'no configuration file was read'
}

test_creates_nothing() {
	accepts "$peer" 'events: {max_age: 30d}'
	grep -q 'max_age: 2592000 ' "$work/out" || fail "30d was not converted"
	[ ! -s "$work/err" ] || fail "unexpected warning: $(cat "$work/err")"
	[ ! -e "$work/node" ] || fail "the check created a directory"
}

test_secret() {
	(
		TALLY_INSTANCE_SECRET=$(head -c 64 /dev/urandom | base64 -w 64)
		export TALLY_INSTANCE_SECRET
		accepts "$peer"
	)
	make_secret
	rejects 'only 5 characters' "$peer" 'instance_secret: short'
	rejects 'does not exist' "$peer" "instance_secret_file: $work/none"
	rejects 'secret is missing.*tallyd-setup join' "$peer" "join: ['127.0.0.1:$port']"
	rejects 'both set' "$peer" "instance_secret_file: $work/secret" \
		"instance_secret: $(cat "$work/secret")"
	install -m 644 "$work/secret" "$work/secret.old"
	rejects 'old is accessible' "$peer" "instance_secret_file: $work/secret"
}

test_paths_and_addresses() {
	rejects 'is not a socket' "socket: $work/c.yaml"
	rejects 'No such file' "socket: $work/a/b/sock"
	# A node starts without its backup location; see backup_chain.sh.
	for case in 'a/b:No such file' 'c.yaml:Not a directory'; do
		configure "backup: {dir: $work/${case%:*}}"
		run 1 --check-config
		expect_err "backup.dir .*${case#*:}"
	done
	rejects 'listen.peer: cannot listen' 'listen: {peer: "203.0.113.77:0"}'
	rejects 'both use port' \
		"listen: {public: '127.0.0.1:$port', peer: '127.0.0.1:$port'}"
}

test_running_daemon() {
	start_daemon "$work/node" --listen-public "127.0.0.1:$port"
	tally set k v
	accepts "listen: {public: '127.0.0.1:$port'}"
	data=$work/other/data
	rejects 'already in use' "listen: {public: '127.0.0.1:$port'}"
	rejects 'another process' "socket: $TALLY_SOCKET"
	stop_daemon
}

test_data_directory() {
	make_secret
	start_daemon "$work/node"
	tally set k v
	stop_daemon
	accepts
	rejects 'node_id is 7' 'node_id: 7'
	rejects 'data of its own' "$peer" "join: ['127.0.0.1:$port']" \
		"instance_secret: $(cat "$work/secret")"
	mkdir "$data/state.tmp"
	rejects 'restore .* did not finish'
	rmdir "$data/state.tmp"
	rm -r "$data/raft"
	run 1 --check-config
	expect_err 'raft log .* was lost'
}

test_permissions() {
	[ "$(id -u)" -ne 0 ] ||
		as_user='setpriv --reuid 65534 --regid 65534 --clear-groups'
	tallyd=$work/tallyd # reachable for another user
	cp "$(command -v tallyd)" "$tallyd"
	chmod 755 "$work"
	mkdir -m 555 "$work/user"
	data=$work/user/data
	rejects 'Permission denied'
	chmod 777 "$work/user"
	accepts
	mkdir -m 555 "$work/read-only"
	for setting in backup archive; do
		configure "$setting: {dir: $work/read-only}"
		run 1 --check-config
		expect_err "$setting.dir .*Permission denied"
	done
	rejects 'not a member' 'socket_group: 54321'
}

# Root runs the daemon by hand, or copies a file into its directory.
test_files_of_root() {
	[ "$(id -u)" -eq 0 ] || skip "needs root"
	tallyd=$work/tallyd
	cp "$(command -v tallyd)" "$tallyd"
	chmod 755 "$work"
	start_daemon "$work/node"
	tally set k v
	stop_daemon
	# Root's own daemon continues on a volume of another user.
	chown 65534 "$data"
	start_daemon "$work/node"
	stop_daemon

	chown -R 65534 "$work/node"
	configure "log: {output: $work/node/new.log}"
	run 1
	expect_err 'belongs to user 65534.*systemctl start tallyd'
	[ -z "$(find "$work/node" -user 0)" ] || fail "root has left files"

	as_user='setpriv --reuid 65534 --regid 65534 --clear-groups'
	mkdir -m 700 "$data/lost+found"
	for file in state/data.mdb raft/metadata1 audit; do
		chown 0 "$data/$file"
		remedy="$file does not belong .*chown -R 65534 $data"
		rejects "$remedy"
		tally doctor -D "$data" | grep "^WARN $remedy"
		chown 65534 "$data/$file"
	done
	accepts
}

test_warnings_and_conflicts() {
	accepts 'cache: {keys: 5m}' 'public_role: admin'
	expect_err 'no effect.*cache.keys'
	expect_err 'no effect.*public_role'
	run 2 --node-id 1 --node-id 2
	expect_err 'node-id is given twice'
	run 2 --check-config --version
	expect_err 'conflicts with'

	export TALLY_MAX_CONN=hidden TALLY_MAX_CONNS=9 TALLY_TENANT=t
	accepts
	expect_err 'unknown environment variable.*TALLY_MAX_CONN$'
	refused 0 'unknown environment variable TALLY_MAX_CONN$' tally --version
	[ "$(wc -l <"$work/err")" -eq 1 ] || fail "warned about a valid variable"
}

test_conf_d() {
	cd "$work"
	mkdir -p etc/conf.d
	echo 'backup: {keep: 1, full_every: 2}' | tee etc/tally.yaml >etc/other.yaml
	echo 'backup: {keep: 3}' >etc/conf.d/b.yaml
	echo '{backup: {keep: 2, full_every: ""}, max_conns: 7}' >etc/conf.d/a.yaml
	echo 'mistake: 1' | tee etc/conf.d/.hidden.yaml >etc/conf.d/a.yaml.orig
	set -- tallyd -D "$data" -s sock --check-config
	expect_status 0 "$@" -c etc/tally.yaml
	for line in 'keep: 3' 'full_every: 2' 'max_conns: 7'; do expect_match "$line "; done
	expect_err 'backup.keep.*conf.d overrides'
	expect_status 0 "$@" -c etc/other.yaml
	expect_match 'keep: 1 '
	rm etc/tally.yaml
	expect_status 0 env CONFIGURATION_DIRECTORY="$work/etc" "$@"
	expect_match 'keep: 3 '
	printf '\nmax_conns: many\n' >etc/conf.d/c.yaml
	refused 2 'conf.d/c.yaml:2: max_conns' env CONFIGURATION_DIRECTORY="$work/etc" "$@"
	[ "$(id -u)" -eq 0 ] || return 0
	chown 12345 etc/conf.d
	refused 2 'must belong to root' env CONFIGURATION_DIRECTORY="$work/etc" "$@"
}

test_cluster_id() {
	start_daemon "$work/node"
	tally set k value
	tally backup download "$(tally backup create)" "$work/copy"
	own="cluster_id: $(tally cluster | grep -Eo '[0-9a-f]{32}' | head -n 1)"
	stop_daemon
	start_configured node "$own"
	stop_daemon

	configure "cluster_id: $(printf %032d 1)"
	run 1
	expect_err 'holds cluster .*, but cluster_id is 0'
	configure 'cluster_id: 12ab'
	run 2
	expect_err '32 digits'

	rm -r "$data"
	make_secret
	rejects 'lacks the data.*tallyd-setup restore' "$own"
	rejects 'lacks the data' "$own" "listen: {peer: '127.0.0.1:$port'}"
	rejects 'lacks the data' "$own" "$peer" "join: ['127.0.0.1:$port']"
	rejects 'lacks the data' "$own" "$peer" "join: ['127.0.0.1:$port']" 'bootstrap_expect: 1' \
		"instance_secret_file: $work/secret"

	rm -r "$data"
	tally restore --from "$work/copy" --data-dir "$data"
	start_configured node "$own"
	prints value tally get k
}

run_tests "$@"
