/* SPDX-License-Identifier: Apache-2.0
 *
 * Files of watch/: what is read is the changes of keys that begin with the
 * file's name, as the daemon's watch sends them, one line of JSON each, from
 * the moment of the open on. There is no end: a read waits for the next change,
 * and holds no worker meanwhile. Every open one has a thread and a call of its
 * own, which goes on at another node, or after a restart, where it was. Safe
 * from any thread.
 */
#ifndef TALLY_FS_VIRTUAL_WATCH_H
#define TALLY_FS_VIRTUAL_WATCH_H

#include "base/bytes.h"
#include "fs/util/caller.h"
#include "fs/core/fs.h"

enum {
	WATCH_OPEN_MAX = 64,        /* of a mount; more: TALLY_EBUSY */
	WATCH_UNREAD_MAX = 1 << 20, /* bytes, then the daemon has to wait */
};

struct watches;
struct watch; /* an open one */

struct watches *watches_new(struct fs *fs);
/* Everybody who reads gets to the end. */
void watches_stop(struct watches *ws);
/* When all are closed. */
void watches_free(struct watches *ws);

/* name: what the keys begin with, '/' as %2F and '%' as %25, or behind any '*'.
 * from: the changes behind this revision; 0 = from now on. */
int watch_open(struct watches *ws, struct caller *c, const char *name,
    uint64_t from, struct watch **out) TALLY_MUST_CHECK;
/* Keep *out at the revision up to which everything was read, until the close.
 */
void watch_keep_revision(struct watch *w, uint64_t *out);
void watch_close(struct watch *w); /* NULL is fine */

/* A read: reply is called once, now or by another thread later. err is 0 (no
 * bytes: the end) or TALLY_EINTR; is_over asks whether that came before. */
struct watch_read {
	size_t size;
	bool (*is_over)(void *arg);
	void (*reply)(int err, struct tally_bytes data, void *arg);
	void *arg;
};
/* Any number that no other read of this mount has. */
uint64_t watch_ticket(struct watches *ws);
void watch_read(
    struct watch *w, uint64_t ticket, const struct watch_read *read);
/* The reader of this ticket does not wait any longer, if it did. */
void watch_interrupt(struct watches *ws, uint64_t ticket);

/* Would a read answer at once? If not, wake (may be NULL) is called once when
 * it would, or before. */
struct watch_wake {
	void (*wake)(void *arg);
	void *arg;
};
bool watch_poll(struct watch *w, const struct watch_wake *wake);

#endif
