/* SPDX-License-Identifier: Apache-2.0
 *
 * The operations that an object store backend implements. Names are validated
 * before they reach a backend; object_store.h describes the semantics.
 */
#ifndef TALLY_OBJECT_BACKEND_H
#define TALLY_OBJECT_BACKEND_H

#include "object/object_store.h"

/* The length that reads a whole object. */
#define OBJECT_WHOLE SIZE_MAX

/* The objects that a backend has found so far, in any order. */
struct object_listing {
	const char *prefix;
	struct tally_buf entries;
	size_t bytes; /* of memory in use */
};

/* Add an object, unless its name is invalid or lacks the prefix. */
int object_listing_add(struct object_listing *l, const char *name,
    uint64_t size, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Sort the entries, drop duplicates, and return how many remain. */
size_t object_listing_sort(struct object_listing *l);

struct object_backend {
	void (*close)(struct object_store *s);
	/* With `exclusive`, returns TALLY_EEXIST if the name exists. */
	int (*put)(struct object_store *s, const char *name,
	    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg);
	/* Both are NULL if deferring gains nothing. */
	int (*put_deferred)(struct object_store *s, const char *name,
	    struct tally_bytes data, struct tally_errmsg *msg);
	int (*sync)(struct object_store *s, struct tally_errmsg *msg);
	int (*stat)(struct object_store *s, const char *name,
	    uint64_t *out_size, struct tally_errmsg *msg);
	int (*read)(struct object_store *s, const char *name, uint64_t offset,
	    size_t len, struct tally_buf *out, struct tally_errmsg *msg);
	int (*remove)(
	    struct object_store *s, const char *name, struct tally_errmsg *msg);
	int (*list)(struct object_store *s, struct object_listing *l,
	    struct tally_errmsg *msg);
};

/* Backends embed this as the first member of their own structs. */
struct object_store {
	const struct object_backend *backend;
	object_guard_fn *guard; /* NULL once it has approved */
	void *guard_arg;
};

struct object_store *object_directory_open(
    const char *path, const struct object_store_opts *opts);
int object_bucket_open(const char *url, const struct object_store_opts *opts,
    struct object_store **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
