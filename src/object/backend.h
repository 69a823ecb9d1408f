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

struct object_backend {
	void (*close)(struct object_store *s);
	/* With `exclusive`, returns TALLY_EEXIST if the name exists. */
	int (*put)(struct object_store *s, const char *name,
	    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg);
	int (*writer_open)(struct object_store *s, const char *name,
	    struct object_writer **out, struct tally_errmsg *msg);
	int (*write)(struct object_writer *w, struct tally_bytes data,
	    struct tally_errmsg *msg);
	int (*commit)(struct object_writer *w, struct tally_errmsg *msg);
	/* Free the writer and discard anything uncommitted. */
	void (*writer_close)(struct object_writer *w);
	int (*stat)(struct object_store *s, const char *name,
	    uint64_t *out_size, struct tally_errmsg *msg);
	int (*read)(struct object_store *s, const char *name, uint64_t offset,
	    size_t len, struct tally_buf *out, struct tally_errmsg *msg);
	int (*remove)(
	    struct object_store *s, const char *name, struct tally_errmsg *msg);
	int (*list)(struct object_store *s, const char *prefix,
	    const char *after, object_list_fn fn, void *arg,
	    struct tally_errmsg *msg);
};

/* Backends embed these as the first member of their own structs. */
struct object_store {
	const struct object_backend *backend;
};

struct object_writer {
	struct object_store *store;
};

struct object_store *object_directory_open(const char *path);
int object_bucket_open(const char *url, const struct object_store_opts *opts,
    struct object_store **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
