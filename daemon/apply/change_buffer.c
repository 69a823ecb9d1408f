// SPDX-License-Identifier: Apache-2.0
/* The buffer of recently executed changes. */
#include <config.h>

#include "daemon/apply/change_buffer.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

/* Readers take the changes of a larger entry from the store instead. */
enum { APPEND_BYTES_MAX = 8 << 20 };

/* bytes holds a struct fsm_change followed by its paths for each change. */
struct change_buffer {
	_Atomic bool wanted;
	pthread_mutex_t lock; /* protects the fields below */
	struct tally_buf bytes;
	uint64_t from; /* the buffer covers revisions (from, to] */
	uint64_t to;
	/* No change before hint_at is newer than hint_revision. Readers tend to
	 * start where the previous one did. */
	size_t hint_at;
	uint64_t hint_revision;
};

struct change_buffer *change_buffer_new(void)
{
	struct change_buffer *r = tally_new(struct change_buffer);

	(void)pthread_mutex_init(&r->lock, NULL);
	tally_buf_init(&r->bytes, APPEND_BYTES_MAX);
	return r;
}

void change_buffer_free(struct change_buffer *r)
{
	tally_buf_fini(&r->bytes);
	(void)pthread_mutex_destroy(&r->lock);
	free(r);
}

void change_buffer_want(struct change_buffer *r, bool wanted)
{
	atomic_store(&r->wanted, wanted);
}

/* --- apply thread */

void change_buffer_reset(struct change_buffer *r, uint64_t revision)
{
	(void)pthread_mutex_lock(&r->lock);
	tally_buf_reset(&r->bytes);
	r->hint_at = 0;
	r->from = r->to = revision;
	(void)pthread_mutex_unlock(&r->lock);
}

static int on_change(const struct fsm_change *c, void *arg)
{
	struct change_buffer *r = arg;

	tally_buf_put(&r->bytes, c, sizeof(*c));
	tally_buf_put(&r->bytes, c->path.p, c->path.len);
	tally_buf_put(&r->bytes, c->from.p, c->from.len);
	return r->bytes.err;
}

static size_t buffer_get(
    const struct change_buffer *r, size_t at, struct fsm_change *out)
{
	const uint8_t *paths = r->bytes.p + at + sizeof(*out);

	memcpy(out, r->bytes.p + at, sizeof(*out));
	out->path.p = paths;
	out->from.p = paths + out->path.len;
	return at + sizeof(*out) + out->path.len + out->from.len;
}

/* On overflow, drop the older half without splitting a revision. */
static void buffer_trim(struct change_buffer *r)
{
	uint64_t last = r->from;
	struct fsm_change c;
	size_t at = 0;

	if (r->bytes.len <= CHANGE_BUFFER_BYTES_MAX)
		return;
	while (at < r->bytes.len) {
		size_t next = buffer_get(r, at, &c);

		if (r->bytes.len - at <= CHANGE_BUFFER_BYTES_MAX / 2 &&
		    c.revision != last)
			break;
		last = c.revision;
		at = next;
	}
	tally_buf_drop(&r->bytes, at);
	r->hint_at = 0;
	r->from = last;
}

bool change_buffer_append(struct change_buffer *r, struct store_txn *t)
{
	uint64_t oldest, revision = store_state(t)->revision;

	if (!atomic_load(&r->wanted)) {
		change_buffer_reset(r, revision);
		return false;
	}
	if (revision <= r->to) /* re-executed after a full disk */
		return false;
	(void)pthread_mutex_lock(&r->lock);
	if (query_changes(t, r->to, &oldest, on_change, r)) {
		tally_buf_reset(&r->bytes);
		r->hint_at = 0;
		r->from = revision;
	}
	r->to = revision;
	buffer_trim(r);
	(void)pthread_mutex_unlock(&r->lock);
	return true;
}

/* --- API thread */

int change_buffer_read(struct change_buffer *r, uint64_t revision,
    uint64_t *out_to, query_change_fn fn, void *arg)
{
	struct fsm_change c;
	int err = 0;

	(void)pthread_mutex_lock(&r->lock);
	*out_to = r->to;
	if (revision < r->from)
		err = TALLY_ERANGE;
	if (revision < r->hint_revision)
		r->hint_at = 0;
	for (size_t at = r->hint_at; !err && at < r->bytes.len;) {
		at = buffer_get(r, at, &c);
		if (c.revision > revision) {
			err = fn(&c, arg);
		} else {
			r->hint_at = at;
			r->hint_revision = c.revision;
		}
	}
	(void)pthread_mutex_unlock(&r->lock);
	return err;
}
