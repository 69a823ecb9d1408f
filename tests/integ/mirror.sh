#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# `tally mirror` on one host: what it installs, and what it refuses.
# shellcheck disable=SC2016 # the mirror's shell expands its commands
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require curl jq python3
. "$top_srcdir/tests/lib/sh/mirror.sh"
port=$(free_ports 1)
start_daemon "$work/a" --listen-public "127.0.0.1:$port"
cd "$work"
once() { tally mirror app once --once "$@"; }

echo "files, modes, owners and links, in the layout of a ConfigMap volume"
tally set app/a 1
tally set app/sub/b 2
tally set app/empty ''
tally set app2/other 3
tally chmod 4750 app/a
tally symlink app/link sub/b
echo '{"type":"fifo","key":"app/fifo"}' | tally load
[ "$(id -u)" != 0 ] || tally chown 12:34 app/sub/b
once
[ "$(cd once && echo *)" = "a empty link sub" ] || fail "names: $(ls once)"
has once/link 2 || fail "contents"
[ "$(readlink once/a) $(stat -L -c %a once/a)" = "..data/a 750" ] || fail "layout or mode"
[ "$(id -u)" != 0 ] || [ "$(stat -c %u:%g once/sub/b)" = 12:34 ] || fail "owner"

echo "an unchanged prefix reloads nothing, and a local change is undone"
once --reload 'touch reloaded'
[ ! -e reloaded ] || fail "reloaded"
echo edited >once/sub/b
rm once/a
once
has once/sub/b 2 || fail "the edit remains"
has once/a 1 || fail "the link is missing"

echo "only missing contents are sent"
python3 -c 'import hashlib, sys
h = lambda b: hashlib.blake2b(b, digest_size=32).digest()
sys.stdout.buffer.write(h(h(b"1")))' | curl -sf --unix-socket a/sock --data-binary @- \
	-H 'Content-Type: application/octet-stream' 'http://tally/db/api/v1/dump/missing?prefix=app/' >partial
[ "$(jq -cs '[.[] | select(.type == "file") | .value]' partial)" = '[null,"","2"]' ] || fail "$(cat partial)"
expect_status 1 tally load partial

echo "a link from the store is never followed"
mkdir outside
tally symlink app/out "$work/outside"
once
tally delete app/out
tally set app/out/file x
tally delete app/link
once
[ -z "$(ls outside)" ] || fail "wrote outside"
[ ! -L once/link ] || fail "a deleted name remains"
tally set app/..data/x evil
expect_status 1 once
expect_err reserved
tally delete app/..data/x

echo "a rejected version is not installed, and a check cannot alter either"
tally set app/a 2
expect_status 1 once --check 'grep -q 1 "$TALLY_STAGED/a"'
expect_err 'check exited with status 1'
expect_status 1 once --check 'echo x >>"$TALLY_STAGED/sub/b"'
expect_err 'check modified'
expect_status 1 once --check 'sleep 600' --command-timeout 1
expect_err 'time limit'
[ "$(cat once/a once/sub/b)" = 12 ] || fail "the good version has changed"
once --check 'touch "$TALLY_STAGED/litter"' --command-timeout 10m --reload '[ -e tried ] || { touch tried; false; }'
has once/a 2 || fail "the reload was not retried"
[ ! -e once/litter ] || fail "the check's file was installed"
[ "$(find once -name b | wc -l)" = 1 ] || fail "old copies remain"

echo "only a reload can start a daemon, and no command writes into the JSON"
tally set jobs/a 1
tally --json mirror jobs jobs --once --check 'echo noise; sleep 600 & echo $! >checker' \
	--reload 'echo noise; sleep 600 & echo $! >service' >events
daemon_pids="$daemon_pids $(cat service)"
[ "$(jq -r .event events | xargs)" = "installed current" ] || fail "$(cat events)"
kill "$(cat service)" || fail "the service was killed"
forget "$(cat service)"
wait_for test ! -e "/proc/$(cat checker)/cwd"

