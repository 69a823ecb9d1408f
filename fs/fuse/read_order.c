// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/fuse/read_order.h"

#include <pthread.h>
#include <stdlib.h>

#include "base/list.h"
#include "base/mem.h"

struct ordered_read {
	struct list link;
	fuse_ino_t id;
	fuse_req_t empty; /* awaits its empty reply; NULL while it is served */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct list reads = {&reads, &reads}; /* oldest first */

struct ordered_read *read_order_begin(fuse_ino_t id)
{
	struct ordered_read *r = tally_new(struct ordered_read);

	r->id = id;
	(void)pthread_mutex_lock(&lock);
	list_add_tail(&reads, &r->link);
	(void)pthread_mutex_unlock(&lock);
	return r;
}

/* Send the empty replies of id that follow no READ in progress. The lock is
 * held, which keeps them in order. */
static void send_due(fuse_ino_t id)
{
	list_each_safe(p, next, &reads)
	{
		struct ordered_read *r = list_of(p, struct ordered_read, link);

		if (r->id != id)
			continue;
		if (!r->empty)
			return;
		(void)fuse_reply_buf(r->empty, NULL, 0);
		list_del(p);
		free(r);
	}
}

void read_order_end(struct ordered_read *r)
{
	(void)pthread_mutex_lock(&lock);
	list_del(&r->link);
	send_due(r->id);
	(void)pthread_mutex_unlock(&lock);
	free(r);
}

void read_order_reply_empty(struct ordered_read *r, fuse_req_t req)
{
	(void)pthread_mutex_lock(&lock);
	r->empty = req;
	send_due(r->id);
	(void)pthread_mutex_unlock(&lock);
}
