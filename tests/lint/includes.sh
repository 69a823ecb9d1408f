#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Enforce the include rules in the "Source layout" of doc/dev/ARCHITECTURE.md.
set -eu
cd "${top_srcdir:?}"

# shellcheck disable=SC2046 # file names contain no spaces
awk '
	# A directory may include only those before it. Files at the top of a
	# tree come last.
	function order(tree, names,    list, i, n) {
		n = split(names, list, " ")
		for (i = 1; i <= n; i++)
			rank[tree "/" list[i]] = ++ranks
		rank[tree] = ++ranks
	}
	# Subdirectories belong to the subsystem that contains them.
	function directory(path,    list) {
		return split(path, list, "/") > 2 ? list[1] "/" list[2] : list[1]
	}
	function reject(reason) {
		print "FAIL: " FILENAME ":" FNR ": " header ": " reason
		failed = 1
	}
	function restrict(headers, users) {
		if (header ~ "^(" headers ")" && FILENAME !~ "^(" users ")")
			reject("allowed only in " users)
	}
	BEGIN {
		order("src", "base wire diff store fsm blob object repo audit offline client libtally mirror cli")
		order("daemon", "util metrics conf http transport apply consensus " \
		    "snapshot cluster blob repair service recovery status api ui handlers")
		order("fs", "util supervisor rpc core kv blob lock virtual fuse")
	}
	!/^# *include *[<"]/ { next }
	{
		split($0, part, /[<">]/)
		header = part[2]
		if (FILENAME ~ /^src\/wire\//) {
			restrict("wire/api/", "src/wire/api/")
			restrict("wire/replication/", "src/wire/(replication|api)/")
		}
		restrict("lmdb[.]h", "src/store/")
		restrict("raft[./]", "daemon/consensus/|src/offline/")
		restrict("uv[.]h", "daemon/")
		restrict("yaml[.]h", "daemon/conf/")
		restrict("fuse|fs/", "fs/")
		restrict("daemon/", "daemon/")
		restrict("store/", "src/(store|fsm|repo|audit)/|src/offline/(peek[.][ch]|salvage[.]c)|daemon/")
		restrict("fsm/", "src/(fsm/|(repo/([a-z]*/)?(changes|diff|filter|restore)|offline/salvage)[.]c)|daemon/")
		restrict("blob/", "src/(blob|repo)/|daemon/")
		restrict("offline/", "src/(offline|cli)/|daemon/(consensus/|repair/|main[.]c)")
		restrict("client/", "src/(client|libtally|mirror|cli)/|fs/")
		restrict("libtally/", "src/libtally/")
		restrict("cli/", "src/cli/")
	}
	/include *"/ {
		checked++
		from = directory(FILENAME)
		to = directory(header ~ /^(daemon|fs)\// ? header : "src/" header)
		if (!(from in rank) || !(to in rank))
			reject("directory is not listed in tests/lint/includes.sh")
		else if (rank[to] > rank[from])
			reject(from " may not include " to)
		else if (from ~ /^(fs|src\/(client|libtally|mirror))/ && to !~ /^(fs|src\/(base|wire|client|libtally|mirror)$)/)
			reject(from " may use only base, wire and client from src")
		else if (header ~ /_priv[.]h$/ && from != to)
			reject("private to " to)
	}
	END {
		print checked + 0 " includes read"
		exit failed || !checked
	}' $(find src daemon fs -name '*.[ch]' | sort)
