# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# Reaching the nodes of $TALLY_SOCKET as another host does; part of common.sh. Next
# to a node's socket are the files url and api-keys/TENANT.

# use_url: export the TALLY_URL of those nodes.
use_url() {
	local IFS=, socket url
	export TALLY_URL=
	for socket in $TALLY_SOCKET; do
		read -r url <"${socket%/*}/url" || return
		TALLY_URL=${TALLY_URL:+$TALLY_URL,}$url
	done
}

# prepare_key TENANT: create the key for use_key, unless the first node has it. This
# needs a quorum and takes two revisions, so call it early if that matters.
prepare_key() (
	tenant=$1 socket=${TALLY_SOCKET%%,*}
	file=${socket%/*}/api-keys/$tenant
	[ ! -e "$file" ] || exit 0
	unset TALLY_KEY TALLY_TENANT TALLY_FENCE
	set -- tally -s "$TALLY_SOCKET" --timeout 120
	mkdir -p "${file%/*}" && new=$(mktemp "$file.XXXXXX") || exit
	until errors=$("$@" -t "$tenant" key create host 2>&1 >"$new"); do
		# An election leaves the outcome unknown, and a spare key is harmless.
		[ $? -ne 4 ] || continue
		echo "cannot create $file: $errors" >&2
		exit 1
	done
	# The node stores the time of the first use in the background.
	while "$@" -k "$new" ping >/dev/null || exit; do
		shown=$("$@" --json key show "$(cat "$new")") || exit
		case $shown in *'"last_used"'*) break ;; esac
	done
	# Concurrent clients all use the key of the first.
	ln "$new" "$file" 2>/dev/null || [ -e "$file" ]
)

# own_top_directories: on a mount with an API key they belong to root, so give them
# to a user who is not root. The first call for a node needs a quorum.
own_top_directories() (
	marker=$(dirname "${TALLY_SOCKET%%,*}")/api-keys/.owned
	[ "$(id -u)" -ne 0 ] && [ ! -e "$marker" ] || exit 0
	unset TALLY_KEY TALLY_TENANT TALLY_FENCE
	for space in keys cache blobs; do
		tally -s "$TALLY_SOCKET" --timeout 120 chown "$(id -u):$(id -g)" "/$space/" || exit
	done
	mkdir -p "${marker%/*}" && : >"$marker"
)

# use_key TENANT: export TALLY_URL, and a TALLY_KEY with the role readwrite. The
# libraries and all commands then use these, even under on_socket.
use_key() {
	local socket="${TALLY_SOCKET%%,*}"
	use_url && prepare_key "$1" && export TALLY_KEY="${socket%/*}/api-keys/$1"
}

# use_socket: from now on, mounts and all commands use the socket, and daemons get
# no TCP listener. This is for a test that is about something else than data.
use_socket() {
	local bin="${top_srcdir:?}/tests/lib/bin:"
	# shellcheck disable=SC2034 # read by the other fixtures
	socket_only=yes
	case $PATH in *"$bin"*) PATH=${PATH%%"$bin"*}${PATH#*"$bin"} ;; esac
}

# on_socket COMMAND...: likewise for one command or fixture.
on_socket() {
	# shellcheck disable=SC2034
	local socket_only PATH="$PATH"
	use_socket
	"$@"
}
