# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Helpers for tests of the packages and the image that tests/ship/prepare built.
# Sourcing this file restarts the test in private mount, network and process
# namespaces, so that nothing is installed on the host or outlives the test.

# A test that sets $uses_build takes its programs from the build directory instead.
cache=${TEST_CACHE:-${top_builddir:?}/cache}
if [ "$EUID" -ne 0 ] || [ ! -d "$cache/root" ] || [[ -z ${uses_build-} && ! -d $cache/packages ]]; then
	echo "needs root and the output of tests/ship/prepare; run contrib/check ship or fleet"
	exit 77
fi
if [ $$ -ne 1 ]; then
	export outer_pid=$$
	exec unshare --mount --net --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # these tests choose their own programs and connections
detach_inherited_mounts
mount -n -t tmpfs -o mode=755 run /run
ip link set lo up
PATH=$PATH:/usr/sbin:$top_srcdir/build-ship-tools/bin
export CONTAINERS_CONF=$cache/containers.conf CONTAINERS_STORAGE_CONF=$cache/storage.conf
machines=()
uses_podman=

finish() {
	local status=$? name
	set +e
	for name in "${machines[@]}"; do
		[ "$status" -eq 0 ] ||
			on "$name" journalctl -q -n 15 -u 'tally*' -u cron -u logrotate -u haproxy -u nginx >&2
		power_off "$name"
		umount -l "$work/$name/root"
	done
	if [ -n "$uses_podman" ]; then
		[ "$status" -eq 0 ] || podman ps -aq | xargs -r -n 1 podman logs --tail 30 >&2
		podman rm --all --force --time 0 >/dev/null
		podman system prune --force --volumes >/dev/null
	fi
	cleanup "$status"
}
trap finish EXIT

step() {
	echo "[$SECONDS s] $*"
}

# expect TEXT COMMAND...: the command must succeed and print exactly TEXT.
expect() {
	expect_status 0 "${@:2}"
	expect_out "$1"
}

# eventually COMMAND...: like wait_for, for commands that are costly to start. It tries
# every $pause seconds, for $patience seconds.
eventually() {
	local deadline=$((SECONDS + ${patience:-180}))
	until "$@" >"$work/attempt" 2>&1; do
		[ "$SECONDS" -lt "$deadline" ] ||
			fail "timed out waiting for: $*: $(tail -n 5 "$work/attempt")"
		sleep "${pause:-0.5}"
	done
}

# is_redundant COMMAND...: COMMAND runs tally; the cluster tolerates a failure.
is_redundant() {
	"$@" --json status | jq -e '.ready and .members == 3 and .failures_tolerated == 1'
}

# add_host NAME N: create the network namespace NAME with the address 10.0.0.N.
add_host() {
	if ! ip link show lan >/dev/null 2>&1; then
		ip link add lan up type bridge
		ip address add 10.0.0.254/24 dev lan
	fi
	ip netns add "$1"
	ip link add "host$2" up master lan type veth peer name eth0 netns "$1"
	ip -n "$1" address add "10.0.0.$2/24" dev eth0
	ip -n "$1" link set eth0 up
	ip -n "$1" link set lo up
}

# Call this before running containers; it also removes them on exit.
use_podman() {
	uses_podman=yes
	# crun refuses a mixture of cgroup versions.
	! mountpoint -q /sys/fs/cgroup/unified || umount -n -l /sys/fs/cgroup/unified
	# Periodic health checks would need the host's systemd.
	export DISABLE_HC_SYSTEMD=true
}

# --- Machines: Debian systems that systemd-nspawn boots

# Each machine's systemd needs a cgroup of its own. Mounting version 2 makes this
# independent of the host's layout.
mount_cgroups() {
	mount -n -t tmpfs none /sys/fs/cgroup
	mount -n -t cgroup2 none /sys/fs/cgroup
	cgroups=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)/${work##*/}
}

# create_machine N [NAME]: boot the machine NAME, by default dbN, which has the
# packages in /root.
create_machine() {
	create_root "$@"
	boot "${2:-db$1}"
}

