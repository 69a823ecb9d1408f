#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# An ordinary user with only the build dependencies configures, builds, checks and
# installs a Git clone in its own directory, which stays clean. The programs obey
# --sysconfdir, and also work with the shared libraft.
set -eu
. "${top_srcdir:?}/tests/portable/lib.sh"
require dpkg-query git
git() { command git -c safe.directory='*' "$@"; }
[ -e "$top_srcdir/.git" ] || skip "needs a Git clone"
cd "$work"
chmod 755 .
prefix=$work/home/prefix conf=$work/home/conf

mkdir -p bin home/source
mapfile -t packages < <(dpkg-query -W -f '${binary:Package} ${Essential}\n' |
	awk '$2 == "yes" || /^(binutils|clang-22|gcc|cpp|pkg-?conf)/ { print $1 }')
dpkg-query -L "${packages[@]}" autoconf automake curl fuse3 libc-bin m4 make perl |
	grep -E '^(/usr)?/bin/.' | xargs ln -sf -t bin /usr/bin/{aclocal,automake,awk,cc}

as_user() {
	setpriv --reuid 65534 --regid 65534 --clear-groups \
		env -i HOME="$work/home" PATH="$work/bin" TEST_PYTHON=python3 "$@"
}

cd home/source
git -C "$top_srcdir" ls-files -z | tar -C "$top_srcdir" --null -T - -c | tar -x
git init -q && git add -f . && git -c user.name=test -c user.email=test@example.org commit -qm test
prints '' git ls-files --cached --ignored --exclude-standard
chown -R 65534:65534 "$work/home"
options=(--quiet --prefix="$prefix" --sysconfdir="$conf" CFLAGS=-O0)
make=(make -s -j"${TEST_JOBS:-$(nproc)}")
as_user autoreconf -i
as_user ./configure "${options[@]}"
as_user "${make[@]}"
as_user "${make[@]}" check | tee "$work/out"
expect_match 'SKIP: tests/integ/keys.sh .*jq is not installed'
expect_match '^[1-9][0-9]+ passed, 0 failed'
as_user make -s install
prints '' git status --short

mkdir -p "$conf/tally"
echo 'misspelt: 1' >"$conf/tally/tally.yaml"
refused 2 "$conf/tally/tally.yaml.*misspelt" \
	env -u CONFIGURATION_DIRECTORY "$prefix/sbin/tallyd" --check-config
echo "TALLY_SOCKET=$work/configured" >"$conf/tally/client.conf"
not as_user "$prefix/bin/tally" --timeout 1 get key 2>"$work/err"
expect_err "$work/configured"
rm -r "$conf"
not grep -r --exclude-dir=doc /etc/tally "$prefix"
ls "$prefix"/share/{doc/tallyfs/INSTALL.md,tallyfs/python/tallyfs/__init__.py}
as_user make -s uninstall
prints '' find "$prefix" ! -type d

expect_status 0 as_user ./configure "${options[@]}" tally_cv_raft_static=no
expect_err 'using the shared libraft'
tests=(tests/unit/daemon/consensus/test_{workarounds,log_mark} tests/unit/src/offline/test_raftdir)
rm tally tallyd tests/bin/tally{,d} "${tests[@]}"
as_user "${make[@]}" check TESTS="${tests[*]}"
ldd tallyd | grep libraft
tests/run tests/integ/recover_cluster.sh

as_user make -s distclean
prints '' git status --short
