#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check that the man pages and shell completion cover every setting, with its
# default, and every option of tallyd, and that the documented limits are those
# of the source.
# shellcheck disable=SC2016 # the backquotes are Markdown
set -eu
cd "${top_srcdir:?}"
rc=0
fields=0
options=0

# Print "NAME DEFAULT" for each setting in the table, omitting empty defaults.
table() {
	grep -v '^ \*' src/base/conf_table.h | tr '\n' ' ' | sed 's/ X(/\nX(/g' |
		sed -n 's/^X([A-Z_]*, *"\([a-z_.]*\)", *[a-z_.]*, *[A-Z0-9]*, *\("[^"]*"\|NULL\).*/\1 \2/p' |
		tr -d '"' | sed 's/ \(NULL\)\{0,1\}$//'
}

# Print "NAME DEFAULT" for each documented setting, omitting computed defaults.
page() {
	sed -n 's/^\.BR \([a-z_.]*\) " (\(.*\))"$/\1 \2/p' doc/man/tally.yaml.5 |
		sed 's/^\([a-z_.]*\) .*default \([^ ]*\)$/\1 \2/; t; s/ .*//' |
		sed 's/ DATA_DIR.*//'
}

list=$(mktemp)
trap 'rm -f "$list"' EXIT
table | sort >"$list"
fields=$(wc -l <"$list")
page | sort | diff "$list" - || {
	echo "src/base/conf_table.h (<) and doc/man/tally.yaml.5 (>) differ"
	rc=1
}

sed -n 's/^ *"  .* *\(--[a-z-]*\).*/\1/p' daemon/conf/conf.c >"$list"
while read -r o; do
	options=$((options + 1))
	sed 's/\\-/-/g' doc/man/tallyd.8 | grep -q -e "$o" || {
		echo "doc/man/tallyd.8 lacks $o"
		rc=1
	}
	grep -q -e "$o" contrib/completion/tallyd || {
		echo "contrib/completion/tallyd lacks $o"
		rc=1
	}
done <"$list"

# documented PAGE PHRASE: the page must contain the phrase, in any layout.
documented() {
	tr -s ' \n' '  ' <"doc/$1" | grep -qF -- "$2" || {
		echo "doc/$1 must say: $2"
		rc=1
	}
}

# A row of LIMITS.md that ends with a setting has its default in the second cell.
sed -n 's/^|[^|]*| \([^|]*\) |.*| `\([a-z_.]*\)` |$/\2 \1/p' doc/LIMITS.md |
	sed 's/,//g; s/ \([KMGT]\)iB$/\1/' >"$list"
if [ ! -s "$list" ] || grep -vxF "$(table)" "$list"; then
	echo "doc/LIMITS.md has no defaults, or those above differ from src/base/conf_table.h"
	rc=1
fi

# limit PAGE DIRECTORY CONSTANT DIVISOR PHRASE: the page must contain the phrase,
# in which @ stands for the constant divided by the divisor.
limit() {
	value=$(grep -rhE "\b$3 = " --include='*.[ch]' "$2" | sed "s/.*$3 = \([0-9 <*+-]*\).*/\1/")
	case $value in
	'' | *[!0-9\ \<*+-]*)
		echo "$2 must define $3 once, as a number; update $0"
		rc=1
		;;
	*)
		# shellcheck disable=SC2004 # the value is an expression
		value=$(echo $((($value) / $4)) | sed ':a; s/\([0-9]\)\([0-9]\{3\}\)\($\|,\)/\1,\2\3/; ta')
		documented "$1" "${5%@*}$value${5#*@}"
		;;
	esac
}

