// SPDX-License-Identifier: Apache-2.0
/* The I/O lock of an inode. Unlike a mutex, it can be interrupted. */
#include <config.h>

#include "fs/core/inode.h"

#include "base/thread.h"
#include "fs/rpc/remote.h"

int inode_begin_io(const struct caller *c, struct inode *n)
{
	return inode_begin_io_or(c, n, TALLY_ENOQUORUM);
}

int inode_begin_io_or(const struct caller *c, struct inode *n, int outage_err)
{
	int err = 0;

	inode_lock(n);
	while (!err && n->io_busy) {
		if (tally_cond_wait_ms(&n->io_done, &n->lock, INODE_POLL_MS))
			continue;
		if (caller_is_interrupted(c))
			err = TALLY_EINTR;
		else if (remote_must_leave_queue(c))
			err = outage_err;
	}
	if (!err)
		n->io_busy = true;
	inode_unlock(n);
	return err;
}

void inode_end_io(struct inode *n)
{
	inode_lock(n);
	n->io_busy = false;
	(void)pthread_cond_signal(&n->io_done);
	inode_unlock(n);
}
