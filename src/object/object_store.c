/* SPDX-License-Identifier: Apache-2.0
 *
 * Object name validation and the operations common to all backends.
 */
#include <config.h>

#include "object/backend.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

#define LISTING_BYTES_MAX ((size_t)2 << 30)

enum { PROBE_BYTES = 16 };

static bool is_valid_name(const char *name)
{
	size_t len = strlen(name);

	return len > 0 && len <= OBJECT_NAME_MAX && name[0] != '.' &&
	       name[0] != '/' && name[len - 1] != '/' && !strstr(name, "/.") &&
	       !strstr(name, "//");
}

static int check_name(const char *name, struct tally_errmsg *msg)
{
	if (!is_valid_name(name))
		return tally_fail(
		    msg, TALLY_EINVAL, "invalid object name \"%s\"", name);
	return 0;
}

bool object_store_is_s3(const char *location)
{
	return strncmp(location, "s3://", 5) == 0;
}

int object_store_open(const char *location,
    const struct object_store_opts *opts, struct object_store **out,
    struct tally_errmsg *msg)
{
	static const struct object_store_opts defaults;

	if (!opts)
		opts = &defaults;
	if (sodium_init() < 0)
		return tally_fail(
		    msg, TALLY_EIO, "cannot initialize libsodium");
	if (object_store_is_s3(location))
		return object_bucket_open(location, opts, out, msg);
	if (location[0] == '\0' || strstr(location, "://"))
		return tally_fail(msg, TALLY_EINVAL,
		    "\"%s\" is neither a directory nor s3://BUCKET[/PREFIX]",
		    location);
	*out = object_directory_open(location, opts);
	return 0;
}

void object_store_close(struct object_store *s)
{
	if (s)
		s->backend->close(s);
}

void object_store_guard(struct object_store *s, object_guard_fn *fn, void *arg)
{
	s->guard = fn;
	s->guard_arg = arg;
}

static int check_change(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	int err = check_name(name, msg);

	if (!err && s->guard)
		err = s->guard(s->guard_arg, msg);
	if (!err)
		s->guard = NULL;
	return err;
}

int object_put(struct object_store *s, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg)
{
	int err = check_change(s, name, msg);

	return err ? err : s->backend->put(s, name, data, false, msg);
}

int object_put_deferred(struct object_store *s, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg)
{
	int err = check_change(s, name, msg);

	if (err)
		return err;
	return s->backend->put_deferred
		   ? s->backend->put_deferred(s, name, data, msg)
		   : s->backend->put(s, name, data, false, msg);
}

int object_sync(struct object_store *s, struct tally_errmsg *msg)
{
	return s->backend->sync ? s->backend->sync(s, msg) : 0;
}

int object_create(struct object_store *s, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg)
{
	struct tally_buf old;
	int err = check_change(s, name, msg);

	if (!err)
		err = s->backend->put(s, name, data, true, msg);
	if (err != TALLY_EEXIST)
		return err;
	tally_buf_init(&old, data.len + 1);
	err = object_read(s, name, 0, data.len + 1, &old, msg);
	/* No earlier attempt has just stored an object that is cold. */
	if (err == TALLY_ECORRUPT)
		err = TALLY_EEXIST;
	if (!err && !tally_bytes_eq(tally_buf_bytes(&old), data))
		err = tally_fail(msg, TALLY_EEXIST,
		    "object %s already exists with different contents", name);
	tally_buf_fini(&old);
	return err;
}

/* Random contents can be created at most once. The proof is a refusal, after
 * which the object has other contents. */
int object_probe(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	uint8_t data[PROBE_BYTES];

	for (int i = 0; i < 2; i++) {
		int err;

		randombytes_buf(data, sizeof(data));
		err = object_create(
		    s, name, tally_bytes(data, sizeof(data)), msg);
		if (err)
			return err == TALLY_EEXIST ? 0 : err;
	}
	return tally_fail(msg, TALLY_ENOTSUP,
	    "the server ignores conditional writes (If-None-Match), "
	    "so nodes could overwrite each other's objects; "
	    "upgrade it or use another location");
}

int object_stat(struct object_store *s, const char *name, uint64_t *out_size,
    struct tally_errmsg *msg)
{
	int err = check_name(name, msg);

	return err ? err : s->backend->stat(s, name, out_size, msg);
}

int object_read(struct object_store *s, const char *name, uint64_t offset,
    size_t len, struct tally_buf *out, struct tally_errmsg *msg)
{
	int err = check_name(name, msg);

	if (err || len == 0)
		return err;
	return s->backend->read(s, name, offset, len, out, msg);
}

int object_get(struct object_store *s, const char *name, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	return object_read(s, name, 0, OBJECT_WHOLE, out, msg);
}

int object_check_readable(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	struct tally_buf byte = tally_buf(SIZE_MAX);
	const int err = object_read(s, name, 0, 1, &byte, msg);

	tally_buf_fini(&byte);
	return err;
}

int object_delete(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	int err = check_change(s, name, msg);

	return err ? err : s->backend->remove(s, name, msg);
}

/* --- listings */

struct entry {
	char *name;
	uint64_t size;
};

int object_listing_add(struct object_listing *l, const char *name,
    uint64_t size, struct tally_errmsg *msg)
{
	const size_t len = strlen(name) + 1;
	struct entry e = {.size = size};

	if (!is_valid_name(name) || strncmp(name, l->prefix, strlen(l->prefix)))
		return 0;
	l->bytes += len + 2 * sizeof(e);
	if (l->bytes > LISTING_BYTES_MAX)
		return tally_fail(msg, TALLY_ETOOBIG,
		    "too many objects start with \"%s\" to list them",
		    l->prefix);
	e.name = tally_try_alloc(len);
	if (e.name) {
		memcpy(e.name, name, len);
		tally_buf_put(&l->entries, &e, sizeof(e));
	}
	if (e.name && !l->entries.err)
		return 0;
	free(e.name);
	return tally_fail(
	    msg, TALLY_ENOMEM, "out of memory while listing objects");
}

static int compare_entries(const void *a, const void *b)
{
	return strcmp(
	    ((const struct entry *)a)->name, ((const struct entry *)b)->name);
}

size_t object_listing_sort(struct object_listing *l)
{
	struct entry *e = (void *)l->entries.p;
	size_t n = l->entries.len / sizeof(*e), distinct = 0;

	if (n > 0)
		qsort(e, n, sizeof(*e), compare_entries);
	for (size_t i = 0; i < n; i++) {
		if (distinct > 0 && !strcmp(e[i].name, e[distinct - 1].name))
			free(e[i].name);
		else
			e[distinct++] = e[i];
	}
	l->entries.len = distinct * sizeof(*e);
	return distinct;
}

int object_list(struct object_store *s, const char *prefix, const char *after,
    object_list_fn fn, void *arg, struct tally_errmsg *msg)
{
	struct object_listing l = {.prefix = prefix};
	struct entry *e;
	size_t n;
	int err;

	tally_buf_init(&l.entries, LISTING_BYTES_MAX);
	err = s->backend->list(s, &l, msg);
	n = object_listing_sort(&l);
	e = (void *)l.entries.p;
	for (size_t i = 0; i < n; i++) {
		if (!err && (!after || strcmp(e[i].name, after) > 0))
			err = fn(e[i].name, e[i].size, arg);
		free(e[i].name);
	}
	tally_buf_fini(&l.entries);
	return err;
}
