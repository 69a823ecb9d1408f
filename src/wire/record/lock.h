/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of session and lock records; see doc/dev/FORMAT.md.
 *
 * A session owns the locks of one client and lasts as long as its lease is
 * renewed. A grant is a held lock and has a fencing number. A wait is a queued
 * request; waits follow the grants in a file's record.
 *
 * A lock that is taken by name is a pair of entries, one in the record of the
 * name and one in the flock record of a file. Both are granted together.
 */
#ifndef TALLY_WIRE_RECORD_LOCK_H
#define TALLY_WIRE_RECORD_LOCK_H

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

enum {
	LOCK_VERSION = 1,
	LOCK_NAME_MAX = 128, /* of a session */
	LOCK_LABEL_MAX = 32, /* of a lock's user, and of its command */
	LOCK_SESSION_KEY_LEN = 8,
	LOCK_HELD_KEY_LEN = 17,
	LOCK_KEY_LEN = 9,
	LOCK_EXPIRED_TAG = 'x', /* first byte of such keys in STORE_USAGE */
	LOCK_HEAD_LEN = 10,     /* without the name */
	LOCK_ENTRY_LEN = 67,    /* without its labels */
};

static const uint64_t LOCK_END = INT64_MAX; /* largest byte offset */

enum lock_kind { LOCK_FLOCK = 1, LOCK_POSIX = 2, LOCK_BY_NAME = 3 };
enum lock_type { LOCK_SHARED = 1, LOCK_EXCLUSIVE = 2 };

struct lock_session {
	uint64_t id;
	uint32_t ttl_ms;
	uint32_t uid;    /* owner */
	uint32_t tenant; /* tenant ID */
	uint32_t held;   /* grants and waits */
	uint64_t renewals;
	uint64_t grants;  /* number of waits granted so far */
	uint64_t changes; /* number of successful lock and unlock commands */
	/* The highest cmd_fence.abandoned of those commands. A write with a
	 * lower one may be one that was given up on, and must not reach a later
	 * holder. */
	uint64_t abandoned;
	uint64_t key_id; /* of the API key that opened it, as be64; or 0 */
	struct tally_bytes name; /* a label for display */
	/* It can neither be renewed nor pass a fence. Its locks block others
	 * until it is closed or expires, so the holder has time to stop. */
	bool is_revoked;
	bool is_of_user; /* it was opened with CMD_CALLER_CHECK_MODES */
};

struct lock_entry {
	uint64_t session;
	uint64_t owner;
	uint64_t start;
	uint64_t end;   /* inclusive */
	uint64_t fence; /* 0 = waiting */
	uint64_t wait;  /* request number, chosen by the client */
	uint32_t pid;
	enum lock_type type;
	/* The lock_name_id() or inode number of a pair's other entry, or 0. */
	uint64_t partner;
	/* In a name's record: a request has returned this grant, so repeating
	 * the request no longer moves it to another file. */
	bool is_confirmed;
	/* Who has requested it, for display; either may be empty. */
	char user[LOCK_LABEL_MAX + 1];
	char command[LOCK_LABEL_MAX + 1];
};

/* A cursor over the record of a file or a name. */
struct lock_reader {
	struct tally_bytes name; /* the locked path; empty for a file */
	uint32_t left;           /* entries */
	bool is_after_wait;
	struct tally_reader in;
};

struct lock_counts {
	uint64_t sessions;
	uint64_t locks;
	uint64_t waits;
};

/* Build database keys in buf. STORE_LEASE holds sessions (with the global
 * counts under session 0) and a le32 lock count per session and file.
 * STORE_LOCK holds the locks of each file and name. */
struct tally_bytes lock_session_key(
    uint8_t buf[LOCK_SESSION_KEY_LEN], uint64_t session);
struct tally_bytes lock_held_key(uint8_t buf[LOCK_HELD_KEY_LEN],
    uint64_t session, enum lock_kind kind, uint64_t ino);
struct tally_bytes lock_key(
    uint8_t buf[LOCK_KEY_LEN], enum lock_kind kind, uint64_t ino);

/* Return the number that stands for a path of keys/ where a file's lock has an
 * inode number. No file has such a number. */
uint64_t lock_name_id(uint32_t tenant, struct tally_bytes path);

/* Set a label to as much of text as fits, up to any white space or control
 * character, after which a command's arguments might follow. */
void lock_set_label(char out[LOCK_LABEL_MAX + 1], struct tally_bytes text);

/* Encoders append to out. Decoders return 0, TALLY_EVERSION or TALLY_ECORRUPT;
 * decoded strings point into in. */
void lock_session_encode(const struct lock_session *s, struct tally_buf *out);
int lock_session_decode(struct tally_bytes key, struct tally_bytes in,
    struct lock_session *out) TALLY_MUST_CHECK;
void lock_entries_encode(
    const struct lock_entry *e, uint32_t n, struct tally_buf *out);
/* The same for the record of a name, all of whose entries have a partner. */
void lock_entries_encode_named(struct tally_bytes name,
    const struct lock_entry *e, uint32_t n, struct tally_buf *out);
int lock_reader_open(
    struct tally_bytes in, struct lock_reader *out) TALLY_MUST_CHECK;
/* Decode the next entry. r->left must not be 0. */
int lock_reader_next(
    struct lock_reader *r, struct lock_entry *out) TALLY_MUST_CHECK;
/* Decode at most max entries into out. */
int lock_entries_decode(struct tally_bytes in, struct lock_entry *out,
    uint32_t max, uint32_t *out_n) TALLY_MUST_CHECK;
void lock_counts_encode(const struct lock_counts *c, struct tally_buf *out);
int lock_counts_decode(
    struct tally_bytes in, struct lock_counts *out) TALLY_MUST_CHECK;

static inline bool lock_same_owner(
    const struct lock_entry *a, const struct lock_entry *b)
{
	return a->session == b->session && a->owner == b->owner;
}

static inline bool lock_overlaps(
    const struct lock_entry *a, const struct lock_entry *b)
{
	return a->start <= b->end && b->start <= a->end;
}

static inline bool lock_conflicts(
    const struct lock_entry *a, const struct lock_entry *b)
{
	return !lock_same_owner(a, b) && lock_overlaps(a, b) &&
	       (a->type == LOCK_EXCLUSIVE || b->type == LOCK_EXCLUSIVE);
}

#endif
