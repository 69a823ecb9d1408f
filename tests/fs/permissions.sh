#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# What the documents tell an ordinary user works, and root can restrict it. See
# test_permissions.py for the rights that each operation needs.
set -eu
# shellcheck source=tests/guides/newcomer
. "${top_srcdir:?}/tests/guides/newcomer"
require_root
require setpriv

user=(setpriv --reuid 65534 --regid 1001 --groups "2001,2002")
as_member() { PATH=$work/build:$PATH "${user[@]}" sh -e "$@"; }

# has_mode MODE:GID FILE...
has_mode() { [ "$("${user[@]}" stat -c %a:%g "${@:2}" | sort -u)" = "$1" ]; }

setup() {
	umask 022
	TALLY_SOCKET_GROUP=2001 start_daemon "$work/node"
	start_mount shared -o allow_other
	install -d -o 65534 own own.fs
	"${user[@]}" build/tallyfs -f "$TALLY_SOCKET" own >own.fs/log 2>&1 &
	mount_pids="$mount_pids $!"
	mounts="$mounts $work/own"
	wait_for "${user[@]}" test -e own/README
	wait_for has_mode 1777:2001 {shared,own}/{keys,cache,blobs,events}
}

test_first_steps_of_the_installation_guide_and_of_the_readme() {
	awk '/^<!-- test: user/ { found = 1; next }
		found && /^```/ { found = inside = !inside; next }
		inside' "$top_srcdir/doc/INSTALL.md" | sed "s|/srv/tally|$mnt|" >steps
	as_member steps >out
	[[ $(cat out) == hello*first*secret*world ]] || fail "the first steps printed: $(cat out)"
	tally stat notes/secret | grep -q '^mode *0600' || fail "--perm had no effect"
	sed -n '/^Root can/q; s/^  \$ //p' "$mnt/README" >steps
	(cd "$mnt" && as_member "$work/steps") >out
	as_member -c "cd own && sh -e ../steps" >out
}

test_descriptor_keeps_its_topic_and_gains_no_access_to_a_replacement() {
	mkfifo -m 666 opened replaced
	as_member -c "exec 3<>$mnt/events/t; chmod 0 $mnt/events/t; echo mine >&3
		echo >opened; cat replaced; ! cat <&3 && ! echo forged >&3" >out 2>&1 &
	member=$!
	cat opened
	[ "$(tally events t)" = mine ] || fail "an open topic was not writable"
	tally topic delete t
	tally publish --perm 600 t '"a longer secret"'
	wait_for has_mode 600:0 shared/events/t
	echo >replaced
	wait "$member" || fail "a user reached root's topic: $(cat out)"
	grep -q "^cat: .*Permission denied" out || fail "reading it: $(cat out)"
}

test_root_does_not_follow_a_members_link_in_a_top_directory() {
	echo secret >private
	as_member -c "ln -s $work/private $mnt/keys/link"
	[ -k "$mnt/keys" ] || fail "keys/ is not sticky"
	# The kernel gate sets this, as Debian does.
	[ "$(cat /proc/sys/fs/protected_symlinks)" = 0 ] ||
		refused 1 'Permission denied' cat "$mnt/keys/link"
}

test_only_members_create_entries_in_a_top_directory() {
	local space command
	for space in keys blobs; do
		install -d -o 65533 "$mnt/$space/own"
		install -o 65533 /dev/null "$mnt/$space/own/file"
		for command in touch mkdir mkfifo 'ln -s own' 'ln own/file' 'mv own/file'; do
			refused 1 'Permission denied' setpriv --reuid 65533 --regid 65533 --clear-groups \
				sh -c "cd $mnt/$space && $command new"
		done
		prints own ls "$mnt/$space"
	done
}

test_refusal_says_who_may_delete() {
	tally set roots 1
	expect_status 1 as_member -c 'tally delete roots'
	expect_err "root or the entry's owner"
}

test_root_can_close_the_top_directories() {
	chmod 755 "$mnt"/{keys,cache,blobs,events}
	for command in 'set late 1' 'cache set late 1' 'blob put late /dev/null' 'publish late 1'; do
		expect_status 1 as_member -c "tally $command"
		expect_err 'permission denied'
	done
	for space in keys cache blobs events; do
		expect_errno EACCES as_member -c "touch $mnt/$space/late"
	done
}

run_tests "$@"
