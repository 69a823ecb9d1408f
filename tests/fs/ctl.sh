#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Control files: syntax, responses, errno values and permissions. See
# test_ctl_framing.py for how writes are split into commands.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

setup() {
	start_daemon "$work/node"
	start_mount mnt
	k=$mnt/keys
	c=$mnt/ctl
}

# Continue with the mount of an administrator.
administer() {
	on_socket start_mount admin
	c=$mnt/ctl
}

# fails_with ERRNO NAME LINE [PATTERN]: the command fails, and ctl/last_error matches.
fails_with() {
	expect_errno "$1" dd of="$c/$2" status=none <<<"$3"
	expect_match "${4-.}" "$c/last_error"
}

test_failed_command_fails_the_redirection_of_every_shell() {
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
}

test_each_failure_has_its_errno() {
	printf 2 >"$k/n"
	fails_with ECANCELED cas '{"key":"n","old_value":"9","new_value":"3"}' TALLY_ECOMPARE
	fails_with ECANCELED cad '{"key":"n","revision":99999}'
	fails_with ENOENT cas '{"key":"none","old_value":"9","new_value":"3"}'
	fails_with EEXIST setnx '{"key":"n","value":"3"}'
	fails_with EINVAL cas 'too few'
	fails_with EINVAL cas '{"key":'
	fails_with EINVAL setnx '{"key":"a//b","value":"3"}'
	fails_with ENAMETOOLONG setnx "{\"key\":\"$(printf '%0500d' 0)\",\"value\":\"3\"}"
	fails_with ENOTDIR setnx '{"key":"n/x","value":"3"}'
	mkdir "$k/dir"
	fails_with EISDIR bump 'dir 1'
	echo text >"$k/text"
	fails_with EINVAL bump 'text 1' TALLY_ENOTINT
	fails_with EINVAL bump 'n one'
	fails_with EINVAL bump "'n 1"
	fails_with EINVAL bump 'n 1 2'
}

test_oversized_commands_are_refused() {
	head -c 1100000 /dev/zero | tr '\0' v >"$work/v"
	{ printf '{"key":"big","value":"'; cat "$work/v"; echo '"}'; } >"$work/big"
	expect_errno EFBIG dd if="$work/big" of="$c/setnx" bs=2M status=none
	head -c 1200000 /dev/zero | tr '\0' x >"$work/long"
	expect_errno EMSGSIZE dd if="$work/long" of="$c/cas" bs=64k status=none
}

test_control_files_cannot_be_changed() {
	expect_errno EPERM touch "$c/cas"
	expect_errno EPERM chmod 777 "$c/cas"
	expect_errno EPERM rm "$c/cas"
	expect_errno EPERM mkdir "$c/new"
	expect_errno EPERM mv "$c/cas" "$c/cas2"
	expect_errno EXDEV perl -e 'rename shift, shift or die $!' "$c/cas" "$k/cas"
}

test_responses_are_read_from_the_descriptor_in_order_and_once() {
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
}

test_plain_read_gives_the_usage_and_the_history_with_an_exact_size() {
	for f in cas cad setnx bump txn; do
		cat "$c/$f" >"$work/usage"
		[ "$(stat -c %s "$c/$f")" -eq "$(stat -c %s "$work/usage")" ] ||
			fail "size of $f"
	done
	for i in $(seq 20); do echo "u $i" >"$c/bump"; done
	[ "$(grep -c '^# {' "$c/bump")" -eq 16 ] || fail "history: $(cat "$c/bump")"
	tail -n 1 "$c/bump" | grep -q '"data":"210"' || fail "$(cat "$c/bump")"
}

as_user() { setpriv --reuid=65534 --regid=65534 --clear-groups "$@"; }

