#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Follow doc/TUTORIAL.md as an ordinary user. Only port numbers are replaced.
set -eu
# shellcheck source=tests/guides/newcomer
. "${top_srcdir:?}/tests/guides/newcomer"
PATH=$PATH:/usr/sbin
require curl nginx pgrep

# A reload only signals nginx, and on a busy machine the old workers could pass the
# whole health check. This wrapper returns once they have exited.
cat >build/nginx <<END
#!/bin/sh
case "\$*" in *'-s reload') workers=\$(pgrep -P "\$(cat nginx.pid)") ;; *) workers= ;; esac
$(command -v nginx) "\$@" || exit
for pid in \$workers; do
	while kill -0 \$pid 2>/dev/null; do sleep 0.1; done
done
END
chmod 755 build/nginx

read -ra port <<<"$(free_ports 6)"
{
	cat <<-END
		finish() {
			cd ~/tally-tutorial 2>/dev/null || return 0
			tail -n 20 ./*.log ./*/*.log
			fusermount3 -uzq mnt || :
			kill \$(cat ./*.pid ./*/*.pid) || :
			wait
		}
		trap finish EXIT
		peer1=${port[0]} peer2=${port[1]} peer3=${port[2]}
		web1=${port[3]} web2=${port[4]} web3=${port[5]}
	END
	# shellcheck disable=SC2016 # expanded by the script
	python3 "$top_srcdir/tests/guides/transcript.py" "$top_srcdir/doc/TUTORIAL.md" |
		sed -E 's/:700(\$?[0-9])/:$((peer\1))/g; s/:710(\$?[0-9])/:$((web\1))/g'
} >script
follow script
[ -z "$(ls -A "$work/home")" ] || fail "the last step left $(ls -A "$work/home")"
