/* SPDX-License-Identifier: Apache-2.0
 *
 * Object name validation and the operations common to all backends.
 */
#include <config.h>

#include "object/backend.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"

enum { TRANSFER_BYTES = 4 << 20 };

static int check_name(const char *name, struct tally_errmsg *msg)
{
	size_t len = strlen(name);

	if (len == 0 || len > OBJECT_NAME_MAX || name[0] == '.' ||
	    name[0] == '/' || name[len - 1] == '/' || strstr(name, "/.") ||
	    strstr(name, "//"))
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

	if (object_store_is_s3(location))
		return object_bucket_open(
		    location, opts ? opts : &defaults, out, msg);
	if (location[0] == '\0' || strstr(location, "://"))
		return tally_fail(msg, TALLY_EINVAL,
		    "\"%s\" is neither a directory nor s3://BUCKET[/PREFIX]",
		    location);
	*out = object_directory_open(location);
	return 0;
}

void object_store_close(struct object_store *s)
{
	if (s)
		s->backend->close(s);
}

int object_put(struct object_store *s, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg)
{
	int err = check_name(name, msg);

	return err ? err : s->backend->put(s, name, data, false, msg);
}

int object_create(struct object_store *s, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg)
{
	struct tally_buf old;
	int err = check_name(name, msg);

	if (!err)
		err = s->backend->put(s, name, data, true, msg);
	if (err != TALLY_EEXIST)
		return err;
	tally_buf_init(&old, data.len + 1);
	err = object_read(s, name, 0, data.len + 1, &old, msg);
	if (!err && !tally_bytes_eq(tally_buf_bytes(&old), data))
		err = tally_fail(msg, TALLY_EEXIST,
		    "object %s already exists with different contents", name);
	tally_buf_fini(&old);
	return err;
}

int object_writer_open(struct object_store *s, const char *name,
    struct object_writer **out, struct tally_errmsg *msg)
{
	int err = check_name(name, msg);

	return err ? err : s->backend->writer_open(s, name, out, msg);
}

int object_writer_write(
    struct object_writer *w, struct tally_bytes data, struct tally_errmsg *msg)
{
	return w->store->backend->write(w, data, msg);
}

int object_writer_commit(struct object_writer *w, struct tally_errmsg *msg)
{
	int err = w->store->backend->commit(w, msg);

	w->store->backend->writer_close(w);
	return err;
}

void object_writer_abort(struct object_writer *w)
{
	if (w)
		w->store->backend->writer_close(w);
}

int object_upload(
    struct object_store *s, const char *name, int fd, struct tally_errmsg *msg)
{
	struct object_writer *w = NULL;
	uint8_t *block = tally_alloc(TRANSFER_BYTES);
	int err = object_writer_open(s, name, &w, msg);
	off_t offset = 0;
	ssize_t n;

	while (!err && (n = pread(fd, block, TRANSFER_BYTES, offset)) != 0) {
		if (n < 0)
			err = tally_fail_errno(msg, "read the source of", name);
		else
			err = object_writer_write(
			    w, tally_bytes(block, (size_t)n), msg);
		offset += n;
	}
	free(block);
	if (!err)
		return object_writer_commit(w, msg);
	object_writer_abort(w);
	return err;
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

int object_download(
    struct object_store *s, const char *name, int fd, struct tally_errmsg *msg)
{
	struct tally_buf block;
	uint64_t offset = 0;
	int err;

	tally_buf_init(&block, TRANSFER_BYTES);
	do {
		tally_buf_reset(&block);
		err = object_read(s, name, offset, TRANSFER_BYTES, &block, msg);
		if (!err && tally_file_write(fd, tally_buf_bytes(&block)))
			err = tally_fail_errno(msg, "write a copy of", name);
		offset += block.len;
	} while (!err && block.len == TRANSFER_BYTES);
	tally_buf_fini(&block);
	return err;
}

int object_delete(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	int err = check_name(name, msg);

	if (!err)
		err = s->backend->remove(s, name, msg);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int object_list(struct object_store *s, const char *prefix, const char *after,
    object_list_fn fn, void *arg, struct tally_errmsg *msg)
{
	return s->backend->list(s, prefix, after ? after : "", fn, arg, msg);
}
