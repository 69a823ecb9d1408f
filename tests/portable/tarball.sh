#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The programs of `make dist-bin`, in a root that has only a C library.
set -eu
. "${top_srcdir:?}/tests/portable/lib.sh"
require objdump openssl jq

el9=$top_srcdir/build-portable/el9
root=/mnt
tree=$root/opt/tallyfs

setup() {
	tarball=$(basename "${TEST_TARBALL:?run contrib/check portable}")
	mount -t tmpfs -o mode=755 none $root
	mkdir -p $tree $root/{dev,etc,proc,tmp,var/tmp,srv,lib64} "$root$work" bin
	tar -xf "$TEST_TARBALL" -C $tree --strip-components 1
	for program in bin/tally bin/tallyfs sbin/tallyd; do
		printf '#!/bin/sh\nexec chroot %s /opt/tallyfs/%s "$@"\n' $root $program >"bin/${program#*/}"
	done
	chmod +x bin/*
	PATH=$work/bin:$PATH
	mount --bind "$work" "$root$work"
	mount -t proc proc $root/proc
	cp -a /dev/{null,urandom,fuse} $root/dev
	echo '127.0.0.1 localhost store.example' >$root/etc/hosts
	echo 'hosts: files' >$root/etc/nsswitch.conf
	echo 'operator:x:1234:1234::/:/bin/sh' >$root/etc/passwd
	keep_leader
}

# use_libc host|el9: copy libc, libm and the dynamic linker, and nothing else.
use_libc() {
	local loader from libdir
	loader=$(readelf -l $tree/bin/tally | sed -n 's/.*interpreter: \(.*\)]/\1/p')
	from=/lib/$(uname -m)-linux-gnu
	libdir=$from
	if [ "$1" = el9 ]; then
		from=$el9/x86_64-conda-linux-gnu/sysroot/lib64 libdir=/lib64
		[ -d "$from" ] || skip "glibc 2.34 is missing; see contrib/setup --portable"
		grep -aq 'release version 2\.34' "$from/libc.so.6" || fail "$from is not glibc 2.34"
	fi
	install -D "$from/${loader##*/}" "$root$loader"
	install -D -t "$root$libdir" "$from"/lib{c,m}.so.6
	libc_from=$from
}

is_redundant() {
	tally --json status | jq -e '.members == 3 and .failures_tolerated == 1'
}

# A cluster with TLS, a mount and a mirror; archives, backups and user names.
exercise() {
	local ports n filter join=()
	read -ra ports < <(free_ports 4)
	make_secret secret
	openssl req -x509 -newkey ed25519 -nodes -subj /CN=store \
		-addext subjectAltName=DNS:store.example -keyout tls.key -out tls.pem 2>/dev/null
	printf '%s\n' "listen: {public: \"127.0.0.1:${ports[0]}\"}" \
		"tls: {cert: $work/tls.pem, key: $work/tls.key}" >3.yaml
	touch 1.yaml 2.yaml
	for n in 1 2 3; do
		start_daemon "$work/n$n" -c "$work/$n.yaml" --secret-file "$work/secret" \
			--listen-peer "127.0.0.1:${ports[n]}" "${join[@]}"
		join=(--join "localhost:${ports[1]}")
	done
	wait_for is_redundant
	(umask 077 && tally key create host >host.key)

	# The trusted certificates are where RHEL has them.
	local remote=(env -u TALLY_SOCKET -u SSL_CERT_FILE -u SSL_CERT_DIR "TALLY_KEY=$work/host.key")
	local url=https://store.example:${ports[0]}
	expect_status 1 "${remote[@]}" tally --url "$url" --timeout 5 set site/conf one
	expect_err certificate
	install -D tls.pem $root/etc/pki/tls/certs/ca-bundle.crt
	"${remote[@]}" tally --url "$url" set site/conf one

	"${remote[@]}" tallyfs -o "keyfile=$work/host.key" "$url" /srv
	prints one cat $root/srv/keys/site/conf
	"${remote[@]}" tally --url "$url" mirror site /tmp/site &
	track $!
	wait_for has_content $root/tmp/site/conf one
	echo two >$root/srv/keys/site/conf
	wait_for has_content $root/tmp/site/conf two
	expect_status 0 tally history site/conf --patch
	expect_match '^\+two'
	tally chown operator site/conf
	wait_for sh -c "stat -c %u $root/srv/keys/site/conf | grep -x 1234"

	for filter in gzip xz zstd; do
		echo $filter >packed
		tar --$filter -cf packed.tar packed
		tally import "$work/packed.tar" $filter
		prints $filter tally get $filter/packed
	done
	tally export "$work/site.tar.gz" site
	prints two tar -xzOf site.tar.gz --wildcards '*conf'

	use_daemon "$work/n1"
	kill_daemon
	use_daemon "$work/n2"
	wait_for tally set survived yes
	wait_for has_content $root/srv/keys/survived yes
	umount $root/srv
	expect_status 0 tally log-info -D "$work/n1/data"
}

