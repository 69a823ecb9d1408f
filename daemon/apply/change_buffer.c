// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/apply/change_buffer.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

/* Each change as it is, and then the bytes of its paths. */
struct recent {
	_Atomic bool wanted;
	pthread_mutex_t lock; /* of what follows */
	struct tally_buf bytes;
	uint64_t from; /* all that is behind this revision is here, */
	uint64_t to;   /* up to this one */
};

struct recent *recent_new(void)
{
	struct recent *r = tally_new(struct recent);

	(void)pthread_mutex_init(&r->lock, NULL);
	tally_buf_init(&r->bytes, SIZE_MAX);
	return r;
}

void recent_free(struct recent *r)
{
	tally_buf_fini(&r->bytes);
	(void)pthread_mutex_destroy(&r->lock);
	free(r);
}

void recent_want(struct recent *r, bool wanted)
{
	atomic_store(&r->wanted, wanted);
}

/* --- F */

void recent_forget(struct recent *r, uint64_t revision)
{
	(void)pthread_mutex_lock(&r->lock);
	tally_buf_reset(&r->bytes);
	r->from = r->to = revision;
	(void)pthread_mutex_unlock(&r->lock);
}

static int on_change(const struct fsm_change *c, void *arg)
{
	struct recent *r = arg;

	tally_buf_put(&r->bytes, c, sizeof(*c));
	tally_buf_put(&r->bytes, c->path.p, c->path.len);
	tally_buf_put(&r->bytes, c->from.p, c->from.len);
	return r->bytes.err;
}

static size_t recent_get(
    const struct recent *r, size_t at, struct fsm_change *out)
{
	const uint8_t *paths = r->bytes.p + at + sizeof(*out);

	memcpy(out, r->bytes.p + at, sizeof(*out));
	out->path.p = paths;
	out->from.p = paths + out->path.len;
	return at + sizeof(*out) + out->path.len + out->from.len;
}

/* Keep the newest half, revisions as a whole. */
static void recent_trim(struct recent *r)
{
	uint64_t last = r->from;
	struct fsm_change c;
	size_t at = 0;

	if (r->bytes.len <= RECENT_BYTES_MAX)
		return;
	while (at < r->bytes.len) {
		size_t next = recent_get(r, at, &c);

		if (r->bytes.len - at <= RECENT_BYTES_MAX / 2 &&
		    c.revision != last)
			break;
		last = c.revision;
		at = next;
	}
	tally_buf_drop(&r->bytes, at);
	r->from = last;
}

bool recent_take(struct recent *r, struct store_txn *t)
{
	uint64_t oldest, revision = store_state(t)->revision;

	if (!atomic_load(&r->wanted)) {
		recent_forget(r, revision);
		return false;
	}
	if (revision <= r->to) /* executed again, after a full disk */
		return false;
	(void)pthread_mutex_lock(&r->lock);
	if (query_changes(t, r->to, &oldest, on_change, r)) {
		tally_buf_reset(&r->bytes);
		r->from = revision;
	}
	r->to = revision;
	recent_trim(r);
	(void)pthread_mutex_unlock(&r->lock);
	return true;
}

/* --- H */

int recent_read(struct recent *r, uint64_t revision, uint64_t *out_to,
    query_change_fn fn, void *arg)
{
	struct fsm_change c;
	int err = 0;

	(void)pthread_mutex_lock(&r->lock);
	*out_to = r->to;
	if (revision < r->from)
		err = TALLY_ERANGE;
	for (size_t at = 0; !err && at < r->bytes.len;) {
		at = recent_get(r, at, &c);
		if (c.revision > revision)
			err = fn(&c, arg);
	}
	(void)pthread_mutex_unlock(&r->lock);
	return err;
}
