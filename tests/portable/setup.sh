#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# contrib/setup on other distributions. Each is a copy of this host with another
# os-release(5), so the packages come from the host's Debian mirror.
set -eu
. "${top_srcdir:?}/tests/portable/lib.sh"
require dpkg apt-get

setup() {
	copy_host
	inside dpkg --remove --force-depends libyaml-dev libwslay-dev >/dev/null 2>&1
	rm /mnt/root/etc/os-release
}

test_ubuntu_installs_what_apt_has() {
	printf '%s\n' ID=ubuntu ID_LIKE=debian VERSION_ID=22.04 >/mnt/root/etc/os-release
	printf '%s\n' 'Package: libwslay-dev' 'Pin: version *' 'Pin-Priority: -1' \
		>/mnt/root/etc/apt/preferences.d/absent
	refused 1 'libwslay-dev' inside "$top_srcdir/contrib/setup"
	not grep libyaml-dev "$work/err"
	expect_err 'make dist-bin'
	expect_err 'configure --disable-server'
	test -e /mnt/root/usr/include/yaml.h
	inside "$top_srcdir/contrib/setup" --clients
}

test_others_get_a_list_and_the_routes() {
	printf '%s\n' ID=rocky 'ID_LIKE="rhel centos fedora"' VERSION_ID=9.4 >/mnt/root/etc/os-release
	refused 1 'libyaml-dev +library yaml-0.1' inside "$top_srcdir/contrib/setup"
	expect_err 'make dist-bin'
	expect_err 'configure --disable-server'
	test ! -e /mnt/root/usr/include/yaml.h
}

run_tests "$@"
