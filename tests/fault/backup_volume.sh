#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Nothing is written below a backup volume that is not mounted, even after a
# restart, until the operator accepts that. A frozen one shows as lag, and does
# not hold up a shutdown.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
require jq

make_disk 16M
printf '%s\n' 'min_free_bytes: 1M' "backup: {dir: $disk/repo}" 'archive: {enabled: true}' >"$work/yaml"
start_daemon "$work/node" -c "$work/yaml"
tally set k 1
tally backup new
stop_daemon

umount "$disk"
start_daemon "$work/node" -c "$work/yaml"
tally set k 2
wait_for archive_is '.state == "failing" and (.error | test("not mounted.*tally backup accept"))'
refused 1 'not mounted' tally backup new
[ -z "$(ls -A "$disk")" ] || fail "wrote below the mount point: $(ls -A "$disk")"
mount -o loop "$work/image" "$disk"
wait_for is_archived
tally --json archive verify | jq -e '.gaps == 0'
tally scrub

fsfreeze -f "$disk"
tally set k frozen
wait_for archive_is '.lag_ms >= 1000'
[ "${TEST_FULL:-}" != 1 ] || wait_for archive_is '.state == "failing"'
kill -TERM "$daemon_pid"
wait_for grep 'abandoning jobs' "$work/node/log"
fsfreeze -u "$disk" # until then, the kernel retains the blocked thread
reap "$daemon_pid"
start_daemon "$work/node" -c "$work/yaml"
wait_for is_archived
tally archive cat | grep frozen

umount --lazy "$disk"
wait_for archive_is '.state == "failing"'
tally backup accept
tally set k 3
wait_for is_archived
tally backup new
tally restore --from "$disk/repo" -D "$work/copy"
stop_daemon

# Without an archive, nothing examines the volume until it is used.
rm -r "$disk/repo"
truncate -s 16M "$work/second"
mkfs.ext4 -q "$work/second"
mount -o loop "$work/second" "$disk"
printf '%s\n' 'min_free_bytes: 1M' "backup: {dir: $disk/repo}" >"$work/yaml"
start_daemon "$work/idle" -c "$work/yaml"
tally backup new
tally scrub
umount --lazy "$disk"
tally backup accept | grep 'accepted the loss'
tally backup new

# That backup, below the mount point, does not hide the next absence.
mount -t tmpfs none "$disk"
refused 1 'replaced' tally backup new
tally backup accept
tally backup new
wait_for tally scrub
cp -a "$disk/repo" "$work/moved"
umount --lazy "$disk"
refused 1 'not mounted' tally backup new
# A complete copy takes the volume's place.
rm -r "$disk/repo"
mv "$work/moved" "$disk/repo"
tally backup new
stop_daemon

# The volume goes away in the middle of a backup, and leaves an empty directory.
rm -r "$disk/repo"
truncate -s 64M "$work/third"
mkfs.ext4 -q "$work/third"
mount -o loop "$work/third" "$disk"
printf '%s\n' 'min_free_bytes: 1M' "backup: {dir: $disk, rate_limit: 2M}" >"$work/yaml"
start_daemon "$work/busy" -c "$work/yaml"
tally backup new
tally scrub
head -c 40M /dev/urandom | tally blob put large
has_chunk() { find "$disk" -type f -size +100k | grep -q .; }
tally backup new 2>"$work/interrupted" &
backup_pid=$!
wait_for has_chunk
umount --lazy "$disk"
expect_status 1 wait "$backup_pid"
[ -z "$(ls -A "$disk")" ] || fail "wrote below the mount point: $(ls -A "$disk")"
grep mounted "$work/interrupted"
stop_daemon