test_contents() {
	(cd "${TEST_TARBALL%/*}" && sha256sum -c "$tarball.sha256")
	cd $tree
	ls share/man/{man1/tally.1,man5/tally.yaml.5,man8/tally{d,fs}.8} share/doc/tallyfs/COPYING \
		lib/systemd/system/tally{d,d@,fs@,-mirror@,-drill}.service
	ls share/doc/tallyfs/licenses/{lib{raft,ssl,archive,fuse3,lmdb}-dev,libcjson1,libjs-chart.js,LGPL-3}
	expect_match '^ExecStart=/usr/local/sbin/tallyd$' lib/systemd/system/tallyd.service
}

test_symbol_versions() {
	local file
	for file in $tree/bin/tally{,fs} $tree/sbin/tallyd "$tree"/lib/tallyfs/*; do
		readelf -WV "$file" | sed -n '/^Version needs/,$s/.*Name: \([^ ]*\).*/\1/p' >versions
		expect_match GLIBC_2 versions
		not grep -vE '^GLIBC_2\.([0-9]|[12][0-9]|3[0-4])(\.[0-9]+)?$' versions
		objdump -p "$file" | awk '$1 == "NEEDED" { print $2 }' >needed
		not grep -vE '^(lib[cm]\.so\.6|ld-linux.*|lib(cjson|wslay)\.so\.1)$' needed
		# The host's libcurl must not be bound to our copy of a library.
		nm -D --defined-only "$file" >exported
		not grep -E ' (SSL|EVP|ZSTD|nettle)_| inflate' exported
	done
}

test_with_the_hosts_libc() {
	use_libc host
	exercise
	AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b \
		refused 1 'libcurl.so.4.*install libcurl' tally backup list --from s3://bucket
}

test_with_glibc_2_34() {
	use_libc el9
	exercise
}

# Only this needs a program of the host.
test_a_user_mounts_with_fusermount3() {
	require fusermount3 setpriv
	chmod 755 .
	chmod 666 $root/dev/fuse
	mount --bind $root/dev/fuse /dev/fuse
	install -d -o 65534 user user/mnt
	setpriv --reuid 65534 --regid 65534 --clear-groups sh -ec "cd user
		$tree/sbin/tallyd -D data -s sock 2>log &
		until $tree/bin/tally -s sock health; do kill -0 \$!; sleep 0.1; done
		$tree/bin/tallyfs \$PWD/sock mnt
		echo mine >mnt/keys/a
		fusermount3 -u mnt
		$tree/bin/tally -s sock get a >result"
	prints mine cat user/result
}

exercise_s3() {
	. "$top_srcdir/tests/lib/sh/minio.sh"
	start_minio
	use_s3_for_blobs
	start_configured node 'backup: {s3: "s3://tally/a b+c"}'
	head -c 20M /dev/urandom >blob
	tally set /blobs/large - <blob
	tally set greeting hello
	tally backup create first
	tally delete greeting
	tally delete /blobs/large
	tally restore --from 's3://tally/a b+c' --yes
	prints hello tally get greeting
	tally get /blobs/large | cmp - blob
}

# This libcurl has OpenSSL 1.1.
test_s3_with_libcurl_7_76() {
	use_libc el9
	cp "$libc_from"/lib{pthread.so.0,dl.so.2,rt.so.1,resolv.so.2} $root/lib64
	ldd "$el9/lib/libcurl.so.4" | awk -v dir="$el9" 'index($3, dir) == 1 { print $3 }' |
		xargs cp -t $root/lib64 "$el9/lib/libcurl.so.4"
	grep -aq '7\.76\.1' $root/lib64/libcurl.so.4
	exercise_s3
}

# This one brings a second OpenSSL 3, zlib, Zstandard and Nettle into the process.
test_s3_with_the_hosts_libcurl() {
	PATH=$tree/bin:$tree/sbin:$PATH
	exercise_s3
	expect_match 'libssl\.so\.3' "/proc/$daemon_pid/maps"
}

run_tests "$@"
