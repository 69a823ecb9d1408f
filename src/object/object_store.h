/* SPDX-License-Identifier: Apache-2.0
 *
 * Named objects in a local directory or an S3 bucket, behind one interface.
 *
 * An object appears atomically and is durable when the call that stores it
 * returns. Names are relative paths whose components do not start with a dot.
 * Every call blocks. A handle is used by one thread at a time; opening one is
 * cheap and performs no I/O on the destination.
 *
 * Errors: TALLY_ENOTFOUND for a missing object, TALLY_ECONN if the server is
 * still unavailable after the last attempt, TALLY_EPERM if there are no
 * credentials or it rejects them, TALLY_EAGAIN while the circuit breaker
 * (base/breaker.h) is tripped, TALLY_EINTR on cancellation, and file system
 * errors.
 *
 * An object is *cold* if a bucket has moved it to an archive class. It is like
 * one that has lost its contents: it has the size 0, and reading it fails with
 * TALLY_ECORRUPT. But it is not absent, so whatever it refers to stays in use.
 * While an operator has it thawed, only listings still show it as cold.
 */
#ifndef TALLY_OBJECT_OBJECT_STORE_H
#define TALLY_OBJECT_OBJECT_STORE_H

#include "base/buf.h"
#include "base/err.h"

enum { OBJECT_NAME_MAX = 512 };

/* Follows the name of a cold object in a message. */
#define OBJECT_IS_COLD "is in an archive storage class, and must be thawed"

struct tally_dir;

/* Approve a change to the directory with the path root, or fail it with msg.
 * dir is that directory, or NULL if it does not exist. will_store is false for
 * a deletion. Called on the thread that makes the change. */
typedef int object_root_check_fn(const char *root, const struct tally_dir *dir,
    bool will_store, void *arg, struct tally_errmsg *msg);

struct object_store_opts {
	/* For directories. Never create the location's own directory: while it
	 * is missing, as with an unmounted volume, every call fails with
	 * TALLY_ENOTFOUND, including listings and deletions. */
	bool root_must_exist;
	object_root_check_fn *check_root; /* optional */
	void *check_root_arg;
	/* Writes fail with TALLY_EFULL rather than leave less free space. */
	uint64_t min_free_bytes;

	/* For S3. NULL or "" selects the environment variable shown, and then
	 * the other sources in "S3 servers and credentials" in
	 * doc/S3.md. */
	const char *endpoint; /* AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL */
	const char *region;   /* AWS_REGION, AWS_DEFAULT_REGION */
	/* AWS_SHARED_CREDENTIALS_FILE and AWS_CONFIG_FILE; it must exist */
	const char *credentials_file;
	/* The profile is that of a less privileged user, so fail rather than
	 * run its credential_process. */
	bool refuses_process;
	/* Attempts per request, with exponential backoff. 0 selects
	 * AWS_MAX_ATTEMPTS, or 8 (about 10 s). A throttled request always gets
	 * at least that many. */
	unsigned attempts;
	/* Seconds without progress after which an attempt fails, and counts as
	 * four. 0 selects 30. */
	unsigned stall_s;
	/* Optional; polled at least once a second during a request. */
	bool (*is_cancelled)(void *arg);
	void *arg;
};

struct object_store;

/* Report whether location has the form s3://... */
bool object_store_is_s3(const char *location);

/* Open a directory path or s3://BUCKET[/PREFIX]. opts may be NULL; its strings
 * are copied. Directories are created on the first write, buckets never.
 * Returns TALLY_EINVAL for a malformed location or setting. */
int object_store_open(const char *location,
    const struct object_store_opts *opts, struct object_store **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Free s, which may be NULL. */
void object_store_close(struct object_store *s);

/* Have fn approve the first change through s. Until it has returned 0, it is
 * called before each change, which fails with its error. fn may read s. */
typedef int object_guard_fn(void *arg, struct tally_errmsg *msg);
void object_store_guard(struct object_store *s, object_guard_fn *fn, void *arg);

/* Store data, replacing any object of that name. */
int object_put(struct object_store *s, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Store data unless the name exists. Returns TALLY_EEXIST only if the existing
 * contents differ, so the call can be repeated after an unknown outcome. */
int object_create(struct object_store *s, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Verify that object_create() is exclusive, with at most two uploads. This
 * leaves a small object `name`, which must have no other use. Several processes
 * may probe at once. Returns TALLY_ENOTSUP if the server ignores or rejects the
 * condition. */
int object_probe(struct object_store *s, const char *name,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Like object_put(), but the object need not be visible or durable until
 * object_sync() succeeds, which is much faster for many objects. Closing s may
 * discard it. A failure does not affect the objects deferred before. */
int object_put_deferred(struct object_store *s, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Complete the deferred puts. After a failure or a crash, each of the objects
 * is either stored whole or not at all, and none remains deferred. */
int object_sync(
    struct object_store *s, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Return the size of an object in bytes. */
int object_stat(struct object_store *s, const char *name, uint64_t *out_size,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append a whole object to out; TALLY_ETOOBIG if it exceeds out's limit. */
int object_get(struct object_store *s, const char *name, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append len bytes from offset to out, or fewer at the end of the object. */
int object_read(struct object_store *s, const char *name, uint64_t offset,
    size_t len, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Read the first byte, if any, to distinguish a cold object from an
 * empty one. */
int object_check_readable(struct object_store *s, const char *name,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Delete an object. A missing object is not an error. */
int object_delete(struct object_store *s, const char *name,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Call fn in byte order for every object, at any depth, whose name starts with
 * prefix and sorts after `after` (NULL for all). fn may use s; a nonzero result
 * ends the listing and is returned.
 *
 * The whole listing is collected and checked before the first call, so it costs
 * the same with any `after`. Objects of other programs that have invalid names
 * are omitted. Returns TALLY_EIO for a faulty listing, and TALLY_ETOOBIG if it
 * needs more than 2 GiB (about 15 million objects). */
typedef int (*object_list_fn)(const char *name, uint64_t size, void *arg);
int object_list(struct object_store *s, const char *prefix, const char *after,
    object_list_fn fn, void *arg, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
