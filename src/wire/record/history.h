/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of the history; see fsm/history/history.h and doc/dev/FORMAT.md.
 * Decoders return 0, TALLY_EVERSION or TALLY_ECORRUPT, and their results point
 * into the input. Encoders append to out, and record failures in out->err.
 */
#ifndef TALLY_WIRE_RECORD_HISTORY_H
#define TALLY_WIRE_RECORD_HISTORY_H

#include "base/clock.h"
#include "wire/record/blob.h"
#include "wire/record/entry.h"

enum {
	HISTORY_VERSION = 1,
	HISTORY_AGE_DEFAULT_S = 7 * 24 * 3600,
	HISTORY_BYTES_DEFAULT = 1 << 30,
	HISTORY_AGE_MAX_S = 10 * 366 * 24 * 3600,
	HISTORY_GAPS_MAX = 256,                /* per tenant */
	HISTORY_CHUNK_LEN = BLOB_HASH_LEN + 4, /* hash and le32 length */
};

/* --- keys */

/* The first byte of a key in STORE_HISTORY. */
enum history_tag {
	HISTORY_TAG_STATE = 'a',
	HISTORY_TAG_ACCOUNT = 'b', /* be32 tenant */
	HISTORY_TAG_CHUNK = 'c',   /* be32 tenant, hash */
	HISTORY_TAG_ERASURE = 'e', /* be32 tenant, ID; see fsm_history_gap.c */
	HISTORY_TAG_GAPS = 'g',    /* be32 tenant */
	HISTORY_TAG_PATCH = 'p',   /* hash, be32 tenant */
	HISTORY_TAG_CHANGE = 'v',  /* be32 tenant, ID */
};

/* Orders the changes of one tenant. */
struct history_id {
	uint64_t revision;
	uint32_t number; /* within the revision */
};

enum {
	HISTORY_ID_LEN = 12,
	HISTORY_TENANT_KEY_LEN = 5,
	HISTORY_CHANGE_KEY_LEN = HISTORY_TENANT_KEY_LEN + HISTORY_ID_LEN,
	HISTORY_CHUNK_KEY_LEN = HISTORY_TENANT_KEY_LEN + BLOB_HASH_LEN,
	/* In STORE_VERSION; see history_pack_key. */
	HISTORY_INDEX_KEY_MAX = ENTRY_KEY_MAX + 1 + HISTORY_ID_LEN,
};

static const struct tally_bytes HISTORY_STATE_KEY = {(const uint8_t *)"a", 1};

/* Build a key in buf. */
struct tally_bytes history_tenant_key(
    uint8_t buf[HISTORY_TENANT_KEY_LEN], enum history_tag tag, uint32_t tenant);
struct tally_bytes history_change_key(
    uint8_t buf[HISTORY_CHANGE_KEY_LEN], uint32_t tenant, struct history_id id);
struct tally_bytes history_chunk_key(uint8_t buf[HISTORY_CHUNK_KEY_LEN],
    uint32_t tenant, const uint8_t hash[BLOB_HASH_LEN], bool is_patched);
/* That of a path's open pack if last is NULL, and otherwise that of its full
 * pack which ends with this ID. */
struct tally_bytes history_pack_key(uint8_t buf[HISTORY_INDEX_KEY_MAX],
    struct tally_bytes entry_key, const struct history_id *last);
/* Return the ID that ends a change key. */
struct history_id history_key_id(struct tally_bytes key);
int history_id_compare(struct history_id a, struct history_id b);

/* --- changes */

enum history_kind {
	HISTORY_PUT = 1, /* contents were created or changed */
	HISTORY_MKDIR,
	HISTORY_ATTR,
	HISTORY_DELETE, /* of a file or a directory */
	HISTORY_EXPIRE,
	HISTORY_MOVE_OUT, /* renamed to other */
	HISTORY_MOVE_IN,  /* renamed from other */
	HISTORY_TOUCH,    /* only a directory's times changed; never listed */
};

/* How a change retains the entry that it replaced. */
enum history_image {
	HISTORY_ABSENT, /* there was none */
	HISTORY_FULL,
	/* The value is the first prefix bytes of the next version, before.value
	 * and the last suffix bytes of the next version. */
	HISTORY_DELTA,
	HISTORY_OMITTED, /* attributes only: too large */
};

