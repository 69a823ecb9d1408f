#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check licence identifiers and the lengths of C files and functions. Exceeding
# the soft limit is reported; exceeding the hard limit fails. Functions are
# recognized by braces in the first column. Also check that JSON is written only
# with base/json_writer.h, that the mount does not depend on process IDs, and that
# neither a message nor the end of a comment is broken off.
set -eu
cd "${top_srcdir:?}"
rc=0

code=$(find src daemon fs tests doc -name '*.[ch]')
others=$(find contrib doc src daemon fs tests -type f ! -name '*~' \
	! -path 'tests/data/*' ! -name '*.[ch]' ! -name '*.md' ! -name '*.mk' \
	! -path 'contrib/s*.d/*' ! -path 'contrib/tmpfiles.d/*')
# shellcheck disable=SC2086 # file names contain no spaces
awk '
	function end_of_file() {
		if (needed && !found) {
			print "FAIL: " file " has no SPDX line in its first three lines"
			bad = 1
		}
	}
	FNR == 1 {
		end_of_file()
		file = FILENAME
		found = 0
		needed = /^#!/ || file ~ /\.(c|h|sh|py)$|\/(man|completion)\//
	}
	FNR <= 3 && /SPDX-License-Identifier: Apache-2\.0$/ { found = 1 }
	END { end_of_file(); exit bad }' $code $others || rc=1

# shellcheck disable=SC2086 # file names contain no spaces
awk '
	function report(what, n, soft, hard) {
		if (n > soft)
			print what ": " n " lines"
		if (n > hard) {
			print "FAIL: " what " exceeds the limit of " hard " lines"
			bad = 1
		}
	}
	function end_of_file() {
		if (file)
			report(file, lines, file ~ /\.h$/ ? 200 : 800, 1200)
	}
	FNR == 1 { end_of_file(); file = FILENAME; from = 0 }
	{ lines = FNR }
	/^\{/ { from = FNR }
	/^\}/ && from {
		report(FILENAME ":" from, FNR - from - 1, 60, 100)
		from = 0
	}
	END { end_of_file(); exit bad }' $code || rc=1

# A member name in a string that is printed or appended. In prose, a space
# follows the colon.
# shellcheck disable=SC2046 # file names contain no spaces
awk '
	FNR == 1 { is_output = 0 }
	/(printf|puts|tally_format|tally_buf_str|tally_buf_put)\(/ { is_output = 1 }
	(is_output && /\\"[^ "]+\\":[^ ]/) ||
	    /cJSON_CreateObject\(/ {
		print "FAIL: " FILENAME ":" FNR ": use base/json_writer.h"
		bad = 1
	}
	/;$/ { is_output = 0 }
	END { exit bad }' $(find src daemon fs -name '*.[ch]') || rc=1

# The process or thread ID of a request is 0 if the caller is in another PID
# namespace, and does not identify a descriptor. The mount may only copy it into
# a lock, which reports its owner. The supervisor knows its own processes.
# The exceptions find the job of `tally lock`, and the signals, umask, session and
# program of a caller, and follow its barriers and loans (doc/dev/design/mount.md).
# shellcheck disable=SC2046 # file names contain no spaces
awk '
	/^[ \t]*(\/\*|\*( |\/|$))/ { next }
	FILENAME == "fs/fuse/ops_job.c" &&
	    $0 == "\treturn fuse_req_ctx(o->req)->pid;" { next }
	FILENAME == "fs/fuse/ops_job.c" && /jobs_group_of\(ops_thread/ { next }
	FILENAME ~ /^fs\/util\/(signals|process)\.c$/ || FILENAME == "fs/util/process.h" { next }
	FILENAME ~ /^fs\/(core\/kernel_name\.[ch]|fuse\/ops_barrier\.c)$/ { next }
	/const pid_t thread = ops_thread\(/ { next }
	/^pid_t ops_thread\(|_Atomic pid_t session;/ { next }
	FILENAME == "fs/util/signals.h" || FILENAME == "fs/fuse/ops.c" {
		if (/signals_(are_harmless|get_umask)\(/) next
	}
	FILENAME !~ /^fs\/lock\/job\.[ch]$/ && /(getpgid|getsid|jobs_group_of)\(/ {
		print "FAIL: " FILENAME ":" FNR ": do not depend on the process group of a caller"
		bad = 1
	}
	FILENAME ~ /^fs\/(main|background|supervisor\/(supervisor|dropper))\.c$/ &&
	    !/(->|\.)pid/ { next }
	FILENAME ~ /^fs\/(lock\/|rpc\/remote_lock|fuse\/ops_lock|supervisor\/supervisor\.h)/ &&
	    !/pid\)? *(==|!=|<|> )|(==|!=|<| >) *[a-z_.>-]*pid|"\/proc/ { next }
	/(^|[^a-z])(pid|tid|tgid)([^a-z]|$)|"\/proc/ {
		print "FAIL: " FILENAME ":" FNR ": do not depend on the process ID of a caller"
		bad = 1
	}
	END { exit bad }' $(find fs -name '*.[ch]') || rc=1

# A message can be found with grep only if its literals are split after a newline
# or at punctuation. Literals without two consecutive words are data.
# shellcheck disable=SC2046 # file names contain no spaces
awk '
	FNR == 1 { head = "" }
	head != "" && match($0, /^[ \t]*"([^"\\]|\\.)*"/) {
		tail = substr($0, 1, RLENGTH - 1)
		sub(/^[ \t]*"/, "", tail)
		if (head !~ /(\\n|[.;:,?] )$/ && tail !~ /^(\\[rn]|[.;:,] )/ &&
		    (head tail) ~ /[A-Za-z][a-z]+ [a-z][a-z]/) {
			print "FAIL: " FILENAME ":" FNR ": split a message only between clauses"
			bad = 1
		}
	}
	{
		head = $0
		if (!sub(/"[ \t]*\\?$/, "", head))
			head = ""
		gsub(/\\"/, "Q", head)
		sub(/.*"/, "", head)
	}
	END { exit bad }' $(find src daemon fs -name '*.[ch]') || rc=1

# The formatter moves the end of a comment to a line of its own if the last line
# is full. Only the row of a table cannot be wrapped instead.
# shellcheck disable=SC2086 # file names contain no spaces
awk '
	/^[ \t]*\*\/$/ {
		text = previous
		sub(/.*\/\*/, "", text)
		gsub(/\t/, "        ", previous)
		if (length(previous) > 77 && text !~ /[^ *\t]  +[^ \/]/) {
			print "FAIL: " FILENAME ":" FNR ": move the last words of the comment here"
			bad = 1
		}
	}
	{ previous = $0 }
	END { exit bad }' $code || rc=1

n=$(echo "$code" | grep -c .)
echo "$n C files read"
exit $rc