test_commands_run_with_the_rights_of_the_user() {
	require_root
	start_shared_mount other
	k=$mnt/keys c=$mnt/ctl
	mkdir "$k/job"
	chown 65534 "$k/job"
	printf 1 >"$k/roots"
	echo 'roots 1' >"$c/bump"
	! as_user grep '^# {' "$c/bump" || fail "a user sees root's responses"
	as_user dd of="$c/setnx" status=none <<<'job/n 1'
	as_user dd of="$c/cas" status=none <<<'job/n 1 5'
	as_user dd of="$c/bump" status=none <<<'job/n 2'
	as_user dd of="$c/txn" status=none <<<'{"then":[{"op":"bump","key":"job/n","value":1}]}'
	expect_value "$k/job/n" 8
	[ "$(stat -c %u "$k/job/n")" = 65534 ] || fail "the new key is not the user's"
	expect_errno EACCES as_user dd of="$c/bump" status=none <<<'roots 1'
	expect_errno EACCES as_user dd of="$c/cad" status=none <<<'roots 2'
	expect_errno EACCES as_user dd of="$c/setnx" status=none <<<'new 1'
	expect_errno EACCES as_user dd of="$c/txn" status=none \
		<<<'{"then":[{"op":"bump","key":"job/n","value":1},{"op":"delete","key":"roots"}]}'
	printf 1 >"$k/shared"
	chgrp 4321 "$k/shared"
	chmod 660 "$k/shared"
	expect_errno EACCES as_user dd of="$c/bump" status=none <<<shared
	setpriv --reuid=65534 --regid=65534 --groups=4321 dd of="$c/bump" status=none <<<shared
	expect_value "$k/shared" 2
	expect_errno EPERM as_user dd of="$c/log-level" status=none <<<debug
	expect_errno EPERM as_user dd of="$mnt/backups/new" status=none <<<mine
	expect_value "$k/roots" 2
	expect_value "$k/job/n" 8
	stop_mount
}

test_operands_are_shell_words() {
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
}

test_usage_errors_name_their_cause() {
	printf 4 >"$k/w"
	fails_with EINVAL cas 'w 4' 'NEW_VALUE is missing; read ctl/cas'
	fails_with EINVAL cas 'w 4 5 6' "unexpected operand '6'"
	fails_with EINVAL cas 'w 4 5 --tll 9' 'unknown option --tll'
	fails_with EINVAL cas 'w 4 5 --ttl 9 --ttl 8' '--ttl is given more than once'
	fails_with EINVAL cas 'w 4 5 --ttl 9y' "invalid --ttl '9y'"
	fails_with EINVAL cad 'w 4 --revision 1' "unexpected operand '4'"
	fails_with EINVAL txn 'w 4' 'expected a JSON object'
	fails_with EINVAL reload /etc/other.yaml "unexpected operand '/etc/other.yaml'"
	expect_value "$k/w" 4
	echo 'w 4' >"$c/cad"
	[ ! -e "$k/w" ] || fail "cad did not delete the key"
}

test_options_are_those_of_the_command_line() {
	echo 'n 1 --perm 600 --id once' >"$c/bump"
	echo 'n 1 --perm 600 --id once' >"$c/bump"
	expect_value "$k/n" 1
	prints 600 stat -c %a "$k/n"
	administer
	printf 'before the upgrade' >"$mnt/backups/new"
	expect_json '.label == "before the upgrade"' "$mnt/backups/latest/manifest.json"
	echo 'hourly --incremental --local' >"$mnt/backups/new"
	expect_json '.label == "hourly" and .parent' "$mnt/backups/latest/manifest.json"
	fails_with EINVAL ../backups/new 'hourly --incremntal' 'unknown option --incremntal'
	fails_with EINVAL ../backups/new 'hourly -t shop' 'unknown option -t'
}

test_an_empty_word_selects_nothing() {
	administer
	fails_with EINVAL history "''" 'PATH is empty; write /'
	fails_with EINVAL revert "--since 1h --yes ''" 'PATH is empty; write /'
	for line in "web --prefix ''" '{"key_name":"web","allow":[]}'; do
		expect_status 1 ctl key/create "$line"
		expect_match 'is empty' "$c/last_error"
	done
	fails_with EINVAL revert '{"path":"","since":"1h","yes":true}'
	expect_status 0 ctl history /
}

