#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Who may include what; the reasons are in doc/ARCHITECTURE.md.
set -eu
cd "${top_srcdir:?}"
rc=0
n=$(find src daemon fs -name '*.[ch]' | wc -l)
[ "$n" -gt 0 ] || {
	echo "no file read"
	exit 1
}
only() { # header regex, paths that may include it
	bad=$(grep -rlE "^#[ ]*include[ ]*[<\"]($1)[>\"]" src daemon fs | grep -vE "$2" || :)
	[ -z "$bad" ] || {
		echo "$1 is included in: $bad"
		rc=1
	}
}
only 'lmdb\.h' '^src/store/'
only 'raft\.h|raft/.*' '^(daemon/consensus/|src/raftdir/raftdir_recover)'
only 'uv\.h' '^daemon/'
# the log's directory, without libraft but in raftdir_recover; `tally recover` and its like
only 'raftdir/.*' '^src/(raftdir|cli)/'
only 'yaml\.h|cyaml/.*' '^daemon/conf/file'
only 'fuse.*\.h' '^fs/'
# a backup is read from a store and loaded into one; `tally restore` does it offline
only 'store/.*' '^(src/(store|fsm|backup)|daemon)/'
only 'fsm/.*' '^(src/fsm|daemon)/'
only 'backup/.*' '^(src/(backup|cli)|daemon)/'
only 'blob/.*' '^(src/(blob|backup)|daemon)/'
only 'client/.*' '^(src/(client|cli)|fs)/'
echo "$n files read"
exit $rc
