#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The documented fstab lines and the unit have the order that tests/ship/reboot.sh
# relies on. With nofail, systemd does not order a mount before remote-fs.target.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
cd "$top_srcdir"

cat README doc/*.md doc/man/*.[1-8] | sed 's/\\-/-/g' |
	grep -E ',(_netdev|nofail)|^options=| tallyfs +[^ $]+ +0 +0' >"$work/lines" ||
	fail "found no fstab lines"
for option in _netdev nofail x-systemd.before=remote-fs.target; do
	! grep -vF "$option" "$work/lines" || fail "these fstab lines lack $option"
done
grep -qx Before=remote-fs.target contrib/systemd/tallyfs@.service.in ||
	fail "tallyfs@.service is not ordered before remote-fs.target"