KiB=1024 MiB=1048576 GiB=1073741824 hour=3600 day=86400
page=LIMITS.md
limit $page src/wire MSG_MEMBERS_MAX 1 '| Members of a cluster | @ |'
limit $page src/store STORE_TENANTS_MAX 1 '| Tenants | @ |'
limit $page src/wire TALLY_PATH_MAX 1 '| A path | @ bytes'
limit $page src/wire TALLY_NAME_MAX 1 'and @ for each name'
limit $page src/wire TALLY_XATTRS_MAX $KiB 'attributes of a file | @ KiB'
limit $page src/wire ENTRY_NAMES_MAX 1 '(hard links) | @ |'
limit $page src/wire CMD_TXN_MAX 1 '| @ comparisons'
limit $page src/fsm EFFECT_COMMAND_MAX $MiB '| @ MiB of writes'
limit $page src/wire UNDO_CHANGES_MAX 1 'and @ changes'
limit $page src/fsm UNDO_TREE_BYTES_MAX $MiB '`tally apply` | @ MiB'
limit $page src/fsm FSM_RENAME_ENTRIES_MAX 1 'renamed | @ entries'
limit $page src/fsm FSM_RENAME_BYTES_MAX $MiB 'entries or @ MiB'
limit $page src/fsm FSM_SESSIONS_MAX 1 '| Lock sessions | @'
limit $page src/fsm FSM_LOCKS_SESSION_MAX 1 '@ per session'
limit $page fs/lock LOCKS_USER_MAX 1 'ordinary users [share](#resource-limits) @'
limit $page src/fsm FSM_LOCKS_FILE_MAX 1 '@ per file'
limit $page src/wire ROLLOUT_OWNER_REPORTS_MAX 1 '| Mirrors | @ per'
limit $page src/wire ROLLOUT_TENANT_RECORDS_MAX 1 'user, and @ per tenant'
limit $page src/wire HISTORY_GAPS_MAX 1 'history | @ per tenant'
limit $page src/wire HISTORY_AGE_DEFAULT_S $day 'for undo | @ days'
limit $page src/wire HISTORY_BYTES_DEFAULT $GiB 'days or @ GiB'
limit $page src/fsm FSM_CHANGE_AGE_MAX_S $hour 'resume | @ hours'
limit $page src/fsm FSM_CHANGES_MAX 1 'hours, @ changes'
limit $page src/fsm FSM_CHANGE_BYTES_MAX $MiB 'changes or @ MiB'
limit $page src/fsm FSM_IDEM_AGE_MAX_S $hour 'idempotency key | @ hours'
page=dev/RESOURCES.md
limit $page daemon/http BUFFER_BYTES_MAX $MiB '`buffer_bytes` (@ MiB'
limit $page daemon NODE_QUEUE_BYTES_MAX $((3 * MiB)) '`write_bytes` (@ MiB'
limit $page daemon REMOVAL_BYTES_MAX $MiB '`removal_bytes` (@ MiB'
limit $page daemon RESULT_BYTES_MAX $MiB '`result_bytes` (@ MiB'
limit $page daemon WAITERS_MAX 1 '`lock_waits` (@)'
limit $page daemon UPLOADS_MAX 1 '`uploads` (@,'
limit $page daemon DOWNLOADS_MAX 1 '`downloads` (@,'
limit $page daemon DUMPS_MAX 1 '`dumps` (@,'
limit $page daemon BLOB_LOADS_MAX 1 '`loads` (@,'
limit $page daemon SCANS_MAX 1 '`history_scans` (@)'
limit $page daemon REVERTS_MAX 1 '`reverts` (@)'
limit $page daemon PAST_READS_MAX 1 '`past_reads` (@)'
limit $page daemon KEY_CREATIONS_MAX 1 '`key_creations` (@)'
limit $page daemon BACKUP_JOBS_MAX 1 '`backup_jobs` (@)'
limit $page daemon EXPORTS_MAX 1 '`backup_downloads` (@)'
limit $page src/fsm FSM_LOCKS_TENANT_MAX 1 'queued locks. Limit: @;'
limit $page src/fsm FSM_IDEM_BYTES_MAX $MiB 'from 8 to @ MiB'

if [ "$fields" -eq 0 ] || [ "$options" -eq 0 ]; then
	echo "found no fields or no options; update the patterns in $0"
	rc=1
fi
echo "$fields fields and $options options read"
exit $rc
