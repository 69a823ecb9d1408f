#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Control files: syntax, line framing, responses, errno values and permissions.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys
c=$mnt/ctl

# run FILE TEXT...: write each TEXT with one write(2) to the same descriptor.
# Print the byte count or "E ERRNO" for each write, then the responses.
cat >"$work/run.py" <<'END'
import errno, os, sys
fd = os.open(sys.argv[1], os.O_RDWR)
for text in sys.argv[2:]:
    try:
        print(os.write(fd, text.encode()))
    except OSError as e:
        print("E", errno.errorcode[e.errno])
while True:
    b = os.read(fd, 100)
    if not b:
        break
    sys.stdout.write(b.decode())
os.close(fd)
END
run() { python3 "$work/run.py" "$@" >"$work/out"; }

# --- a failed command fails the shell's redirection
echo '{"key":"n","value":"1"}' >"$c/setnx"
expect_value "$k/n" 1
echo '{"key":"n","old_value":"1","new_value":"2"}' >"$c/cas"
expect_value "$k/n" 2
ln -s "$(command -v busybox)" "$work/sh"
for sh in bash dash "$work/sh" zsh; do
	command -v "$sh" >/dev/null || continue
	expect_status 1 "$sh" -c \
		'echo "{\"key\":\"n\",\"old_value\":\"1\",\"new_value\":\"3\"}" >"$1"' - "$c/cas"
	expect_status 1 "$sh" -c 'printf "%s\n" "{}" >"$1"' - "$c/cas"
done
expect_value "$k/n" 2
grep -q 'ctl/cas: .*(TALLY_EINVAL)' "$c/last_error" ||
	fail "last_error: $(cat "$c/last_error")"

# --- the errno of each failure that a single node can report
expect_errno ECANCELED dd of="$c/cas" status=none <<<'{"key":"n","old_value":"9","new_value":"3"}'
grep -q TALLY_ECOMPARE "$c/last_error" || fail "last_error of a cas"
expect_errno ECANCELED dd of="$c/cad" status=none <<<'{"key":"n","revision":99999}'
expect_errno ENOENT dd of="$c/cas" status=none <<<'{"key":"none","old_value":"9","new_value":"3"}'
expect_errno EEXIST dd of="$c/setnx" status=none <<<'{"key":"n","value":"3"}'
expect_errno EINVAL dd of="$c/cas" status=none <<<'too few'
expect_errno EINVAL dd of="$c/cas" status=none <<<'{"key":'
expect_errno EINVAL dd of="$c/setnx" status=none <<<'{"key":"a//b","value":"3"}'
expect_errno ENAMETOOLONG dd of="$c/setnx" status=none <<<"{\"key\":\"$(printf '%0500d' 0)\",\"value\":\"3\"}"
expect_errno ENOTDIR dd of="$c/setnx" status=none <<<'{"key":"n/x","value":"3"}'
mkdir "$k/dir"
expect_errno EISDIR dd of="$c/bump" status=none <<<'dir 1'
echo text >"$k/text"
expect_errno EINVAL dd of="$c/bump" status=none <<<'text 1'
grep -q TALLY_ENOTINT "$c/last_error" || fail "last_error of a bump"
expect_errno EINVAL dd of="$c/bump" status=none <<<'n one'
expect_errno EINVAL dd of="$c/bump" status=none <<<"'n 1"
expect_errno EINVAL dd of="$c/bump" status=none <<<'n 1 2'
head -c 1100000 /dev/zero | tr '\0' v >"$work/v"
{ printf '{"key":"big","value":"'; cat "$work/v"; echo '"}'; } >"$work/big"
expect_errno EFBIG dd if="$work/big" of="$c/setnx" bs=2M status=none
head -c 1200000 /dev/zero | tr '\0' x >"$work/long"
expect_errno EMSGSIZE dd if="$work/long" of="$c/cas" bs=64k status=none
expect_errno EPERM touch "$c/cas"
expect_errno EPERM chmod 777 "$c/cas"
expect_errno EPERM rm "$c/cas"
expect_errno EPERM mkdir "$c/new"
expect_errno EPERM mv "$c/cas" "$c/cas2"
expect_errno EXDEV python3 -c 'import os, sys
os.rename(sys.argv[1], sys.argv[2])' "$c/cas" "$k/cas"

# --- a newline ends a command, regardless of write boundaries
run "$c/bump" "b1 +5
" "b1 -2
"
grep -c '"data"' "$work/out" | grep -qx 2 || fail "$(cat "$work/out")"
run "$c/bump" 'b2' ' +' '4' '
b2 -1
b2'
expect_value "$k/b2" 4
[ "$(head -n 4 "$work/out" | tr '\n' ' ')" = '2 2 1 9 ' ] || fail "split: $(cat "$work/out")"
[ "$(grep -c '"data"' "$work/out")" -eq 2 ] || fail "the unterminated line ran before close"

# An unterminated line runs at close.
printf 'b3 7' >"$c/bump"
expect_value "$k/b3" 7

