#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# `tally mirror` on one host: what it installs, and what it refuses.
# shellcheck disable=SC2016 # the mirror's shell expands its commands
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require curl jq python3
. "$top_srcdir/tests/lib/sh/mirror.sh"

once() { tally mirror app once --once "$@"; }

setup() {
	start_daemon "$work/a"
	tally set app/a 1
	tally set app/sub/b 2
	tally set app/empty ''
	tally set app2/other 3
	on_socket tally chmod 4750 app/a # an API key creates no set-ID file
	tally symlink app/link sub/b
	echo '{"type":"fifo","key":"app/fifo"}' | tally load
	[ "$(id -u)" != 0 ] || tally chown 12:34 app/sub/b
}

test_plain_files_belong_to_the_mirrors_user() {
	once
	expect_equal "$(cd once && find . -mindepth 1 -printf '%P:%y\n' | sort | xargs)" \
		'a:f empty:f link:l sub/b:f sub:d'
	has_content once/link 2 || fail "contents"
	prints "750 $(id -u):$(id -g)" stat -c '%a %u:%g' once/a
	prints "$(id -u):$(id -g)" stat -c %u:%g once/sub/b
	prints 700 stat -c %a "$TALLY_MIRROR_STATE"/*-once-*
	diff -r once "$TALLY_MIRROR_STATE"/*-once-*/current
}

test_only_a_local_change_is_undone_if_the_prefix_is_unchanged() {
	once
	once --reload 'touch reloaded'
	[ ! -e reloaded ] || fail "reloaded"
	echo edited >once/sub/b
	rm once/a
	once
	has_content once/sub/b 2 || fail "the edit remains"
	has_content once/a 1 || fail "the file is missing"
}

test_only_missing_contents_are_sent() {
	python3 -c 'import hashlib, sys
h = lambda b: hashlib.blake2b(b, digest_size=32).digest()
sys.stdout.buffer.write(h(h(b"1")))' | http 'dump/missing?prefix=app/' --data-binary @- \
		-H 'Content-Type: application/octet-stream' >partial
	[ "$(jq -cs '[.[] | select(.type == "file") | .value]' partial)" = '[null,"","2"]' ] || fail "$(cat partial)"
	expect_status 1 tally load partial
}

test_a_link_from_the_store_is_never_followed() {
	mkdir outside
	tally symlink app/out "$work/outside"
	once
	tally delete app/out
	tally set app/out/file x
	tally delete app/link
	once
	[ -z "$(ls outside)" ] || fail "wrote outside"
	[ ! -L once/link ] || fail "a deleted name remains"
}

test_a_rejected_or_altered_version_is_not_installed() {
	once
	tally set app/a 2
	refused 1 'check exited with status 1' once --check 'grep -q 1 "$TALLY_STAGED/a"'
	refused 1 'check exited' once --check 'echo x >>once/sub/b; rm once/a; false'
	refused 1 'time limit' once --check 'sleep 600' --command-timeout 1
	[ "$(cat once/a once/sub/b)" = 12 ] || fail "the good version has changed"
	once --check 'touch "$TALLY_STAGED/litter"' --command-timeout 10m --reload '[ -e tried ] || { touch tried; false; }'
	has_content once/a 2 || fail "the reload was not retried"
	[ ! -e once/litter ] || fail "the check's file was installed"
	[ "$(find "$TALLY_MIRROR_STATE"/*-once-* -name b | wc -l)" = 1 ] || fail "old copies remain"
}

test_only_a_reload_can_start_a_daemon() {
	tally set jobs/a 1
	tally --json mirror jobs jobs --once --check 'echo noise; sleep 600 & echo $! >checker' \
		--reload 'echo noise; sleep 600 & echo $! >service' >events
	track "$(cat service)"
	[ "$(jq -r .event events | xargs)" = "installed current" ] || fail "$(cat events)"
	kill "$(cat service)" || fail "the service was killed"
	forget "$(cat service)"
	wait_for test ! -e "/proc/$(cat checker)/cwd"
}