/* All empty for what the cluster does by itself, such as expiry. */
struct history_author {
	uint32_t uid;
	struct tally_bytes key_id; /* of the API key, or empty */
	struct tally_bytes name;   /* of the user or key; may be empty */
	/* The node that received the request, and any claimed user; may be
	 * empty. Read it with the functions of wire/api/history_author.h. */
	struct tally_bytes node;
};

struct history_change {
	struct history_id id; /* not encoded */
	enum history_kind kind;
	enum tally_space space;
	uint8_t command; /* enum cmd_type */
	/* In a batch of a revert or a deletion, the revision of its first
	 * batch; else 0. That of a deletion is as its client has stated it. */
	uint64_t first_batch;
	int64_t time_ns;
	struct history_author author;
	struct tally_bytes path;
	/* Of a rename. A revert or restore also sets it where it removes or
	 * replaces an entry that it moves back to that path. */
	struct tally_bytes other;

	enum history_image image;
	struct entry before; /* unless absent; is_blob only in a full image */
	uint64_t size;       /* entry_size of the whole entry */
	uint32_t prefix;
	uint32_t suffix;
	/* Items of HISTORY_CHUNK_LEN bytes: the chunks of a blob that the next
	 * version, which may have a new path, lacks at the same position. */
	struct tally_bytes chunks;
};

/* Report whether the entry that c replaced went to c->other. */
static inline bool history_has_moved(const struct history_change *c)
{
	return c->other.len && c->kind != HISTORY_MOVE_IN;
}

/* Return where the changes of c->other resume after a HISTORY_MOVE_OUT, which
 * is directly followed by its HISTORY_MOVE_IN. */
static inline struct history_id history_after_rename(
    const struct history_change *c)
{
	return (struct history_id){c->id.revision, c->id.number + 2};
}

void history_change_encode(
    const struct history_change *c, struct tally_buf *out);
int history_change_decode(struct tally_bytes key, struct tally_bytes value,
    struct history_change *out) TALLY_MUST_CHECK;

/* --- the index by path; see fsm/history/history_index.h */

/* What the index says about a change. */
struct history_version {
	struct history_id id;
	enum history_kind kind;
	enum history_image image;
};

enum {
	HISTORY_PACK_MAX = 32, /* versions */
	HISTORY_PACK_BYTES_MAX = 1 + HISTORY_PACK_MAX * (1 + 10 + 5),
};

/* At least one version of a path, in ascending order. */
struct history_pack {
	unsigned count;
	struct history_version versions[HISTORY_PACK_MAX];
};

/* Encode p in buf, and return the part that is used. */
struct tally_bytes history_pack_encode(
    const struct history_pack *p, uint8_t buf[HISTORY_PACK_BYTES_MAX]);
int history_pack_decode(
    struct tally_bytes in, struct history_pack *out) TALLY_MUST_CHECK;

/* --- retained chunks; see fsm/history/fsm_history_chunk.c */

struct history_chunk {
	uint32_t count; /* of references; 0 if not retained */
	uint32_t len;
	uint32_t weight; /* of the heaviest chain of patches that ends here */
	bool is_patched;
	uint8_t base[BLOB_HASH_LEN]; /* if patched */
	struct tally_bytes
	    extents; /* likewise; see wire/record/chunk_patch.h */
};

/* The bytes that a patch occupies in the store, without its extents. */
enum { HISTORY_PATCH_OVERHEAD = 100 };

void history_chunk_encode(const struct history_chunk *c, struct tally_buf *out);
int history_chunk_decode(
    struct tally_bytes in, struct history_chunk *out) TALLY_MUST_CHECK;

/* --- counters and limits */

/* The record of the whole cluster. */
struct history_state {
	uint64_t max_age_s; /* if either limit is 0, nothing is recorded */
	uint64_t max_bytes;
	uint64_t bytes;          /* the sum over all accounts */
	uint64_t begin_revision; /* changes after this one were recorded */
	int64_t begin_ns;
	/* The revisions between these two were skipped by `tally recover`, and
	 * changes between their times may have been lost. */
	uint64_t jump_from;
	uint64_t jump_to;
	int64_t jump_from_ns;
	int64_t jump_to_ns;