# --- a failure within a write gives a short count; the retry returns the error
# without running the line again
run "$c/bump" 'm 1
m 1
text 1
m 1
' 'text 1
m 1
'
[ "$(head -n 2 "$work/out" | tr '\n' ' ')" = '8 E EINVAL ' ] || fail "$(cat "$work/out")"
expect_value "$k/m" 2
[ "$(grep -c '"error"' "$work/out")" -eq 1 ] || fail "it ran twice: $(cat "$work/out")"
# The shell retries a short write by itself.
expect_status 1 bash -c 'printf "m 1\ntext 1\nm 1\n" >"$1"' - "$c/bump"
# If the first line fails, the write fails and no later line runs.
run "$c/bump" 'text 1
m2 1
'
[ "$(head -n 1 "$work/out")" = 'E EINVAL' ] || fail "$(cat "$work/out")"
[ ! -e "$k/m2" ] || fail "a line after a failed one ran"

# --- responses are read from the same descriptor, in order and only once
exec 3<>"$c/txn"
echo '{"then":[{"op":"set","key":"t1","value":"A"},{"op":"bump","key":"t2","value":"3"}]}' >&3
echo '{"compare":[{"key":"t1","value":"A"}],"then":[{"op":"get","key":"t1"}]}' >&3
cat <&3 >"$work/responses"
[ "$(jq -c .succeeded "$work/responses" | tr '\n' ' ')" = 'true true ' ] ||
	fail "$(cat "$work/responses")"
if echo '{"compare":[{"key":"t1","value":"B"}],"then":[]}' >&3 2>/dev/null; then
	fail "a false comparison succeeded"
fi
cat <&3 >"$work/responses"
[ "$(jq -r .code "$work/responses")" = TALLY_ECOMPARE ] || fail "$(cat "$work/responses")"
[ -n "$(jq -r .error "$work/responses")" ] || fail "the response has no message"
[ -z "$(cat <&3)" ] || fail "a response was read twice"
exec 3>&-
expect_value "$k/t2" 3

# A syntax error also produces a response.
run "$c/bump" 'one two three
'
[ "$(tail -n 1 "$work/out" | jq -r .code)" = TALLY_EINVAL ] || fail "$(cat "$work/out")"

# --- a plain read gives the usage and the user's history, with an exact size
for f in cas cad setnx bump txn; do
	cat "$c/$f" >"$work/usage"
	[ "$(stat -c %s "$c/$f")" -eq "$(stat -c %s "$work/usage")" ] ||
		fail "size of $f"
done
for i in $(seq 20); do echo "u $i" >"$c/bump"; done
[ "$(grep -c '^# {' "$c/bump")" -eq 16 ] || fail "history: $(cat "$c/bump")"
tail -n 1 "$c/bump" | grep -q '"data":"210"' || fail "$(cat "$c/bump")"

# --- commands run with the rights of the user
as_user() { setpriv --reuid=65534 --regid=65534 --clear-groups "$@"; }
if [ "$(id -u)" -eq 0 ]; then
	chmod 755 "$work"
	start_mount other -o allow_other
	o=$mnt/ctl
	mkdir "$mnt/keys/job"
	chown 65534 "$mnt/keys/job"
	printf 1 >"$mnt/keys/roots"
	echo 'roots 1' >"$o/bump"
	! as_user grep '^# {' "$o/bump" || fail "a user sees root's responses"
	as_user dd of="$o/setnx" status=none <<<'job/n 1'
	as_user dd of="$o/cas" status=none <<<'job/n 1 5'
	as_user dd of="$o/bump" status=none <<<'job/n 2'
	as_user dd of="$o/txn" status=none <<<'{"then":[{"op":"bump","key":"job/n","value":1}]}'
	expect_value "$mnt/keys/job/n" 8
	[ "$(stat -c %u "$mnt/keys/job/n")" = 65534 ] || fail "the new key is not the user's"
	expect_errno EACCES as_user dd of="$o/bump" status=none <<<'roots 1'
	expect_errno EACCES as_user dd of="$o/cad" status=none <<<'roots 2'
	expect_errno EACCES as_user dd of="$o/setnx" status=none <<<'new 1'
	expect_errno EACCES as_user dd of="$o/txn" status=none \
		<<<'{"then":[{"op":"bump","key":"job/n","value":1},{"op":"delete","key":"roots"}]}'
	printf 1 >"$mnt/keys/shared"
	chgrp 4321 "$mnt/keys/shared"
	chmod 660 "$mnt/keys/shared"
	expect_errno EACCES as_user dd of="$o/bump" status=none <<<shared
	setpriv --reuid=65534 --regid=65534 --groups=4321 dd of="$o/bump" status=none <<<shared
	expect_value "$mnt/keys/shared" 2
	expect_errno EPERM as_user dd of="$o/log-level" status=none <<<debug
	expect_errno EPERM as_user dd of="$mnt/backups/new" status=none <<<mine
	# An unterminated line that runs at the last close is still the user's.
	as_user python3 -c 'import os, sys