echo "many files"
seq 300 | sed 's|.*|{"type":"file","key":"many/&","value":"&"}|' | tally load
tally mirror many many --once
has many/300 300 || fail "contents"

echo "files that it did not create are refused"
mkdir used
touch used/mine
expect_status 1 tally mirror app used --once
[ "$(ls -A used)" = mine ] || fail "the directory was changed"
tally set app/a 3
for name in mine sub/mine; do
	touch once/$name
	expect_status 1 once
	expect_err "$name was not created"
	rm once/$name
done
expect_status 1 tally mirror app2 once --once
expect_err force
if chown 12 jobs/..state 2>/dev/null; then
	expect_status 1 tally mirror jobs jobs --once
	expect_err 'mirror of user 12'
fi

echo "an error of a mirror that has exited is not hidden"
tally set cron/..a 1
expect_status 1 tally mirror cron cron --once
reports cron '.hosts[0].status == "error"' || fail "status"
tally metrics | grep -q 'prefix="cron/",state="failing"' || fail "metrics"

echo "blobs"
head -c 4300000 /dev/urandom >big
tally blob put app/big big
start_mirror blobs app --space blobs
wait_for cmp big blobs/live/big
echo new | tally blob put app/new
wait_for has blobs/live/new new
cmp big blobs/live/big
tally rollout app --space blobs --wait
end_mirror TERM $mirror_pid

echo "a read-only key suffices, and its revocation removes nothing"
tally --json key create --role readonly --prefix app/ reader >key.json
jq -r .key key.json >key
start_mirror remote app -u "http://127.0.0.1:$port" -k "$work/key" --rollout 1 --lease 5m
wait_for has remote/live/a 3
wait_for reports app '[.hosts[] | select(.reporter == "reader") | .status] == ["current"]'
tally chmod 751 app
wait_for sh -c '[ "$(stat -L -c %a remote/live/..data)" = 751 ]'
expect_status 1 tally -u "http://127.0.0.1:$port" -k key rollout pause app
expect_status 1 tally -u "http://127.0.0.1:$port" -k key rollout app2
tally key revoke "$(jq -r .id key.json)"
tally set app/a 4
wait_for grep -q 'API key' remote/log
end_mirror TERM $mirror_pid
has remote/live/a 3 || fail "changed after the revocation"

echo "a trial that is interrupted by a crash is undone, even without a cluster"
start_mirror trial app --reload 'cat live/a >>reloads' --soak 0 \
	--health 'grep -q 4 live/a || { touch testing; sleep 600; }'
wait_for reports app 'any(.hosts[]; (.directory | test("trial")) and .status == "current")'
stop_daemon
cp -a a older
start_daemon "$work/a"
tally set app/a 5
wait_for test -e trial/testing
end_mirror KILL $mirror_pid
once
stop_daemon
python3 -c 'import socket
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.bind("notify")
while s.recv(999) != b"READY=1": pass' &
listener=$!
daemon_pids="$daemon_pids $listener"
wait_for test -S notify
NOTIFY_SOCKET=$work/notify start_mirror trial app --reload 'cat live/a >>reloads'
wait $listener
forget $listener
unset NOTIFY_SOCKET
has trial/live/a 4 || fail "ready with the unproven version"
wait_for has trial/reloads 454

echo "an older state, another cluster and a vanished prefix change nothing"
start_daemon "$work/older"
end_mirror TERM $mirror_pid
expect_status 1 once
expect_err 'gone back'
has once/a 5 || fail "an older state was installed"
tally rollout resume app
once
has once/a 4 || fail "the older state was not accepted"
stop_daemon
start_daemon "$work/b"
tally set app/a other
expect_status 1 once
expect_err 'not tenant default'
once --force
tally delete app/a
expect_status 1 once
expect_err 'has no keys'
has once/a other || fail "the directory was emptied"
stop_daemon
