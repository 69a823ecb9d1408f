#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# `make install` includes the guides, the files that they name and the Python module,
# and writes its directories into every text file. `make uninstall` removes it all.
# tests/portable/source.sh covers the compiled programs.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
cd "$work"

run_make() {
	expect_status 0 "${MAKE:-make}" -C "${top_builddir:?}" DESTDIR="$work/root" \
		sysconfdir=/opt/conf docdir=/doc pkgdatadir=/data pythondir=/python "$@"
}

# Print the installed place of each file that the guides, the manuals and the
# examples name in share/. Those of the binary tarball alone have a relative path.
named_files() {
	(cd "$top_srcdir" && grep -rhI share/ README doc/*.md doc/man doc/examples src/setup \
		contrib/cron contrib/nginx contrib/prometheus) | sed 's/\\-/-/g' >lines
	grep -oE '/usr(/local)?/share/(doc/)?tallyfs[-./[:alnum:]_]*[[:alnum:]]' lines |
		sed 's|.*/share/doc/tallyfs|doc|; s|.*/share/tallyfs|data|; s|^data/python|python|'
	sed -n 's|.*tar -C /usr/share/tallyfs/\([^ ]*\) -c \([^|>]*\).*|\1 \2|p' lines |
		awk '{ for (i = 2; i <= NF; i++) print "data/" $1 "/" $i }'
}

run_make install
ls root/doc/README root/doc/ChangeLog root/doc/COPYING root/python/tallyfs/py.typed \
	root/python/tallyfs/_mounts.py
named_files | sort -u >named
expect_match alerts.yml named
while read -r file; do
	[ -e "root/$file" ] || fail "the guides use $file, which is not installed"
	[ ! -x "$top_srcdir/contrib/${file#data/}" ] || [ -x "root/$file" ] ||
		fail "$file is not executable"
done <named
expect_match ' /data/cron/offsite-backup ' root/data/cron/crontab
(cd "$top_srcdir/doc" && find . -name '*.md' -o -name '*.sh') | while read -r file; do
	cmp "$top_srcdir/doc/$file" "root/doc/$file"
done
prints /opt/conf/tally/client.conf env PYTHONPATH=root/python \
	python3 -c 'import tallyfs; print(tallyfs._HOST_FILE)'
not grep -rIE --exclude-dir=doc '/etc/tally|/usr/share/tallyfs|^ConfigurationDirectory' root

run_make uninstall
prints '' find root ! -type d -o -path root/python/tallyfs
