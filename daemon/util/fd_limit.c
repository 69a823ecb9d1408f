// SPDX-License-Identifier: Apache-2.0
/*
 * The file descriptor budget.
 */
#include <config.h>

#include <limits.h>
#include <sys/resource.h>

#include "daemon/util/fd_limit.h"

enum {
	FD_LIMIT_MIN = 256,
	FD_RESERVE_MAX = 2048,   /* otherwise half of the limit is reserved */
	FD_REFUSING = 64,        /* connections being sent a 503 */
	FD_HANDSHAKE_SHARE = 16, /* this fraction comes out of the reserve */
};

static unsigned fd_limit(void)
{
	struct rlimit r;

	return getrlimit(RLIMIT_NOFILE, &r) == 0 && r.rlim_cur < INT_MAX
		   ? (unsigned)r.rlim_cur
		   : INT_MAX;
}

int fd_limit_raise(struct tally_errmsg *msg)
{
	struct rlimit r;

	if (getrlimit(RLIMIT_NOFILE, &r) == 0) {
		r.rlim_cur = r.rlim_max;
		(void)setrlimit(RLIMIT_NOFILE, &r);
	}
	if (fd_limit() >= FD_LIMIT_MIN)
		return 0;
	return tally_fail(msg, TALLY_EINVAL,
	    "the open file limit is %u, but at least %d is needed; raise `ulimit -Hn` or LimitNOFILE=",
	    fd_limit(), FD_LIMIT_MIN);
}

unsigned fd_limit_clients(unsigned wanted)
{
	unsigned limit = fd_limit();
	unsigned reserve =
	    limit / 2 < FD_RESERVE_MAX ? limit / 2 : FD_RESERVE_MAX;
	unsigned fit = limit - reserve - FD_REFUSING;

	return wanted < fit ? wanted : fit;
}

unsigned fd_limit_handshakes(void)
{
	return fd_limit() / FD_HANDSHAKE_SHARE;
}
