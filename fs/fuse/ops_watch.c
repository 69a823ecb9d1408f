// SPDX-License-Identifier: Apache-2.0
//
// Reads that wait for the next change, and poll(2). A read that must wait is
// parked: its worker is free, and an interrupt answers it at once.
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <poll.h>

#include "fs/virtual/watch.h"

static void on_reply(int err, struct tally_bytes data, void *arg)
{
	fuse_req_t req = arg;

	if (err)
		(void)fuse_reply_err(req, tally_err_errno(err));
	else
		(void)fuse_reply_buf(req, (const char *)data.p, data.len);
}

static bool on_is_over(void *arg)
{
	return fuse_req_interrupted(arg);
}

/* By its number: the request itself may be over when this comes. */
static void on_interrupt(fuse_req_t req, void *data)
{
	struct fs *fs = fuse_req_userdata(req);

	watch_interrupt(fs->watches, (uintptr_t)data);
}

void ops_read_watch(struct ops_call *o, struct watch *w, size_t size)
{
	struct watch_read read = {.size = size,
	    .is_over = on_is_over,
	    .reply = on_reply,
	    .arg = o->req};
	uint64_t ticket = watch_ticket(o->fs->watches);

	/* before it is parked: from then on anybody may answer it */
	fuse_req_interrupt_func(
	    o->req, on_interrupt, (void *)(uintptr_t)ticket);
	watch_read(w, ticket, &read);
}

static void on_wake(void *arg)
{
	struct fuse_pollhandle *ph = arg;

	(void)fuse_lowlevel_notify_poll(ph);
	fuse_pollhandle_destroy(ph);
}

void ops_poll(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi,
    struct fuse_pollhandle *ph)
{
	struct handle *h = ops_handle(fi);
	struct watch_wake wake = {.wake = on_wake, .arg = ph};
	bool ready =
	    h->kind != HANDLE_WATCH || watch_poll(h->watch, ph ? &wake : NULL);

	(void)id;
	if (ready && ph)
		fuse_pollhandle_destroy(ph);
	(void)fuse_reply_poll(
	    req, ready ? POLLIN | POLLRDNORM | POLLOUT | POLLWRNORM : 0);
}
