#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The Python module installs into a fresh virtual environment without a network,
# has the version of the release, and works there. pip also accepts the guide's
# URL of a Git repository.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
python=/usr/bin/python3 # the one that the distribution's packages are for
$python -c 'import setuptools, pip, venv, wheel' || skip "pip, setuptools or wheel is not installed"
require git
unset PYTHONPATH
cd "$work"

pip() { $python -m pip --isolated --no-cache-dir --disable-pip-version-check "$@"; }

# setuptools writes to the directory that it builds.
cp -R "$top_srcdir/src/python" source
chmod -R u+w source
pip wheel --no-index --no-build-isolation ./source
$python -m venv --without-pip venv
version=$(tally --version | awk 'NR == 1 { print $2 }')
pip --python venv/bin/python install --no-index --find-links . "tallyfs==$version"
ls venv/lib/python3*/site-packages/tallyfs/py.typed

start_daemon "$work/a"
use_key default
venv/bin/python -I -c 'import tallyfs; tallyfs.Client().set("greeting", "hello")'
[ "$(tally get greeting)" = hello ] || fail "the module stored $(tally get greeting)"

export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1
mkdir -p repository/src
cp -R "$top_srcdir/src/python" repository/src
chmod -R u+w repository
git -C repository init -q
git -C repository add .
git -C repository -c user.name=test -c user.email=test@example.org commit -qm release
git -C repository tag release
fragment=$(sed -n "s|.* install 'git+https://HOST/PATH@REVISION\\(.*\\)'|\\1|p" \
	"$top_srcdir/doc/INSTALL.md")
pip install --no-index --no-build-isolation --target from-git \
	"git+file://$work/repository@release$fragment"
cmp "$top_srcdir/src/python/tallyfs/__init__.py" from-git/tallyfs/__init__.py
