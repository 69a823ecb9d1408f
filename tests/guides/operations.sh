#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run the blocks of the how-to guides that need neither systemd nor the packages
# against three nodes. tests/ship/runbook.sh runs the others too.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/guides/runbook"
use_socket # the guides choose their own connections
require jq etcd etcdctl

run_locally

on() {
	env -C "$work/$1" TALLY_SOCKET="$work/$1/sock" "${@:2}"
}

# launch N [OPTION...]
launch() {
	local dir=$work/db$1
	mkdir "$dir"
	echo "archive: {dir: $dir/archive}" >"$dir/tally.yaml"
	cp -p "$work/secret" "$dir"
	start_daemon "$dir" -c "$dir/tally.yaml" --name "db$1" --secret-file "$dir/secret" \
		--listen-peer "127.0.0.1:${port[$1]}" "${@:2}"
	pids[$1]=$daemon_pid
}

crash() {
	daemon_pid=${pids[$1]}
	kill_daemon
}

read -ra port <<<"$(free_ports 6)"
pids=()
make_secret
launch 1
launch 2 --join "127.0.0.1:${port[1]}" --listen-public "127.0.0.1:${port[0]}"
launch 3 --join "127.0.0.1:${port[1]}"
first_data

crash 1
outage
rm -r "$work/db1"
launch 1 --join "127.0.0.1:${port[2]}"
runbook db1 wait
undo_mistake
undo_by_revision
routine
diagnosis

etcd_url=http://127.0.0.1:${port[4]}
etcd --data-dir "$work/etcd" --listen-peer-urls "http://127.0.0.1:${port[5]}" \
	--listen-client-urls "$etcd_url" --advertise-client-urls "$etcd_url" >"$work/etcd.log" 2>&1 &
daemon_pids="$daemon_pids $!"
migration "$etcd_url"
compromise secret "http://127.0.0.1:${port[0]}"

runbook db2 remove member=db3
wait_for reports db2 '.members == 2' status
runbook db2 shrink
crash 1
no_quorum
