#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The Python module installs into a fresh virtual environment without a network,
# has the version of the release, and works there.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
python=/usr/bin/python3 # the one that the distribution's packages are for
$python -c 'import setuptools, pip, venv, wheel' || skip "pip, setuptools or wheel is not installed"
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