	/* Further sums over all accounts. */
	uint64_t changes;
	uint64_t chunk_bytes;
	uint64_t removed; /* changes, ever */
	/* The latest times of the changes that the budget has removed, and of
	 * those whose blob contents it has removed; 0 if there are none. */
	int64_t cut_ns;
	int64_t shed_ns;
	int64_t oldest_ns;  /* no change is older; 0 if there is none */
	int64_t aged_ns;    /* the time at which max_age_s was last enforced */
	uint64_t is_behind; /* 1 while unreadable changes await removal */
	int64_t purged_ns;  /* the state clock at the last purge, or 0 */
};

/* Why a tenant's floor was last raised. */
enum history_cause {
	HISTORY_BY_NOTHING,
	HISTORY_BY_AGE,
	HISTORY_BY_BYTES,
};

/* The record of one tenant; all zero before its first change. */
struct history_account {
	uint64_t floor; /* the revision of the last change that was trimmed */
	int64_t floor_ns;
	uint64_t changes;
	uint64_t record_bytes;
	uint64_t chunk_bytes;      /* of chunks that only the history retains */
	uint64_t omitted_revision; /* of the last HISTORY_OMITTED image */
	int64_t last_ns;           /* of the last change */
	/* Times ascend, except at the first change after a wrong clock was set
	 * back. Before step_ns they are ambiguous if that has
	 * happened twice. */
	uint64_t step_revision;
	int64_t step_ns;
	int64_t ambiguous_ns;
	uint64_t cause; /* enum history_cause */
	/* The revisions of the first and the last CMD_CLEAR. */
	uint64_t first_clear;
	uint64_t last_clear;
	/* The first change whose blob contents the budget has yet to consider,
	 * and the time of the last one that has lost them. */
	struct history_id shed_from;
	int64_t shed_ns;
};

/* Return the state of a history that begins at this revision and time. */
struct history_state history_state_new(uint64_t revision, int64_t time_ns);
void history_state_encode(const struct history_state *s, struct tally_buf *out);
int history_state_decode(
    struct tally_bytes in, struct history_state *out) TALLY_MUST_CHECK;
void history_account_encode(
    const struct history_account *a, struct tally_buf *out);
int history_account_decode(
    struct tally_bytes in, struct history_account *out) TALLY_MUST_CHECK;

static inline bool history_is_on(const struct history_state *s)
{
	return s->max_age_s && s->max_bytes;
}

/* Return the bytes that the history may retain. */
static inline uint64_t history_max_bytes(const struct history_state *s)
{
	return history_is_on(s) ? s->max_bytes : 0;
}

/* Return true if the age limit alone would retain a change of this time. */
static inline bool history_is_young(
    const struct history_state *s, int64_t time_ns, int64_t now_ns)
{
	return time_ns && history_is_on(s) &&
	       (now_ns - time_ns) / NS_PER_S < (int64_t)s->max_age_s;
}

/* --- gaps */

/* What remains to be removed of the changes that a gap covers. */
enum history_sweep {
	HISTORY_SWEPT,
	HISTORY_SWEEP_PATH,
	HISTORY_SWEEP_NAMES, /* also their contents under other names */
};

/* What a CMD_HISTORY_GAP does. */
enum history_action { HISTORY_PURGE, HISTORY_EXCLUDE, HISTORY_INCLUDE };

/* A path that has no history before a revision, with everything below it, among
 * both keys and blobs. A tenant's gaps are concatenated in one record. */
struct history_gap {
	struct tally_bytes path;
	uint64_t until; /* HISTORY_EXCLUDED while changes are not recorded */
	enum history_sweep sweep;
};

static const uint64_t HISTORY_EXCLUDED = UINT64_MAX;

void history_gap_put(const struct history_gap *g, struct tally_buf *out);
/* Consume a gap. Returns false at the end of the input. */
bool history_gap_take(struct tally_reader *in, struct history_gap *out);
/* Return the largest until among the gaps that contain path, or 0. */
uint64_t history_gaps_until(struct tally_bytes gaps, struct tally_bytes path);

#endif
