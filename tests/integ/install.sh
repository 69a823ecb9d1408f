#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# `make install` includes the guides and the Python module, and writes the
# configuration directory into every text file. `make uninstall` removes it all.
# tests/portable/source.sh covers the compiled programs.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
cd "$work"

run_make() {
	expect_status 0 "${MAKE:-make}" -C "${top_builddir:?}" DESTDIR="$work/root" \
		sysconfdir=/opt/conf docdir=/doc pythondir=/python "$@"
}

run_make install
ls root/doc/README root/python/tallyfs/py.typed
(cd "$top_srcdir/doc" && find . -name '*.md' -o -name '*.sh') | while read -r file; do
	cmp "$top_srcdir/doc/$file" "root/doc/$file"
done
prints /opt/conf/tally/client.conf env PYTHONPATH=root/python \
	python3 -c 'import tallyfs; print(tallyfs._HOST_FILE)'
not grep -rIE --exclude-dir=doc '/etc/tally|^ConfigurationDirectory' root

run_make uninstall
prints '' find root ! -type d -o -path root/python/tallyfs
