// SPDX-License-Identifier: Apache-2.0
/* Presents the members of a tar file as a read-only object store. */
#include <config.h>

#include "repo/tar/tar.h"

#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "object/backend.h"
#include "repo/tar/ustar.h"

struct member {
	char *name;
	uint64_t offset, size;
};

struct tar_store {
	struct object_store base;
	struct object_store *outer;
	int fd; /* if there is no outer store */
	char *name;
	uint64_t size;
	struct member *members; /* sorted by name */
	size_t count;
};

static int read_exactly(struct tar_store *s, uint64_t offset, size_t len,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	const size_t before = out->len;
	uint8_t *p = tally_buf_reserve(out, len);
	int err = 0;

	if (!p)
		return tally_fail(msg, out->err, "cannot read %s: %s", s->name,
		    tally_err_text(out->err));
	if (s->outer)
		err = object_read(s->outer, s->name, offset, len, out, msg);
	else if (!(err = tally_file_read_at(
		       s->fd, offset, p, len, s->name, msg)))
		out->len += len;
	if (!err && out->len - before != len)
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "%s is corrupt: it is truncated", s->name);
	return err;
}

static int compare_members(const void *a, const void *b)
{
	return strcmp(
	    ((const struct member *)a)->name, ((const struct member *)b)->name);
}

static int find(struct tar_store *s, const char *name,
    const struct member **out, struct tally_errmsg *msg)
{
	struct member key = {.name = tally_strdup(name)};

	*out =
	    bsearch(&key, s->members, s->count, sizeof(key), compare_members);
	free(key.name);
	return *out ? 0
		    : tally_fail(msg, TALLY_ENOTFOUND, "%s has no member %s",
			  s->name, name);
}

static int tar_stat(struct object_store *base, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	const struct member *m;
	int err = find((struct tar_store *)base, name, &m, msg);

	*out_size = m ? m->size : 0;
	return err;
}

static int tar_read(struct object_store *base, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	struct tar_store *s = (struct tar_store *)base;
	const struct member *m;
	int err = find(s, name, &m, msg);

	if (!m || offset >= m->size)
		return err;
	return read_exactly(
	    s, m->offset + offset, MIN(len, m->size - offset), out, msg);
}

static int tar_list(struct object_store *base, struct object_listing *l,
    struct tally_errmsg *msg)
{
	const struct tar_store *s = (struct tar_store *)base;
	int err = 0;

	for (size_t i = 0; !err && i < s->count; i++)
		err = object_listing_add(
		    l, s->members[i].name, s->members[i].size, msg);
	return err;
}

static int tar_remove(
    struct object_store *base, const char *name, struct tally_errmsg *msg)
{
	(void)name;
	return tally_fail(msg, TALLY_EREADONLY, "%s is read-only",
	    ((struct tar_store *)base)->name);
}

static int tar_put(struct object_store *base, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	(void)data;
	(void)exclusive;
	return tar_remove(base, name, msg);
}

static void tar_close(struct object_store *base)
{
	struct tar_store *s = (struct tar_store *)base;

	for (size_t i = 0; i < s->count; i++)
		free(s->members[i].name);
	if (s->fd >= 0)
		(void)close(s->fd);
	free(s->members);
	free(s->name);
	free(s);
}

static void add_member(
    struct tar_store *s, const char *name, uint64_t offset, uint64_t size)
{
	const size_t i = s->count++;

	if (!(i & (i - 1)))
		s->members = tally_realloc(
		    s->members, (i ? 2 * i : 1) * sizeof(*s->members));
	s->members[i] = (struct member){tally_strdup(name), offset, size};
}

static int read_headers(
    struct tar_store *s, struct tally_buf *block, struct tally_errmsg *msg)
{
	char name[USTAR_NAME_SIZE];
	uint64_t at = 0, size;

	/* The end consists of two blocks of zeros. */
	for (;
	     at + 2 * USTAR_BLOCK <= s->size || (!at && s->size >= USTAR_BLOCK);
	     at += tar_member_bytes(size)) {
		int err;

		tally_buf_reset(block);
		if ((err = read_exactly(s, at, USTAR_BLOCK, block, msg)))
			return err;
		if (at && sodium_is_zero(block->p, USTAR_BLOCK))
			return 0;
		if (!ustar_decode((const void *)block->p, name, &size))
			break;
		add_member(s, name, at + USTAR_BLOCK, size);
	}
	if (!at)
		return tally_fail(
		    msg, TALLY_ENOTSUP, "%s is not a tar file", s->name);
	return tally_fail(msg, TALLY_ECORRUPT,
	    "%s is corrupt: it is truncated or has an invalid header at byte %" PRIu64,
	    s->name, MIN(at, s->size));
}

static int open_file(struct tar_store *s, struct tally_errmsg *msg)
{
	const int err = tally_file_open(NULL, s->name, O_RDONLY, &s->fd, msg);
	struct stat st;

	if (err)
		return err;
	if (fstat(s->fd, &st))
		return tally_fail_errno(msg, "open", s->name);
	s->size = (uint64_t)st.st_size;
	return 0;
}

int tar_store_open(struct object_store *outer, const char *name,
    struct object_store **out, struct tally_errmsg *msg)
{
	static const struct object_backend backend = {.close = tar_close,
	    .put = tar_put,
	    .stat = tar_stat,
	    .read = tar_read,
	    .remove = tar_remove,
	    .list = tar_list};
	struct tar_store *s = tally_new(struct tar_store);
	struct tally_buf block = tally_buf(2 * USTAR_BLOCK);
	int err;

	*s = (struct tar_store){.base = {.backend = &backend},
	    .outer = outer,
	    .fd = -1,
	    .name = tally_strdup(name)};
	err =
	    outer ? object_stat(outer, name, &s->size, msg) : open_file(s, msg);
	if (!err && outer && !s->size)
		err = object_check_readable(outer, name, msg);
	if (!err)
		err = read_headers(s, &block, msg);
	tally_buf_fini(&block);
	if (err) {
		tar_close(&s->base);
		return err;
	}
	qsort(s->members, s->count, sizeof(*s->members), compare_members);
	*out = &s->base;
	return 0;
}
