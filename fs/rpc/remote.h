/* SPDX-License-Identifier: Apache-2.0
 *
 * One call of the daemon per operation, over libtally. Every call has a
 * deadline and ends early when its caller is interrupted; while the daemon is
 * away calls wait for it up to REMOTE_AWAY_MS after it went, and then fail
 * fast, so that nobody ever queues behind a dead daemon. With several nodes as
 * source, it is away when all of them are: a call goes to the next one when
 * the present one is dead or hangs, and every write has an idempotency key, so
 * that it can be repeated there and is done once. Failures are the
 * codes of the error table: TALLY_ENOQUORUM for a write of which nothing was
 * done, TALLY_EAGAIN for a read, TALLY_EUNKNOWN when nobody can know. Safe from
 * any thread.
 */
#ifndef TALLY_FS_RPC_REMOTE_H
#define TALLY_FS_RPC_REMOTE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "fs/util/caller.h"
#include "wire/attr.h"

enum {
	REMOTE_AWAY_MS = 10000,   /* how long callers wait for the daemon */
	REMOTE_QUICK_MS = 2000,   /* for what is only looked at */
	REMOTE_PROBE_MS = 300,    /* for one try while it is known to be away */
	REMOTE_LONG_MS = 3600000, /* for what takes as long as it takes */
	REMOTE_GRACE_MS = 1000,   /* a write in flight outlives an interrupt */
	REMOTE_SLOW_MS = 1000,
	REMOTE_PARKED_MAX = 4,
	REMOTE_ANSWER_MAX = 64 << 20,
};

/* For caller.space. */
#define REMOTE_BLOBS "blobs"
#define REMOTE_CACHE "cache"
#define REMOTE_EVENTS "events"

struct invalidation_map;
struct remote;

struct remote_opts {
	const char *source; /* as tally_open takes it */
	const char *tenant;
	const char *key_file;
	const char *ca_file;
	bool linearizable;
	struct invalidation_map *cache; /* is told of every change made here,
				and of what is not there any more; or NULL */
	unsigned slow_max; /* so many calls may wait for long at once */
};