test_many_files() {
	seq 300 | sed 's|.*|{"type":"file","key":"many/&","value":"&"}|' | tally load
	tally mirror many many --once
	has_content many/300 300 || fail "contents"
}

test_the_state_serves_one_mirror() {
	tally mirror app first --once --state-dir state
	refused 1 'its own --state-dir' tally mirror app second --once --state-dir state
	refused 1 force tally mirror app2 first --once --state-dir state
	refused 1 overlap tally mirror app first --once --state-dir first/state
	refused 1 'has other files' tally mirror app second --once --state-dir first
	chmod 777 state
	refused 1 'must belong to this user' tally mirror app first --once --state-dir state
	not test -e second
}

test_the_error_of_a_mirror_that_has_exited_is_shown() {
	tally set cron/a 1
	mkdir cron && echo other >cron/a
	expect_status 1 tally mirror cron cron --once
	rollout_is cron '.hosts[0].status == "error"' || fail "status"
	tally metrics | grep -q 'prefix="cron/",state="failing"' || fail "metrics"
}

test_blobs() {
	head -c 4300000 /dev/urandom >big
	tally blob put app/big big
	start_mirror blobs /blobs/app
	wait_for cmp big blobs/live/big
	echo new | tally blob put app/new
	wait_for has_content blobs/live/new new
	cmp big blobs/live/big
	tally rollout /blobs/app --wait
	end_mirror TERM "$mirror_pid"
}

test_a_read_only_key_suffices_and_its_revocation_removes_nothing() {
	url=http://$(listener public)
	tally --json key create --role readonly --prefix app/ reader >key.json
	jq -r .key key.json >key
	start_mirror remote app -u "$url" -k "$work/key" --rollout 1 --lease 5m
	wait_for has_content remote/live/a 1
	wait_for rollout_is app '[.hosts[] | select(.reporter == "reader") | .status] == ["current"]'
	tally chmod 751 app
	wait_for sh -c '[ "$(stat -L -c %a remote/state/current)" = 751 ]'
	expect_status 1 tally -u "$url" -k key rollout pause app
	expect_status 1 tally -u "$url" -k key rollout app2
	tally key revoke "$(jq -r .id key.json)"
	tally set app/a 4
	wait_for grep -q 'API key' remote/log
	end_mirror TERM "$mirror_pid"
	has_content remote/live/a 1 || fail "changed after the revocation"
}

test_crashes_and_rollbacks_install_no_bad_version() {
	tally set app/a 4

	# A trial that is interrupted by a crash is undone, even without a cluster.
	start_mirror trial app --reload 'cat live/a >>reloads' --soak 0 \
		--health '! grep -qs 5 live/a || { touch testing; sleep 600; }'
	wait_for rollout_is app 'any(.hosts[]; (.directory | test("trial")) and .status == "current")'
	stop_daemon
	cp -a a older
	start_daemon "$work/a"
	tally set app/a 5
	wait_for test -e trial/testing
	end_mirror KILL "$mirror_pid"
	once
	stop_daemon
	python3 -c 'import socket
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.bind("notify")
while s.recv(999) != b"READY=1": pass' &
	listener=$!
	track "$listener"
	wait_for test -S notify
	NOTIFY_SOCKET=$work/notify start_mirror trial app --reload 'cat live/a >>reloads'
	reap $listener
	unset NOTIFY_SOCKET
	has_content trial/live/a 4 || fail "ready with the unproven version"
	wait_for has_content trial/reloads 454

	# An older state, another cluster and a vanished prefix change nothing.
	start_daemon "$work/older"
	end_mirror TERM "$mirror_pid"
	refused 1 'gone back' once
	has_content once/a 5 || fail "an older state was installed"
	tally rollout resume app
	once
	has_content once/a 4 || fail "the older state was not accepted"
	stop_daemon
	start_daemon "$work/b"
	tally set app/a other
	refused 1 'not tenant default' once
	once --force
	tally delete app/a
	refused 1 'has no keys' once
	has_content once/a other || fail "the directory was emptied"
	stop_daemon
}

run_tests "$@"
