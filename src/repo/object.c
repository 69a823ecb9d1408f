// SPDX-License-Identifier: Apache-2.0
/* Objects of one frame, and the records of those found to be corrupt.
 *
 * An inventory sees only names and sizes. The record lets it report every state
 * that shares a corrupt object, and makes the next writer store that object
 * again. The fault may have been in the response, so each inventory reads the
 * recorded objects again, and a successful read withdraws the record. */
#include <config.h>

#include "repo/lock.h"

#include <inttypes.h>
#include <stdio.h>
#include <xxhash.h>

#define CORRUPT_PREFIX "damaged/"

int repo_put(struct repo *r, const struct timeline_id *t, const char *name,
    struct tally_bytes raw, struct tally_errmsg *msg)
{
	int err;

	tally_buf_reset(&r->stored);
	err = frame_encode(r, t, name, raw, &r->stored, msg);
	if (err)
		return err;
	return object_put(r->objects, name, tally_buf_bytes(&r->stored), msg);
}

int repo_fetch(struct repo *r, const char *name, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	int err =
	    r->lock ? repo_lock_renew(r->lock, msg) : repo_check_cancel(r, msg);

	tally_buf_reset(out);
	if (!err)
		err = object_get(r->objects, name, out, msg);
	if (!err && !r->is_writing)
		job_progress_add(r->opts.progress, 0, out->len);
	return err == TALLY_ETOOBIG ? TALLY_ECORRUPT : err;
}

int repo_get(struct repo *r, const struct timeline_id *t, const char *name,
    struct tally_buf *raw, struct tally_errmsg *msg)
{
	struct tally_reader in;
	int err = repo_fetch(r, name, &r->stored, msg);

	if (err)
		return err;
	in = tally_reader(r->stored.p, r->stored.len);
	err = frame_decode(r, t, name, &in, raw, msg);
	if (!err && in.left)
		err = tally_fail(
		    msg, TALLY_ECORRUPT, "%s is corrupt: it is too long", name);
	return err;
}

static struct repo_name record_name(const char *name)
{
	struct repo_name out;

	(void)snprintf(out.s, sizeof(out.s), CORRUPT_PREFIX "%016" PRIx64,
	    (uint64_t)XXH3_64bits(name, strlen(name)));
	return out;
}

static struct repo_name *find_record(const struct repo *r, const char *name)
{
	struct repo_name *names = (void *)r->corrupt.p;

	for (size_t i = 0; i < r->corrupt.len / sizeof(*names); i++)
		if (strcmp(names[i].s, name) == 0)
			return &names[i];
	return NULL;
}

static void add_record(struct repo *r, struct tally_bytes name)
{
	struct repo_name copy = {""};

	memcpy(copy.s, name.p, name.len);
	tally_buf_put(&r->corrupt, &copy, sizeof(copy));
}

struct loading {
	struct repo *repo;
	struct tally_buf raw;
	struct tally_errmsg *msg;
};

static int on_record(const char *name, uint64_t size, void *arg)
{
	struct loading *l = arg;
	int err = size > 2 * REPO_NAME_SIZE || strlen(name) >= REPO_NAME_SIZE
		      ? TALLY_ECORRUPT
		      : repo_get(l->repo, NULL, name, &l->raw, l->msg);

	if (!err && l->raw.len)
		add_record(l->repo, tally_buf_bytes(&l->raw));
	return repo_is_untrusted(err) || err == TALLY_ENOTFOUND ? 0 : err;
}

int repo_load_corruption(struct repo *r, struct tally_errmsg *msg)
{
	struct loading l = {.repo = r, .msg = msg};
	int err;

	tally_buf_reset(&r->corrupt);
	tally_buf_init(&l.raw, REPO_NAME_SIZE - 1);
	err = object_list(r->objects, CORRUPT_PREFIX, NULL, on_record, &l, msg);
	tally_buf_fini(&l.raw);
	return err ? err : repo_buf_error(&r->corrupt, msg);
}

bool repo_is_corrupt(const struct repo *r, const char *name)
{
	return find_record(r, name) != NULL;
}

/* The read that found the fault reports it, even if this cannot be stored. */
void repo_record_corruption(
    struct repo *r, const struct timeline_id *t, const char *name, int err)
{
	struct repo_name *found = find_record(r, name);
	struct timeline_id own;

	if (err == TALLY_ECORRUPT) {
		r->faults++;
		if (found)
			return;
		add_record(r, tally_bytes_str(name));
		if (r->opts.may_record_corruption &&
		    !repo_own_timeline(r, t->cluster, &own, NULL))
			(void)!repo_put(r, &own, record_name(name).s,
			    tally_bytes_str(name), NULL);
	} else if (!err && found) {
		r->corrupt.len -= sizeof(*found);
		memmove(found, r->corrupt.p + r->corrupt.len, sizeof(*found));
		if (r->opts.may_record_corruption)
			(void)!object_delete(
			    r->objects, record_name(name).s, NULL);
	}
}

int repo_delete(struct repo *r, const struct timeline_id *t, const char *name,
    struct tally_errmsg *msg)
{
	int err = repo_check_cancel(r, msg);

	if (!err)
		err = object_delete(r->objects, name, msg);
	if (!err)
		repo_record_corruption(r, t, name, 0);
	return err;
}
