/* SPDX-License-Identifier: Apache-2.0
 *
 * The daemon's operations on entries, topics and blob chunks (doc/API.md).
 *
 * Each function sends one request and may be called from any thread. Deadlines
 * and errors are described in remote.h; c->seen receives the revision of the
 * response. TALLY_ESTALE means that the inode "at" no longer exists or that a
 * precondition on an inode number failed.
 */
#ifndef TALLY_FS_RPC_REMOTE_FS_H
#define TALLY_FS_RPC_REMOTE_FS_H

#include "client/client.h"
#include "fs/rpc/remote.h"
#include "wire/attr.h"
#include "wire/record/chunk_patch.h"
#include "wire/path.h"

#define REMOTE_BLOBS "blobs"
#define REMOTE_CACHE "cache"
#define REMOTE_EVENTS "events"

/* What a response says about a past state; see struct tally_response. */
struct remote_past {
	char point[sizeof(((struct tally_response *)0)->point)];
	char gaps[sizeof(((struct tally_response *)0)->gaps)];
};

/* The target of a request. */
struct remote_at {
	const char *space; /* NULL = keys */
	uint64_t at;       /* inode that path is relative to; 0 = the root */
	char path[TALLY_PATH_MAX + 1]; /* empty = that inode itself */
	uint64_t ino;                  /* precondition on the entry; 0 = none */
	uint64_t parent; /* precondition on its directory; 0 = none */
	/* For reads. */
	const char *point;        /* a past state; NULL = the present */
	bool rebuild;             /* read that backup rather than the history */
	bool is_recent;           /* so the usual deadline applies */
	struct remote_past *past; /* receives the details; may be NULL */
	/* NULL, or a buffer without memory. remote_read gives it the first
	 * bytes of a blob of one chunk, if the node sends them. */
	struct tally_buf *head;
	bool is_for_write; /* without a quorum, fail as a write does */
};

int remote_stat(struct remote *r, struct caller *c, const struct remote_at *at,
    struct tally_attr *out) TALLY_MUST_CHECK;
/* Set c->seen to the newest revision that the cluster has acknowledged, and ask
 * the node to report that much on the feeds with these numbers. */
int remote_sync(struct remote *r, struct caller *c, const uint64_t *feeds,
    size_t count) TALLY_MUST_CHECK;

/* Read a value, link target or chunk list into *out, which the caller must
 * finalize. If the entry is still at revision "have", out_attr->kind is 0 and
 * *out is empty. */
int remote_read(struct remote *r, struct caller *c, const struct remote_at *at,
    uint64_t have, struct tally_attr *out_attr,
    struct tally_buf *out) TALLY_MUST_CHECK;

/* Append up to len bytes of a blob, from an offset within it, to out. */
int remote_blob_range(struct remote *r, struct caller *c,
    const struct remote_at *at, uint64_t offset, size_t len,
    struct tally_buf *out) TALLY_MUST_CHECK;

struct remote_page {
	const char *after;   /* list the names after this one */
	unsigned limit;      /* 0 = the daemon's maximum */
	unsigned values_max; /* include values of up to this many bytes */
	bool more;           /* out */
};

/* Append one page of a directory in the binary form of fs/list. */
int remote_list(struct remote *r, struct caller *c, const struct remote_at *at,
    struct remote_page *page, struct tally_buf *out) TALLY_MUST_CHECK;

enum remote_set {
	REMOTE_SET_PERM = 1,
	REMOTE_SET_UID = 2,
	REMOTE_SET_GID = 4,
	REMOTE_SET_MTIME = 8,
	REMOTE_SET_ATIME = 16,
	REMOTE_SET_SIZE = 32,
};

struct remote_setattr {
	unsigned set; /* enum remote_set */
	uint32_t perm;
	uint32_t uid;
	uint32_t gid;
	int64_t mtime_ns;
	int64_t atime_ns;
	uint64_t size;
	uint64_t
	    revision; /* TALLY_EPRECOND if the entry has another; 0 = any */
};

int remote_setattr(struct remote *r, struct caller *c,
    const struct remote_at *at, const struct remote_setattr *s,
    struct tally_attr *out) TALLY_MUST_CHECK;

enum remote_mode { REMOTE_REPLACE, REMOTE_APPEND, REMOTE_AT };

struct remote_write {
	enum remote_mode mode;
	uint64_t offset; /* for REMOTE_AT */
	struct tally_bytes body;
	bool creates; /* TALLY_EEXIST if the entry exists */
	uint32_t perm;
	uint64_t ino_seed; /* see tally_ino_from_seed(); 0 = none */
	uint64_t revision; /* as in struct remote_setattr */
};

int remote_write(struct remote *r, struct caller *c, const struct remote_at *at,
    const struct remote_write *w, struct tally_attr *out) TALLY_MUST_CHECK;

struct remote_make {
	enum tally_kind kind;
	uint32_t perm;
	uint64_t rdev;      /* of a device */
	const char *target; /* of a symbolic link */
};

