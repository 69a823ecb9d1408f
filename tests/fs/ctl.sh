#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Command files: framing, answers, and the errno that each failure becomes.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/fs/lib.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys
c=$mnt/ctl

# run FILE BYTES...: one write(2) each on one descriptor, then what is read
# back. Prints "N" or "E NAME" for each write, and the answers.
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

# --- a command by the shell; its failure is the shell's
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

# --- the errno of every refusal that one node gives
expect_errno ECANCELED dd of="$c/cas" status=none <<<'{"key":"n","old_value":"9","new_value":"3"}'
grep -q TALLY_ECOMPARE "$c/last_error" || fail "last_error of a cas"
expect_errno ECANCELED dd of="$c/cad" status=none <<<'{"key":"n","revision":99999}'
expect_errno ENOENT dd of="$c/cas" status=none <<<'{"key":"none","old_value":"9","new_value":"3"}'
expect_errno EEXIST dd of="$c/setnx" status=none <<<'{"key":"n","value":"3"}'
expect_errno EINVAL dd of="$c/cas" status=none <<<'not json'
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

# --- one command a line, whatever the writes are
run "$c/bump" "b1 +5
" "b1 -2
"
grep -c '"data"' "$work/out" | grep -qx 2 || fail "$(cat "$work/out")"
run "$c/bump" 'b2' ' +' '4' '
b2 -1
b2'
expect_value "$k/b2" 4
[ "$(head -n 4 "$work/out" | tr '\n' ' ')" = '2 2 1 9 ' ] || fail "split: $(cat "$work/out")"
[ "$(grep -c '"data"' "$work/out")" -eq 2 ] || fail "the rest ran too early"

# the rest without a line end runs at close; a word alone adds one (above:
# 4, 3, and 4 again)
printf 'b3 7' >"$c/bump"
expect_value "$k/b3" 7

# --- several in one write: all before the failed one count as written, and
# the next write meets the failure, which does not run again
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
# the shell's own retry
expect_status 1 bash -c 'printf "m 1\ntext 1\nm 1\n" >"$1"' - "$c/bump"
# a failed first line fails the write and nothing behind it runs
run "$c/bump" 'text 1
m2 1
'
[ "$(head -n 1 "$work/out")" = 'E EINVAL' ] || fail "$(cat "$work/out")"
[ ! -e "$k/m2" ] || fail "a line behind a failed one ran"

# --- answers on the same descriptor, in order, once
exec 3<>"$c/txn"
echo '{"then":[{"op":"set","key":"t1","value":"A"},{"op":"bump","key":"t2","value":"3"}]}' >&3
echo '{"compare":[{"key":"t1","value":"A"}],"then":[{"op":"get","key":"t1"}]}' >&3
cat <&3 >"$work/answers"
[ "$(jq -c .succeeded "$work/answers" | tr '\n' ' ')" = 'true true ' ] ||
	fail "$(cat "$work/answers")"
if echo '{"compare":[{"key":"t1","value":"B"}],"then":[]}' >&3 2>/dev/null; then
	fail "a failed txn"
fi
cat <&3 >"$work/answers"
[ "$(jq -r .code "$work/answers")" = TALLY_ECOMPARE ] || fail "$(cat "$work/answers")"
[ -n "$(jq -r .error "$work/answers")" ] || fail "no text"
[ -z "$(cat <&3)" ] || fail "an answer was given twice"
exec 3>&-
expect_value "$k/t2" 3

# a command that failed without the daemon has an answer, too
run "$c/bump" 'one two three
'
[ "$(tail -n 1 "$work/out" | jq -r .code)" = TALLY_EINVAL ] || fail "$(cat "$work/out")"

# --- read-only: usage, and this user's last answers; the size is exact
for f in cas cad setnx bump txn; do
	cat "$c/$f" >"$work/usage"
	[ "$(stat -c %s "$c/$f")" -eq "$(stat -c %s "$work/usage")" ] ||
		fail "size of $f"
done
for i in $(seq 20); do echo "u $i" >"$c/bump"; done
[ "$(grep -c '^# {' "$c/bump")" -eq 16 ] || fail "answers kept: $(cat "$c/bump")"
tail -n 1 "$c/bump" | grep -q '"data":"210"' || fail "$(cat "$c/bump")"
if [ "$(id -u)" -eq 0 ]; then
	chmod 755 "$work"
	start_mount other -o allow_other,gid=nogroup
	echo 'u 1' >"$mnt/ctl/bump"
	setpriv --reuid=65534 --regid=65534 --clear-groups cat "$mnt/ctl/bump" >"$work/other.out"
	[ "$(grep -c '^# {' "$work/other.out")" -eq 0 ] || fail "answers of another user"
	expect_errno EACCES setpriv --reuid=65534 --regid=65533 --clear-groups \
		dd of="$mnt/ctl/bump" status=none <<<'u 1'
	# nobody's own command, and its own error
	setpriv --reuid=65534 --regid=65534 --clear-groups bash -c 'echo "u 1" >"$1"' - "$mnt/ctl/bump"
	expect_status 1 setpriv --reuid=65534 --regid=65534 --clear-groups \
		bash -c 'echo "text 1" >"$1"' - "$mnt/ctl/bump"
	[ ! -s "$mnt/ctl/last_error" ] || fail "root has the error of another user"
	setpriv --reuid=65534 --regid=65534 --clear-groups cat "$mnt/ctl/last_error" |
		grep -q TALLY_ENOTINT || fail "last_error of another user"
	stop_mount
	mnt=$work/mnt
fi

# --- words: keys that need quotes
echo "'a b' 2" >"$c/bump"
echo '"a b" 2' >"$c/bump"
echo 'a\ b 2' >"$c/bump"
expect_value "$k/a b" 6

# --- this node: limits of clients, its log, who may use the API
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

# --- a counter that eight shells count with compare and swap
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
