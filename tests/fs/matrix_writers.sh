#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Every writing tool reports a refused command or value in its exit status, and
# a refused value leaves the old one in place.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys
export F S

# Ways to copy $S to $F.
tools='
bash:cat_builtin	bash -c "x=\$(cat \$S); echo \"\$x\" >\$F"
bash:append	bash -c "x=\$(cat \$S); echo \"\$x\" >>\$F"
bash:printf	bash -c "x=\$(cat \$S); printf \"%s\n\" \"\$x\" >\$F"
dash:echo	dash -c "x=\$(cat \$S); echo \"\$x\" >\$F"
busybox:echo	busybox sh -c "x=\$(cat \$S); echo \"\$x\" >\$F"
zsh:echo	zsh -c "x=\$(cat \$S); echo \$x >\$F"
cat	bash -c "cat \$S >\$F"
tee	bash -c "tee \$F <\$S >/dev/null"
cp	cp $S $F
dd	dd if=$S of=$F status=none
dd:fsync	dd if=$S of=$F conv=fsync status=none
dd:notrunc	dd if=$S of=$F conv=notrunc status=none
dd:append	dd if=$S of=$F conv=notrunc oflag=append status=none
python	python3 -c "import os
with open(os.environ[\"F\"], \"wb\") as f: f.write(open(os.environ[\"S\"], \"rb\").read())"
perl	perl -e "local \$/; open(I, q(<), \$ENV{S}); \$x = <I>; open(F, q(>), \$ENV{F}) or die; print F \$x or die; close F or die"
'
in_place='
sed	sed -i s/./y/g $F
install	install -m 666 $S $F
mv	sh -c "cp $S $F.tmp && mv $F.tmp $F"
rsync	rsync $S $F
rsync:inplace	rsync --inplace $S $F
'

# each TOOLS FUNCTION: call the function for every installed tool in the list.
each() {
	check=$2
	while IFS=$'\t' read -r name command; do
		[ -n "$name" ] || continue
		while [[ $command == *'"'* ]] && ! is_complete "$command"; do
			IFS= read -r more
			command+=$'\n'$more
		done
		eval "set -- $command"
		command -v "$1" >/dev/null || continue
		"$check" "$name" "$command"
	done <<<"$1"
}
is_complete() {
	quotes=${1//\\\"/}
	quotes=${quotes//[!\"]/}
	[ $((${#quotes} % 2)) -eq 0 ]
}
run_tool() { (eval "set -- $1"; timeout 60 "$@") >"$work/out" 2>&1; }

checked=0

# --- a command file
command_ok() {
	echo 'w 1' >"$S"
	before=$(cat "$k/w")
	run_tool "$2" || fail "$1: a good command failed: $(cat "$work/out")"
	[ "$(cat "$k/w")" -eq $((before + 1)) ] || fail "$1: did not run once"
	checked=$((checked + 1))
}
command_bad() {
	echo 'text 1' >"$S"
	if run_tool "$2"; then fail "$1: a failed command went unnoticed"; fi
	grep -q TALLY_ENOTINT "$mnt/ctl/last_error" || fail "$1: last_error"
	checked=$((checked + 1))
}
echo text >"$k/text"
printf 0 >"$k/w"
F=$mnt/ctl/bump S=$work/line
each "$tools" command_ok
each "$tools" command_bad

# --- values of various sizes, accepted and then refused by the quota
quota() {
	curl -sSf --unix-socket "$TALLY_SOCKET" \
		-d "{\"tenant\":\"default\",\"limits\":{\"bytes_on_disk\":$1,\"entries\":0}}" \
		http://tally/db/api/v1/admin/limits/set >/dev/null
}
used() {
	curl -sSf --unix-socket "$TALLY_SOCKET" http://tally/db/api/v1/limits |
		jq .usage.bytes_on_disk
}
value_ok() {
	printf 'old\n' >"$F"
	run_tool "$2" || fail "$1: $(cat "$work/out")"
	case $1 in
	*append) [ "$(head -n 1 "$F")" = old ] && tail -n +2 "$F" | cmp -s - "$S" ;;
	sed) [ "$(cat "$F")" = yyy ] ;;
	*) cmp -s "$F" "$S" ;;
	esac || fail "$1: $F is not $S"
	checked=$((checked + 1))
}
value_refused() {
	printf 'old\n' >"$F"
	quota "$(used)"
	if run_tool "$2"; then fail "$1: a refused value went unnoticed"; fi
	quota 0
	case $1:$(($(wc -c <"$S") > 4096)) in
	install:*) ;; # it removes the old file before it writes
	bash:*:1 | busybox:*:1)
		# These continue after a refused write, and the last piece may fit.
		has_value "$F" old ||
			{ [ -s "$F" ] && tail -c "$(wc -c <"$F")" "$S" | cmp -s - "$F"; }
		;;
	*) has_value "$F" old ;;
	esac || fail "$1: the old value is gone: $(head -c 50 "$F")"
	checked=$((checked + 1))
}
F=$k/value
all_tools=$tools
for n in 5 1000 60000 65537 300000; do
	head -c $((n - 1)) /dev/zero | tr '\0' v >"$S"
	echo >>"$S"
	each "$all_tools$in_place" value_ok
	# zsh's echo reports only the result of its last write, on any file system.
	[ "$n" -lt 4096 ] || tools=$(grep -v '^zsh:' <<<"$all_tools")
	each "$tools$in_place" value_refused
done

# --- the creation of an empty file is refused by open or close
entries=$(curl -sSf --unix-socket "$TALLY_SOCKET" http://tally/db/api/v1/limits |
	jq .usage.entries)
curl -sSf --unix-socket "$TALLY_SOCKET" \
	-d "{\"tenant\":\"default\",\"limits\":{\"bytes_on_disk\":0,\"entries\":$entries}}" \
	http://tally/db/api/v1/admin/limits/set >/dev/null
expect_errno EDQUOT touch "$k/refused"
expect_errno EDQUOT python3 -c 'import sys; open(sys.argv[1], "w").close()' "$k/refused"
expect_errno EDQUOT cp /dev/null "$k/refused"
expect_errno EDQUOT mkdir "$k/refused"
expect_errno EDQUOT ln -s x "$k/refused"
[ ! -e "$k/refused" ] || fail "a refused file exists"
echo still >"$F"
expect_value "$F" still
quota 0

[ "$checked" -gt 150 ] || fail "only $checked checks"
stop_mount