# create_root N [NAME]: likewise, but do not boot it yet.
create_root() {
	local name=${2:-db$1}
	local dir=$work/$name
	[ "${#machines[@]}" -gt 0 ] || mount_cgroups
	[ -e "/run/netns/$name" ] || add_host "$name" "$1"
	mkdir -p "$dir"/{root,upper,overlay}
	mount -n -t overlay -o "lowerdir=$cache/root,upperdir=$dir/upper,workdir=$dir/overlay" \
		overlay "$dir/root"
	[[ " ${machines[*]} " == *" $name "* ]] || machines+=("$name")
	echo "$name" >"$dir/root/etc/hostname"
	printf '%s\n' '127.0.0.1 localhost' 10.0.0.{'1 db1','2 db2','3 db3','4 db4','9 ops'} \
		>"$dir/root/etc/hosts"
	[ -n "${uses_build-}" ] || cp "$cache"/packages/*.deb "$dir/root/root"
}

boot() {
	mkdir -p "$cgroups-$1"
	(
		echo "$BASHPID" >"$cgroups-$1/cgroup.procs"
		exec setsid systemd-nspawn --quiet --boot --register=no --keep-unit \
			--machine "$1" --directory "$work/$1/root" --bind /dev/fuse \
			--network-namespace-path "/run/netns/$1" --resolv-conf=off \
			--capability=CAP_IPC_LOCK,CAP_NET_ADMIN --link-journal=no --console=read-only
	) >>"$work/$1/console" 2>&1 &
	echo $! >"$work/$1/nspawn.pid"
	eventually has_booted "$1"
}

init_of() {
	pgrep -x systemd -P "$(cat "$work/$1/nspawn.pid")"
}

has_booted() {
	[[ $(on "$1" systemctl is-system-running) =~ running|degraded ]]
}

# on MACHINE COMMAND...: run a command as root, in /root.
on() {
	nsenter --target "$(init_of "$1")" --all env -i -C /root HOME=/root \
		PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive "${@:2}"
}

# power_off MACHINE [SIGNAL]: the default is a crash; RTMIN+4 is a shutdown.
power_off() {
	kill -s "${2:-KILL}" "$(init_of "$1")"
	eventually has_exited "$(cat "$work/$1/nspawn.pid")"
	find "$cgroups-$1" -depth -type d -delete
}

destroy() {
	power_off "$1"
	umount -l "$work/$1/root"
	rm -r "${work:?}/$1"
}

is_healthy() {
	on "$1" tally status | grep '^status  *healthy'
}

# Print the bucket's credentials in the form that doc/INSTALL.md shows.
credentials() {
	local example name
	example=$(doc_block bucket-credentials)
	while IFS='=' read -r name _; do
		echo "$name=${!name}"
	done <<<"$example"
}

# join_through MEMBER MACHINE [OPTION...]
join_through() {
	on "$1" tallyd-setup invite | on "$2" tallyd-setup join "${@:3}"
}

# Let root log in to and from the machine. All machines share one key.
allow_ssh() {
	local home=$work/$1/root/root
	if [ ! -d "$work/ssh" ]; then
		on "$1" ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
		mv "$home/.ssh" "$work/ssh"
		cp "$work"/ssh/{id_ed25519.pub,authorized_keys}
		printf '%s\n' 'StrictHostKeyChecking accept-new' 'UserKnownHostsFile /dev/null' \
			'LogLevel ERROR' >"$work/ssh/config"
	fi
	cp -aT "$work/ssh" "$home/.ssh"
}

# documented MACHINE NAME: run a block of the guides.
documented() {
	local block
	block=$(doc_block "$2")
	on "$1" sh -ec "$block" || fail "the block $2 failed on $1"
}

# The machines have only the required packages in apt's cache, and no terminal on
# which to confirm.
configure_apt() {
	printf '%s\n' 'APT::Get::Assume-Yes "true";' 'APT::Install-Recommends "false";' \
		'quiet "2";' >"$work/$1/root/etc/apt/apt.conf.d/99test"
}

# Run the documented installation.
install_packages() {
	configure_apt "$1"
	documented "$1" install
	eventually on "$1" tally health
}

# Boot the machine ops, with the client's package.
create_client() {
	create_machine 9 ops
	configure_apt ops
	documented ops install-client
	on ops python3 -c 'import tallyfs'
	on ops apt-get install openssh-client
	allow_ssh ops
}

# Let the other machines log in to this one.
serve_ssh() {
	on "$1" apt-get install openssh-server
	allow_ssh "$1"
}

# repackage DIR: write copies of the packages whose version ends in "+1".
repackage() {
	local package version
	for package in "$cache"/packages/*.deb; do
		version=$(dpkg-deb --field "$package" Version)
		dpkg-deb --raw-extract "$package" "$work/unpacked"
		sed -i -E "/^(Version|Depends):/s/$version/&+1/" "$work/unpacked/DEBIAN/control"
		dpkg-deb -Znone --build "$work/unpacked" "$1"
		rm -r "$work/unpacked"
	done
}