test_durations_have_units() {
	echo 'w v --ttl 30d' >"$c/setnx"
	ttl=$(getfattr --absolute-names --only-values -n user.tally.ttl "$k/w")
	((ttl > 29 * 86400 && ttl <= 30 * 86400)) || fail "30d gave a TTL of $ttl"
}

test_maintenance_commands_respond_with_their_result() {
	administer
	for line in '' 1 reload; do
		expect_status 0 ctl reload "$line"
		expect_match '"changed"'
	done
	echo 1 >"$k/n"
	expect_status 0 ctl scrub ''
	expect_match 'verified [1-9]'
	expect_status 0 ctl compact ''
	expect_match 'compacted 1 of 1'
}

test_node_settings_are_changed() {
	administer
	echo '700 900' >"$c/rate-limit"
	grep -q '"limit": 700, "burst": 900' "$mnt/config" || fail "rate-limit without a category"
	echo 'values 1000 1500' >"$c/rate-limit"
	grep -q '"limit": 1000, "burst": 1500' "$mnt/config" || fail "rate-limit"
	fails_with EINVAL rate-limit 'values much'
	echo debug >"$c/log-level"
	fails_with EINVAL log-level loud
	grep -q '"entries"' "$mnt/limits.json" || fail "limits.json"
}

test_api_keys_are_shown_to_root() {
	administer
	require_root
	id=$(http admin/api/create -d '{"key_name":"robot","prefix":"app/"}' | jq -r .id)
	wait_for has_content "$mnt/auth/keys/$id/key_name" robot
	expect_value "$mnt/auth/keys/$id/prefix" app/
	prints "$(tally --json key list | jq -r '.keys[].id' | sort)" ls "$mnt/auth/keys"
	prints 700 stat -c %a "$mnt/auth"
}

test_api_keys_are_named_as_in_the_cli() {
	administer
	for name in web twin twin all; do
		http admin/api/create -d "{\"key_name\":\"$name\"}" >/dev/null
	done
	echo web >"$c/key/disable"
	expect_status 0 ctl key/show web
	expect_json '.entity.state == "disabled"'
	fails_with EINVAL key/revoke twin ambiguous
	fails_with EINVAL key/revoke all ambiguous
	fails_with ENOENT key/revoke nobody 'tally key list'
}

test_perm_sets_the_mode_or_fails() {
	echo '--perm 600 secret x' >"$c/setnx"
	prints 600 stat -c %a "$k/secret"
	echo 1 >"$k/public"
	not ctl bump '--perm 600 public'
	expect_value "$k/public" 1
}

test_ttl_changes_the_expiry() {
	for name in /keys/session /cache/session /blobs/session; do
		echo x >"$mnt$name"
		echo "$name 300" >"$c/ttl"
		tally ttl $name | grep -xE '2[0-9][0-9]|300'
	done
	fails_with EINVAL ttl 'session 0' 'expected never'
	echo 'session never' >"$c/ttl"
	prints never tally ttl session
}

test_a_wrong_guess_is_told_what_to_write() {
	administer
	cd "$mnt"
	while IFS='|' read -r guess advice; do
		not sh -c "$guess"
		expect_match "$advice" ctl/last_error
	done <<-'EOF'
		echo hits >ctl/incr|>ctl/bump
		echo x >foo|>keys/KEY
		cat ctl/expire|>ctl/ttl
		touch backups/new|echo LABEL >backups/new
		echo db2 >cluster/verdict|>ctl/leader
		mkdir backups/nightly|echo LABEL >backups/new
		echo '{"key":"/keys/a"}' >ctl/bump|write "a" for /keys/a
	EOF
	echo a >keys/a
	sed -i s/a/b/ keys/a # tries to set an ACL
	mv keys/a blobs/a    # tries to rename
	expect_match 'for /keys/a' ctl/last_error
	cd /
}

test_eight_shells_increment_a_counter_with_compare_and_swap() {
	each=5
	[ "${TEST_FULL-}" != 1 ] || each=25
	printf 0 >"$k/count"
	for w in 1 2 3 4 5 6 7 8; do
		(
			done=0
			while [ "$done" -lt $each ]; do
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
	expect_value "$k/count" $((8 * each))
	stop_mount
}

run_tests "$@"