fd = os.open(sys.argv[1], os.O_WRONLY)
if os.fork() == 0:
    os.read(os.open(sys.argv[2], os.O_RDONLY), 1)
    os.write(fd, b"roots 1")' "$o/bump" "$(mkfifo -m 666 "$work/go" && echo "$work/go")"
	echo >"$work/go"
	wait_for as_user grep -q TALLY_EACCES "$o/last_error"
	expect_value "$mnt/keys/roots" 2
	expect_value "$mnt/keys/job/n" 8
	[ ! -s "$o/last_error" ] || fail "root sees the error of another user"
	stop_mount
	mnt=$work/mnt
fi

# --- shell words
echo "'a b' 2" >"$c/bump"
echo '"a b" 2' >"$c/bump"
echo 'a\ b 2' >"$c/bump"
expect_value "$k/a b" 6
echo "w 'first value'" >"$c/setnx"
echo "w 'first value' -2" >"$c/cas"
expect_value "$k/w" -2
echo 'w -2 -- --ttl' >"$c/cas"
expect_value "$k/w" --ttl
exec 3<>"$c/cas"
echo '-- w --ttl 3' >&3
echo "w 4 --revision=$(jq .revision <&3)" >&3
exec 3>&-
expect_value "$k/w" 4

# refused FILE LINE PATTERN: LINE fails with a message that matches PATTERN.
refused() {
	expect_errno EINVAL dd of="$c/$1" status=none <<<"$2"
	grep -q -e "$3" "$c/last_error" || fail "'$2' gave: $(cat "$c/last_error")"
}
refused cas 'w 4' 'NEW_VALUE is missing; read ctl/cas'
refused cas 'w 4 5 6' "unexpected operand '6'"
refused cas 'w 4 5 --tll 9' 'unknown option --tll'
refused cas 'w 4 5 --ttl 9 --ttl 8' '--ttl is given more than once'
refused cas 'w 4 5 --ttl 9y' "invalid --ttl '9y'"
refused cad 'w 4 --revision 1' "unexpected operand '4'"
refused txn 'w 4' 'expected a JSON object'
refused reload /etc/other.yaml "unexpected operand '/etc/other.yaml'"
expect_value "$k/w" 4
echo 'w 4' >"$c/cad"
[ ! -e "$k/w" ] || fail "cad did not delete the key"
echo 'w v --ttl 30d' >"$c/setnx"
ttl=$(getfattr --absolute-names --only-values -n user.tally.ttl "$k/w")
((ttl > 29 * 86400 && ttl <= 30 * 86400)) || fail "30d gave a TTL of $ttl"
for line in '' 1 reload; do
	run "$c/reload" "$line
"
	grep -q '"changed"' "$work/out" || fail "'$line' did not reload: $(cat "$work/out")"
done

run "$c/scrub" $'\n'
grep -q 'verified [1-9]' "$work/out" || fail "scrub: $(cat "$work/out")"
run "$c/compact" $'\n'
grep -q 'compacted 1 of 1' "$work/out" || fail "compact: $(cat "$work/out")"

# --- node settings and API keys
echo '700 900' >"$c/rate-limit"
grep -q '"limit": 700, "burst": 900' "$mnt/config" || fail "rate-limit without a category"
echo 'values 1000 1500' >"$c/rate-limit"
grep -q '"limit": 1000, "burst": 1500' "$mnt/config" || fail "rate-limit"
expect_errno EINVAL dd of="$c/rate-limit" status=none <<<'values much'
echo debug >"$c/log-level"
expect_errno EINVAL dd of="$c/log-level" status=none <<<loud
grep -q '"entries"' "$mnt/limits.json" || fail "limits.json"
if [ "$(id -u)" -eq 0 ]; then
	id=$(curl -sS --unix-socket "$TALLY_SOCKET" -d '{"key_name":"robot","prefix":"app/"}' \
		http://tally/db/api/v1/admin/api/create | sed 's/.*"id":"\([^"]*\)".*/\1/')
	shows_key() {
		[ "$(cat "$mnt/auth/keys/$id/key_name" "$mnt/auth/keys/$id/prefix")" = "robot
app/" ]
	}
	wait_for shows_key
	[ "$(ls "$mnt/auth/keys")" = "$id" ] || fail "ls auth/keys"
	[ "$(stat -c %a "$mnt/auth")" = 700 ] || fail "mode of auth"
fi

# --- eight shells increment a counter with compare and swap
printf 0 >"$k/count"
for w in 1 2 3 4 5 6 7 8; do
	(
		done=0
		while [ "$done" -lt 25 ]; do
			v=$(cat "$k/count")
			if echo "{\"key\":\"count\",\"old_value\":\"$v\",\"new_value\":\"$((v + 1))\"}" \
				>"$c/cas" 2>/dev/null; then
				done=$((done + 1))
			fi
		done
	) &
	pids[w]=$!
done
wait "${pids[@]}"
expect_value "$k/count" 200
stop_mount
