// SPDX-License-Identifier: Apache-2.0
/* qemu-user lacks the kernel's asynchronous I/O, with which libraft writes its
 * log. These functions replace libraft's wrappers of those system calls. They
 * refuse RWF_NOWAIT, as ZFS does, so libraft submits each write from a worker
 * thread and then waits for it there. */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/aio_abi.h>
#include <sys/uio.h>
#include <unistd.h>

static thread_local struct io_event result;

int io_setup(unsigned count, aio_context_t *context)
{
	*context = 1;
	return 0;
}

int io_destroy(aio_context_t context)
{
	return 0;
}

int io_submit(aio_context_t context, long count, struct iocb **requests)
{
	const struct iocb *r = *requests;
	ssize_t n;

	if (count != 1 || r->aio_lio_opcode != IOCB_CMD_PWRITEV ||
	    (r->aio_rw_flags & RWF_NOWAIT)) {
		errno = EOPNOTSUPP;
		return -1;
	}
	n = pwritev(r->aio_fildes, (const struct iovec *)r->aio_buf,
	    r->aio_nbytes, r->aio_offset);
	if (n >= 0 && r->aio_rw_flags && fdatasync(r->aio_fildes) != 0)
		n = -1;
	result =
	    (struct io_event){.data = r->aio_data, .res = n < 0 ? -errno : n};
	return 1;
}

int io_getevents(aio_context_t context, long least, long most,
    struct io_event *events, struct timespec *timeout)
{
	*events = result;
	return 1;
}
