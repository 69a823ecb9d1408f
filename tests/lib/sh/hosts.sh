# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Hosts on which TallyFS is installed, for tests of the set-up commands. Source this
# first, in a script with named tests, and call prepare_hosts in its `setup`:
#	. "${top_srcdir:?}/tests/lib/sh/hosts.sh"
#
# A host is a set of namespaces with its own name, address, processes, /etc, /run, /srv
# and /var, all in memory. Its /usr/local has the installed programs and units, and its
# systemctl is tests/lib/systemctl.py. The hosts share a network with the test, which is
# $lan.254 there, and have no route beyond it. The real host is never changed.

if [ $# -gt 0 ] && [ -z "${has_own_network-}" ] && unshare --net true 2>/dev/null; then
	has_own_network=yes exec unshare --net bash "$0" "$@"
fi
. "${top_srcdir:?}/tests/lib/sh/common.sh"

lan=10.78.0
host_names=(db1 db2 db3 ops spare)
host_path=/usr/local/stand-ins:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
declare -A host_pids

# stand_in NAME COMMAND: the hosts run this shell command instead of that program.
stand_in() {
	printf '#!/bin/sh\n%s\n' "$2" | install -D /dev/stdin "$work/root/usr/local/stand-ins/$1"
}

prepare_hosts() {
	local installed=$work/root/usr/local program
	require_root
	require ip nsenter pgrep setpriv useradd openssl
	[ -z "${no_fuse-}" ] || skip "$no_fuse"
	[ -n "${has_own_network-}" ] || skip "cannot create network namespaces"
	umask 022
	expect_status 0 "${MAKE:-make}" -C "${top_builddir:?}" DESTDIR="$work/root" \
		install-{binPROGRAMS,sbinPROGRAMS,dist_sbinSCRIPTS} \
		install-{dist_pkgdataDATA,systemdsystemunitDATA}
	if [ "${sysconfdir:?}" != /etc ] || [ ! -d "$installed/lib/systemd/system" ]; then
		skip "needs the default directories of configure"
	fi
	install -D "$top_srcdir/tests/lib/systemctl.py" "$installed/stand-ins/systemctl"
	# shellcheck disable=SC2016 # the stand-in expands it
	stand_in systemd-escape 'echo "${2#/}" | tr / -'
	# tallyd-setup removes all variables of AWS from its environment.
	for program in bin/tally sbin/tallyd; do
		stand_in "${program#*/}" \
			"AWS_EC2_METADATA_DISABLED=true exec /usr/local/$program \"\$@\""
	done
	ip link set lo up
	ip link add lan type bridge
	ip address add "$lan.254/24" dev lan
	ip link set lan up
}

# Print the hosts' /etc/hosts.
list_hosts() {
	local i
	echo 127.0.0.1 localhost
	for i in "${!host_names[@]}"; do echo "$lan.$((i + 1)) ${host_names[i]}"; done
}

# run_init HOST DIRECTORY: the first process of a host, in its new namespaces.
run_init() {
	local name=$1 dir=$2 path
	for path in /run /srv /var/lib /var/backups /var/log; do
		mount -n -t tmpfs -o mode=755 tmpfs $path
	done
	mkdir -p /run/{upper,work,systemd/system}
	mount -n -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work overlay /etc
	mount -n -t overlay -o "lowerdir=$dir/../root/usr/local:/usr/local" overlay /usr/local
	rm -rf /etc/{tally,fstab,hosts,machine-id,nsswitch.conf}
	cp "$dir/hosts" /etc
	printf '%s: files\n' passwd group hosts >/etc/nsswitch.conf
	tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
	hostname "$name"
	ln -s "$dir/log" /run/journal
	touch "$dir/booted"
	while :; do sleep infinity; done # meanwhile, the shell reaps orphans
}

# on_host HOST COMMAND...: run it as root there, without the variables of the test.
on_host() {
	local init
	read -r init <"$work/$1/init"
	shift
	nsenter --target "$init" --mount --net --uts --pid env -i HOME=/nonexistent \
		PATH=$host_path AWS_EC2_METADATA_DISABLED=true ASAN_OPTIONS="${ASAN_OPTIONS-}" \
		TSAN_OPTIONS="${TSAN_OPTIONS-}" UBSAN_OPTIONS="${UBSAN_OPTIONS-}" "$@" ||
		return # so that a failure names the caller's line
}

# new_host HOST: start an empty machine with one of the $host_names. Its services log to
# $work/HOST/log.
new_host() {
	local dir=$work/$1 address
	mkdir -p "$dir"
	list_hosts >"$dir/hosts"
	address=$(sed -n "s/ $1\$//p" "$dir/hosts")
	unshare --mount --net --uts --pid --kill-child --mount-proc \
		bash -ec "$(declare -f run_init); run_init \"\$@\"" init "$1" "$dir" \
		>>"$dir/log" 2>&1 &
	host_pids[$1]=$!
	track $!
	wait_for rm "$dir/booted"
	pgrep -P "${host_pids[$1]}" >"$dir/init"
	# A replacement has the same hardware address, so the neighbours' caches remain valid.
	ip link add "$1" type veth peer name eth0 netns "${host_pids[$1]}" \
		address "$(printf '02:00:00:00:00:%02x' "${address##*.}")"
	ip link set "$1" master lan up
	printf '%s\n' 'link set lo up' "address add $address/24 dev eth0" 'link set eth0 up' |
		on_host "$1" ip -batch -
}

# new_server HOST...: likewise, with a node as the package tallyd leaves it.
new_server() {
	local name
	for name; do
		new_host "$name"
		on_host "$name" sh -e <<-'END'
			getent passwd tally >/dev/null ||
				useradd --system --user-group --home-dir /var/lib/tally tally
			install -d -o tally -g tally -m 700 /var/lib/tally /var/backups/tally
			install -D -m 644 /usr/local/share/tallyfs/tally.yaml /etc/tally/tally.yaml
			systemctl enable tallyd
			systemctl start tallyd
		END
	done
}

# destroy_host HOST...: its network fails, and then its processes and files are lost.
destroy_host() {
	local name
	for name; do ip link delete "$name"; done
	for name; do
		end_process KILL "${host_pids[$name]}"
		wait_for has_exited "$(cat "$work/$name/init")"
	done
}