int remote_new(const struct remote_opts *opts, struct remote **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void remote_free(struct remote *r);
/* The thread that watches the daemon while it is away and keeps the numbers of
 * remote_space; to be started after the last fork. */
void remote_start(struct remote *r);
/* A request waits for long, or not any longer: when slow_max do, others are
 * refused. Calls say so themselves, unless they are jobs (caller.h). */
void remote_set_slow(struct remote *r, bool is_slow);
/* Let running calls end: they act as if interrupted. */
void remote_stop(struct remote *r);

/* For what takes as long as it takes: false if REMOTE_PARKED_MAX callers do
 * that already, so that they never hold every thread. */
bool remote_park(struct remote *r, struct caller *c) TALLY_MUST_CHECK;
void remote_unpark(struct remote *r);

/* Read a stream for as long as it lasts, or until c is interrupted, which must
 * be able to be (tally_stream). TALLY_ECONN also when nothing came for
 * quiet_ms. */
int remote_stream(struct remote *r, struct caller *c, const char *target,
    unsigned quiet_ms, int (*on_part)(struct tally_bytes part, void *arg),
    void *arg) TALLY_MUST_CHECK;
/* Likewise until remote_stop, in the stream's binary form. */
int remote_follow(struct remote *r, const char *target, unsigned quiet_ms,
    int (*on_part)(struct tally_bytes part, void *arg),
    void *arg) TALLY_MUST_CHECK;
uint64_t remote_seen_revision(struct remote *r);
bool remote_is_stopping(struct remote *r);
/* May the mount surely say whose a file is? The daemon lets root do that. */
bool remote_may_give(const struct remote *r);
/* Does the mount have an API key, which may not have all that is there? */
bool remote_has_key(const struct remote *r);
/* For so long, or until something happens. */
void remote_pause(struct remote *r, unsigned ms);

/* What is known without asking. */
bool remote_is_up(struct remote *r);
size_t remote_max_value(struct remote *r);
/* So long the daemon keeps chunks that no blob has. */
unsigned remote_grace_s(struct remote *r);
/* Rises with every write of this mount: what was asked for before it may be
 * out of date. */
uint64_t remote_epoch(struct remote *r);
/* Something changed that this mount waited for. */
void remote_changed(struct remote *r);
struct remote_space {
	uint64_t bytes; /* used */
	uint64_t max_bytes;
	uint64_t entries;
	uint64_t blob_bytes;
	uint64_t disk_free; /* of the node, less what it keeps for itself */
};
void remote_space(struct remote *r, struct remote_space *out);

/* An entry: by path, and by number if ino is not 0 (TALLY_ESTALE if another
 * one has the path by now). */
struct remote_at {
	struct tally_bytes path;
	uint64_t ino;
	uint64_t parent; /* of a new one: likewise, the directory's */
};

int remote_stat(struct remote *r, struct caller *c, const struct remote_at *at,
    struct tally_attr *out) TALLY_MUST_CHECK;

/* Where the entry `at`, which was there at revision from, is now: path in out.
 * TALLY_ENOTFOUND: it has been removed; TALLY_ERANGE: that cannot be told. */
int remote_trace(struct remote *r, struct caller *c, const struct remote_at *at,
    uint64_t from, struct tally_buf *out) TALLY_MUST_CHECK;
/* The same as the whole cluster has it: before something is written, so its
 * failures are those of a write. since: a revision at which it was as *out has
 * it, which may stay as it is then; or 0. */
int remote_stat_newest(struct remote *r, struct caller *c,
    const struct remote_at *at, uint64_t since,
    struct tally_attr *out) TALLY_MUST_CHECK;

struct remote_value {
	uint64_t have; /* in: a revision that need not be sent again, or 0 */
	bool same;     /* out: it is still that one, the rest is untouched */
	struct tally_attr attr;
	struct tally_buf bytes; /* initialised by the caller, who frees it */
};
/* A value, or the target of a link. */
int remote_read(struct remote *r, struct caller *c, const struct remote_at *at,
    struct remote_value *v) TALLY_MUST_CHECK;

struct remote_page {
	struct tally_bytes after; /* names behind this one */
	unsigned limit;           /* 0: as many as come at once */
	unsigned values_max;      /* bytes of those that may come along */
	bool more;                /* out: there are others */
};
/* One page of a directory, appended as doc/API.md has it (raw form). */
int remote_list(struct remote *r, struct caller *c, const struct remote_at *at,
    struct remote_page *page, struct tally_buf *out) TALLY_MUST_CHECK;

enum remote_set {
	REMOTE_SET_PERM = 1,
	REMOTE_SET_UID = 2,
	REMOTE_SET_GID = 4,
	REMOTE_SET_MTIME = 8,
	REMOTE_SET_SIZE = 16,
	REMOTE_SET_ATIME = 32,
};
struct remote_setattr {
	struct remote_at at;
	unsigned set; /* enum remote_set */
	uint32_t perm;
	uint32_t uid;
	uint32_t gid;
	int64_t mtime_ns;
	int64_t atime_ns;
	uint64_t size;
};
int remote_setattr(struct remote *r, struct caller *c,
    const struct remote_setattr *s, struct tally_attr *out) TALLY_MUST_CHECK;

enum remote_mode { REMOTE_REPLACE, REMOTE_APPEND, REMOTE_AT };

struct remote_write {
	struct remote_at at;
	enum remote_mode mode;
	uint64_t offset;   /* REMOTE_AT */
	uint64_t revision; /* TALLY_ECOMPARE if it is another one; 0 = any */
	bool excl;         /* TALLY_EEXIST if there is an entry */
	uint64_t new_ino;  /* if it is created: one of tally_ino_is_chosen */
	uint32_t perm;     /* if it is created, with the owner */
	uint32_t uid;
	uint32_t gid;
	struct tally_bytes body;
	const struct remote_setattr *also; /* set in the same step but for the
					      size; NULL, or .set 0: nothing */
};
int remote_write(struct remote *r, struct caller *c,
    const struct remote_write *w, struct tally_attr *out) TALLY_MUST_CHECK;

/* out: what it was; without links (nlink 0) if its ctime is that of the
 * removal. */
int remote_unlink(struct remote *r, struct caller *c,
    const struct remote_at *at, struct tally_attr *out) TALLY_MUST_CHECK;
int remote_rmdir(struct remote *r, struct caller *c,
    const struct remote_at *at) TALLY_MUST_CHECK;
/* flags: of renameat2(2). *out: what was renamed; nothing, with ino 0, of what
 * exists only by its content. */
int remote_rename(struct remote *r, struct caller *c,
    const struct remote_at *from, const struct remote_at *to, unsigned flags,
    struct tally_attr *out) TALLY_MUST_CHECK;
int remote_mkdir(struct remote *r, struct caller *c, const struct remote_at *at,
    uint32_t perm, struct tally_attr *out) TALLY_MUST_CHECK;
int remote_symlink(struct remote *r, struct caller *c,
    const struct remote_at *at, struct tally_bytes target,
    struct tally_attr *out) TALLY_MUST_CHECK;

/* name NULL: all names, a NUL behind each. */
int remote_xattr_get(struct remote *r, struct caller *c,
    const struct remote_at *at, const char *name,
    struct tally_buf *out) TALLY_MUST_CHECK;

enum remote_xattr { REMOTE_X_ANY, REMOTE_X_CREATE, REMOTE_X_REPLACE };
struct remote_setxattr {
	struct remote_at at;
	const char *name;
	enum remote_xattr how;
	bool remove;
	struct tally_bytes value;
};
int remote_xattr_set(struct remote *r, struct caller *c,
    const struct remote_setxattr *x) TALLY_MUST_CHECK;

/* --- topics of events; positions as in wire/topic.h */

struct remote_topic {
	struct tally_bytes name;
	uint64_t from; /* out: where the bytes begin, as older ones are gone */
	size_t len;    /* 0: none are wanted */
	struct tally_attr attr; /* out, with the rest */
	uint64_t begin;
	uint64_t end;
};
/* Bytes are appended to out, which may be NULL without them. */
int remote_topic(struct remote *r, struct caller *c, struct remote_topic *t,
    struct tally_buf *out) TALLY_MUST_CHECK;
struct remote_publish {
	struct tally_bytes topic;
	struct tally_bytes lines; /* whole ones */
	uint32_t perm;
	bool create; /* there may be no lines */
	bool excl;   /* TALLY_EEXIST if there is such a topic */
};
int remote_publish(struct remote *r, struct caller *c,
    const struct remote_publish *p) TALLY_MUST_CHECK;

/* --- other routes; target is path and query, encoded. The body of the answer
 * is appended to out, also of a refusal. */

struct remote_ask {
	const char *target;
	unsigned deadline_ms;
	bool any_status;   /* a 503 is an answer, too (/readyz) */
	const char *range; /* "bytes=0-9", or NULL */
};
int remote_get(struct remote *r, struct caller *c, const struct remote_ask *ask,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Send any request. A write without an idempotency key is given one. */
struct tally_request;
int remote_send(struct remote *r, struct caller *c,
    struct tally_request *request, struct tally_buf *out) TALLY_MUST_CHECK;
int remote_delete(
    struct remote *r, struct caller *c, const char *target) TALLY_MUST_CHECK;

#endif
