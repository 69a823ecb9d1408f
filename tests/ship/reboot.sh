#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A service can read each documented kind of mount when it starts at boot, and
# write to it when it stops at shutdown: on the node db3, and on ops, which has no
# node. Both also boot while the cluster is down.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require systemd-nspawn jq

# The directories in /srv. One is from fstab, and the other from tallyfs@.service.
kinds=(tally other)

# put MACHINE FILE: write standard input to the file.
put() { cat >"$work/$1/root$2"; }

# As on a real host, the network works only while its service is active.
add_network_service() {
	on "$1" apt-get install iproute2
	put "$1" /etc/systemd/system/lan.service <<-END
		[Unit]
		Wants=network.target
		Before=network.target
		[Service]
		Type=oneshot
		RemainAfterExit=yes
		ExecStart=ip link set eth0 up
		ExecStop=ip link set eth0 down
		[Install]
		WantedBy=multi-user.target
	END
	on "$1" systemctl enable --now lan
}

add_applications() {
	local kind
	put "$1" /etc/systemd/system/app@.service <<-END
		$(doc_block mount-user)
		[Service]
		Type=oneshot
		RemainAfterExit=yes
		ExecStart=cp /srv/%i/keys/app/greeting /run/greeting-%i
		ExecStop=sh -c 'cat /run/farewell >>/srv/%i/keys/app/%H-%i'
		[Install]
		WantedBy=multi-user.target
	END
	for kind in "${kinds[@]}"; do on "$1" systemctl enable --now "app@$kind"; done
}

# check_order MACHINE EARLIER UNIT...
# A reboot alone could pass by winning a race, or because another mount is slow.
check_order() {
	local unit
	# systemd now derives the order from the mount table as well.
	on "$1" systemctl daemon-reload
	for unit in "${@:3}"; do
		on "$1" systemctl show -p Before "$unit" | grep -qw remote-fs.target ||
			fail "$unit is not ordered before remote-fs.target on $1"
		on "$1" systemctl show -p After "$unit" | grep -qw "$2" ||
			fail "$unit is not ordered after $2 on $1"
	done
}

# restart MACHINE WORD: the applications append WORD to their keys as they stop.
restart() {
	on "$1" sh -c "echo $2 >/run/farewell"
	power_off "$1" RTMIN+4
	boot "$1"
	expect active on "$1" systemctl is-active remote-fs.target
	! on "$1" journalctl -q -t systemd | grep -E 'ordering cycle|timed out' ||
		fail "$1 did not reboot cleanly"
}

# check_applications MACHINE WORDS
check_applications() {
	local kind
	for kind in "${kinds[@]}"; do
		expect hello on "$1" cat "/run/greeting-$kind"
		expect "$2" on db2 tally get "app/$1-$kind"
	done
}

step "three nodes form a cluster"
for n in 1 2 3; do
	create_machine $n
	install_packages db$n
done
on db1 tallyd-setup init db1 db2 db3
on db1 tally set app/greeting hello
for node in db2 db3; do join_through db1 $node; done
eventually is_redundant on db1 tally

step "a node and another host mount it"
create_client
serve_ssh db1
documented db3 mount
on db3 mkdir /srv/other
on db3 systemctl enable --now tallyfs@srv-other
documented ops client
documented ops remote-mount
for machine in db3 ops; do
	add_network_service $machine
	add_applications $machine
done

step "services read at boot, and write at shutdown"
for machine in db3 ops; do
	restart $machine first
	check_applications $machine first
done
check_order db3 tallyd.service srv-tally.mount tallyfs@srv-other
check_order ops network-online.target srv-other.mount tallyfs@srv-tally

step "a mount from fstab logs to the journal"
on ops journalctl -q -b -t tallyfs -p info..info --facility daemon | grep 'mounted.*/srv/other'

step "the host reboots while a node hangs"
eventually is_redundant on db1 tally
# The watchdog would end the hang.
on db1 systemctl service-watchdogs no
on db1 systemctl kill -s STOP tallyd
restart ops second
check_applications ops $'first\nsecond'

step "both machines boot while the cluster is down"
power_off db2
restart db3 lost
restart ops lost
on db1 grep '^State:.T' "/proc/$(on db1 systemctl show --value -p MainPID tallyd)/status"

step "their mounts work when it returns"
boot db2
for machine in db3 ops; do
	for kind in "${kinds[@]}"; do
		eventually on $machine grep hello "/srv/$kind/keys/app/greeting"
	done
done