/* Create an empty entry that belongs to c, or return TALLY_EEXIST. */
int remote_make(struct remote *r, struct caller *c, const struct remote_at *at,
    const struct remote_make *m, struct tally_attr *out) TALLY_MUST_CHECK;

/* *out receives the last attributes, or zeros. If nlink is 0, the file is gone
 * and ctime_ns is the time of the removal. */
int remote_remove(struct remote *r, struct caller *c,
    const struct remote_at *at, bool is_dir,
    struct tally_attr *out) TALLY_MUST_CHECK;

/* Create a hard link, or return TALLY_EEXIST. */
int remote_link(struct remote *r, struct caller *c,
    const struct remote_at *from, const struct remote_at *to,
    struct tally_attr *out) TALLY_MUST_CHECK;

/* flags are those of renameat2(2). *out describes the renamed entry, or is zero
 * for an implicit directory. */
int remote_rename(struct remote *r, struct caller *c,
    const struct remote_at *from, const struct remote_at *to, unsigned flags,
    struct tally_attr *out) TALLY_MUST_CHECK;

/* Append an attribute's value or, if name is NULL, the NUL-terminated names. */
int remote_getxattr(struct remote *r, struct caller *c,
    const struct remote_at *at, const char *name,
    struct tally_buf *out) TALLY_MUST_CHECK;

struct remote_setxattr {
	const char *name;
	struct tally_bytes value;
	int flags; /* of setxattr(2) */
	bool removes;
};

int remote_setxattr(struct remote *r, struct caller *c,
    const struct remote_at *at,
    const struct remote_setxattr *x) TALLY_MUST_CHECK;

/* --- topics; positions are described in wire/record/topic.h */

struct remote_topic {
	uint64_t from; /* in and out: advanced past events that were dropped */
	size_t len;    /* bytes to read */
	struct tally_attr attr; /* out */
	uint64_t begin;         /* out: position of the oldest event */
	uint64_t end;           /* out */
};

/* Append events to out, which may be NULL if t->len is 0. */
int remote_topic(struct remote *r, struct caller *c, const struct remote_at *at,
    struct remote_topic *t, struct tally_buf *out) TALLY_MUST_CHECK;

/* Publish complete lines. Without any, only create the topic. */
int remote_publish(struct remote *r, struct caller *c, const char *topic,
    struct tally_bytes lines, uint32_t perm, bool excl) TALLY_MUST_CHECK;

/* --- blobs */

/* Store a chunk on a majority of the nodes. */
int remote_chunk_put(struct remote *r, struct caller *c,
    struct tally_bytes data, uint8_t out_hash[BLOB_HASH_LEN]) TALLY_MUST_CHECK;
/* Replace the contents of out, reusing its memory. */
int remote_chunk_get(struct remote *r, struct caller *c,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_buf *out) TALLY_MUST_CHECK;
/* The same for len bytes from start on, or for the rest if len is 0. */
int remote_chunk_get_range(struct remote *r, struct caller *c,
    const uint8_t hash[BLOB_HASH_LEN], uint32_t start, uint32_t len,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Like remote_chunk_put for the result of e. Fails with TALLY_ENOTFOUND if the
 * node lacks the base or denies access. */
int remote_chunk_patch(struct remote *r, struct caller *c,
    const struct chunk_edit *e,
    uint8_t out_hash[BLOB_HASH_LEN]) TALLY_MUST_CHECK;
/* Protect chunks from collection for another grace period. */
int remote_chunks_retain(struct remote *r, struct caller *c,
    const struct blob_list *list) TALLY_MUST_CHECK;

struct remote_commit {
	struct blob_list list;
	struct tally_bytes
	    content;       /* of the only chunk; empty if it is stored */
	uint64_t revision; /* the expected one, or 0 */
	bool in_place;     /* open readers on other mounts see the change */
	const char *id;    /* the idempotency key */
	struct tally_attempts *attempts; /* the earlier ones with that key */
};

/* Replace a blob's chunk list. Returns TALLY_EPRECOND if the blob has another
 * revision. */
int remote_commit(struct remote *r, struct caller *c,
    const struct remote_at *at, const struct remote_commit *m,
    struct tally_attr *out) TALLY_MUST_CHECK;

/* Check with the daemon that the role of c's user permits reads, and return
 * TALLY_EAUTH if it does not. A success is remembered for one second. */
int remote_check_reader(struct remote *r, struct caller *c) TALLY_MUST_CHECK;
/* Ask the daemon for the role of c's user. Returns TALLY_EPERM unless that role
 * permits writes. A success is reused for a second. */
int remote_check_writer(struct remote *r, struct caller *c) TALLY_MUST_CHECK;

struct remote_blob_space {
	uint64_t
	    left; /* bytes in the tenant's quota; UINT64_MAX if it has none */
	bool is_at_churn_limit;
	bool is_unlimited; /* neither quota is set */
};
/* Find out how much the quota admits now. */
int remote_blob_space(struct remote *r, struct caller *c,
    struct remote_blob_space *out) TALLY_MUST_CHECK;

#endif
