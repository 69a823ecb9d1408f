// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/audit.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/buf.h"
#include "base/mem.h"
#include "fsm/fsm.h"
#include "fsm/query.h"
#include "wire/record/entry.h"
#include "wire/path.h"

enum {
	AUDIT_USAGE_LEN = 24,
	AUDIT_USAGE_1_LEN = 16, /* without a cache */
	AUDIT_INO_BYTES = 8,
	AUDIT_TENANT_LEN = 24, /* version 1 */
	AUDIT_TENANT_2_LEN = 88,
	AUDIT_TENANT_3_LEN = 105,
	AUDIT_TENANT_5_LEN = 121,
	AUDIT_IDEM_K_LEN = 17
};

struct audit {
	struct store_txn *txn;
	struct store_state is; /* counted, to be compared with the store's */
	struct tally_buf inos;
	uint64_t with_expiry;
	uint64_t indexed;
	uint64_t idem_times;
	/* Counted minus recorded, over all tenants. */
	uint64_t chunk_refs, loose_bytes, loose_chunks;
	uint64_t counters[128];   /* sums over all tenants, by their letter */
	uint64_t rollout_counts;  /* their counters, less their records */
	struct tally_buf usage;   /* counted: as the records, by tenant */
	struct lock_counts locks; /* counted */
	uint64_t held;            /* session totals minus file totals */
	uint64_t session;         /* whose files are being counted */
	uint32_t session_held;
};

/* Called for each record of a database. */
typedef const char *(*audit_fn)(
    struct audit *a, struct tally_bytes key, struct tally_bytes value);

static const char *audit_each(struct audit *a, enum store_db db, audit_fn fn)
{
	struct tally_bytes key, value;
	const char *wrong = NULL;
	struct store_iter *it;
	int err;

	if (store_iter_open(a->txn, db, &it))
		return "a cursor cannot be opened";
	err = store_iter_first(it, &key, &value);
	while (!err && !wrong) {
		wrong = fn(a, key, value);
		if (!wrong)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	if (!wrong && err != TALLY_ENOTFOUND)
		wrong = "a cursor failed";
	return wrong;
}

/* Count an entry for its tenant, whose entries may be in several spaces. */
static void audit_usage_add(
    struct audit *a, uint32_t tenant, bool is_cache, uint64_t bytes)
{
	uint8_t *p = a->usage.p + (size_t)tenant * AUDIT_USAGE_LEN;
	uint8_t *sum = p + (is_cache ? 16 : 0);

	put_le64(sum, get_le64(sum) + bytes);
	put_le64(p + 8, get_le64(p + 8) + 1);
}

static const char *audit_parents(struct audit *a, struct tally_bytes key)
{
	struct tally_bytes path = entry_key_path(key);
	struct tally_bytes raw;
	struct entry e;

	for (path.len = tally_path_parent(path); path.len;
	     path.len = tally_path_parent(path)) {
		int err = store_get(a->txn, STORE_ENTRY,
		    tally_bytes(key.p, ENTRY_KEY_HEAD_LEN + path.len), &raw);

		if (err && err != TALLY_ENOTFOUND)
			return "a parent cannot be read";
		if (!err && (entry_decode(raw, &e) || //
				e.kind != TALLY_KIND_DIR))
			return "an entry is below a non-directory";
	}
	return NULL;
}

static const char *audit_expiry_of(
    struct audit *a, struct tally_bytes key, const struct entry *e)
{
	uint8_t buf[8 + ENTRY_KEY_MAX];
	struct tally_bytes raw;

	if (e->expires_at_ms == 0)
		return NULL;
	a->with_expiry++;
	put_be64(
	    buf, (uint64_t)e->expires_at_ms |
		     (key.p[0] == TALLY_SPACE_CACHE ? FSM_EXPIRY_CACHE : 0));
	memcpy(buf + 8, key.p, key.len);
	return store_get(
		   a->txn, STORE_EXPIRY, tally_bytes(buf, 8 + key.len), &raw)
		   ? "an entry that expires is not in the expiry index"
		   : NULL;
}

static const char *audit_indexed(struct audit *a, struct tally_bytes key,
    struct tally_bytes value, const struct entry *e)
{
	struct tally_bytes names, first, record;

	if (key.p[0] == TALLY_SPACE_EVENTS) {
		tally_buf_le64(&a->inos, e->ino);
		return NULL;
	}
	a->indexed++;
	if (query_names(a->txn, e->ino, &names) ||
	    !entry_names_have(names, key))
		return "an entry is missing from the inode index";
	if (entry_names_count(names) != e->links + 1U)
		return "an entry has a wrong link count";
	if (!entry_names_take(&names, &first) ||
	    memcmp(first.p, key.p, ENTRY_KEY_HEAD_LEN) != 0 ||
	    store_get(a->txn, STORE_ENTRY, first, &record) ||
	    !tally_bytes_eq(record, value))
		return "the names of a file have different records";
	if (tally_bytes_eq(first, key))
		tally_buf_le64(&a->inos, e->ino);
	return NULL;
}

static const char *audit_inode(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	struct tally_bytes last = {value.p, 0};

	if (!value.len)
		return "the inode index has an empty record";
	for (; entry_names_take(&value, &key); last = key) {
		if (tally_bytes_cmp(last, key) >= 0)
			return "the names of an inode are out of order";
		if (!a->indexed--)
			return "the inode index has a stale record";
	}
	return NULL;
}

static const char *audit_node(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	const struct store_state *st = store_state(a->txn);
	struct tally_bytes path = entry_key_path(key);
	const char *wrong = NULL;
	struct entry e;
	uint32_t tenant;

	if (key.len < ENTRY_KEY_HEAD_LEN || key.p[0] < TALLY_SPACE_KEYS ||
	    key.p[0] > TALLY_SPACE_AUTH || (path.len && tally_path_check(path)))
		return "a key is malformed";
	if (entry_decode(value, &e))
		return "a record is malformed";
	if (path.len == 0 && e.kind != TALLY_KIND_DIR)
		return "the root is not a directory";
	if ((e.ino >= st->next_ino && !tally_ino_is_chosen(e.ino)) ||
	    e.revision > st->revision || e.create_revision > e.revision ||
	    e.version == 0 || e.ctime_ns > st->clock_ns)
		return "a record is ahead of the counters";
	tenant = get_be32(key.p + 1);
	if (tenant == 0 || tenant >= st->next_tenant)
		return "a tenant ID was never allocated";
	audit_usage_add(a, tenant, key.p[0] == TALLY_SPACE_CACHE,
	    entry_charge(path.len, &e));
	if (key.p[0] == TALLY_SPACE_CACHE) /* total over all tenants */
		put_le64(a->usage.p,
		    get_le64(a->usage.p) + entry_charge(path.len, &e));
	if (e.is_blob)
		a->chunk_refs += blob_chunks(e.blob_size);
	a->is.entries++;
	a->is.bytes += key.len + value.len;
	state_hash_add(&a->is.hash, STORE_ENTRY, key, value);
	wrong = audit_indexed(a, key, value, &e);
	if (!wrong)
		wrong = audit_parents(a, key);
	return wrong ? wrong : audit_expiry_of(a, key, &e);
}

static const char *audit_expiry(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	(void)value;
	if (key.len < 8 + ENTRY_KEY_HEAD_LEN)
		return "a key of the expiry index is malformed";
	a->with_expiry--; /* wraps if there are too many */
	return NULL;
}

static const char *audit_tenant(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	if (tally_path_check_tenant(key) ||
	    (value.len != AUDIT_TENANT_LEN && value.len != AUDIT_TENANT_2_LEN &&
		value.len != AUDIT_TENANT_3_LEN &&
		value.len != AUDIT_TENANT_5_LEN))
		return "a tenant's record is malformed";
	if (get_le32(value.p + 4) >= store_state(a->txn)->next_tenant)
		return "a tenant ID was never allocated";
	state_hash_add(&a->is.hash, STORE_TENANT, key, value);
	return NULL;
}

/* The counters and the chunk index, whose keys start with a letter. */
static const char *audit_holding(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	if (key.p[0] == 'c' && key.len == 5 + BLOB_HASH_LEN &&
	    (value.len == 16 || value.len == 32 + BLOB_HASH_LEN)) {
		const uint32_t refs = get_le32(value.p);
		/* If it shares a base, only its cost counts. */
		const uint32_t len =
		    get_le32(value.p + (value.len > 16 ? 16 : 4));

		a->chunk_refs -= refs;
		a->loose_chunks += !refs;
		if (!refs && len != CMD_CHUNK_GRANT)
			a->loose_bytes += len > FSM_LOOSE_CHUNK_MIN
					      ? len
					      : FSM_LOOSE_CHUNK_MIN;
	} else if (key.p[0] == 'd' && key.len == 13 + BLOB_HASH_LEN) {
		a->loose_chunks--;
	} else if (strchr("begilmostz", key.p[0]) && key.len == 9 &&
		   value.len == 8) {
		a->counters[key.p[0]] += get_le64(value.p);
		if (strchr("mot", key.p[0]))
			a->rollout_counts += get_le64(value.p);
	} else if (key.p[0] == 'j' && key.len > 5 && value.len == 16) {
		if (!get_le64(value.p + 8))
			return "the positions of a topic have not jumped";
	} else {
		return "a counter or a record of the chunk index is malformed";
	}
	return NULL;
}

/* Subtract a rollout or a report from the counters. */
static const char *audit_rollout(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	static struct rollout rollout;
	struct rollout_report report;
	const bool is_report = key.len == ROLLOUT_REPORT_KEY_LEN;

	if (is_report ? rollout_report_decode(value, &report)
		      : rollout_decode(value, &rollout))
		return "a record of a rollout is malformed";
	a->rollout_counts -= is_report ? 2 : 1 + rollout.n_turns;
	return NULL;
}

static const char *audit_removed(
    struct audit *a, struct tally_bytes key, struct tally_bytes change_key)
{
	struct tally_bytes value;
	struct fsm_change c;

	if (key.len != 9 ||
	    store_get(a->txn, STORE_CHANGE, change_key, &value) ||
	    fsm_change_decode(change_key, value, &c) || !c.modes.len ||
	    c.ino != get_be64(key.p + 1))
		return "a removed file is indexed without its change";
	return NULL;
}

static const char *audit_usage(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	const uint8_t *is = a->usage.p;

	if (key.p[0] == LOCK_EXPIRED_TAG)
		return lock_entries_decode(
			   value, &(struct lock_entry){0}, 1, &(uint32_t){0})
			   ? "an expired grant is malformed"
			   : NULL;
	if (key.p[0] == ENTRY_REMOVED_TAG)
		return audit_removed(a, key, value);
	if (key.p[0] == 'q') /* where the expiry of reports continues */
		return NULL;
	if (key.p[0] == ROLLOUT_TAG)
		return audit_rollout(a, key, value);
	if (key.p[0] == 'h')
		return query_heads(a->txn, &value) ? "the heads are malformed"
						   : NULL;
	if (key.p[0])
		return audit_holding(a, key, value);
	if (key.len != 4 ||
	    (value.len != AUDIT_USAGE_LEN && value.len != AUDIT_USAGE_1_LEN) ||
	    get_be32(key.p) >= store_state(a->txn)->next_tenant)
		return "a usage record is malformed";
	if (memcmp(is + (size_t)get_be32(key.p) * AUDIT_USAGE_LEN, value.p,
		value.len) != 0)
		return "usage differs from a recount";
	a->is.entries -= get_le64(value.p + 8);
	return NULL;
}

static const char *audit_change(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	struct fsm_change c;

	if (fsm_change_decode(key, value, &c))
		return "a change record is malformed";
	if (c.revision > store_state(a->txn)->revision)
		return "a change is ahead of the revision";
	a->is.change_count++;
	a->is.change_bytes += key.len + value.len;
	return NULL;
}

/* Each 't' record has its 'k' record and the other way round. */
static const char *audit_idem(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	uint8_t k[AUDIT_IDEM_K_LEN] = {'k'};
	struct tally_bytes raw;

	if (key.len == sizeof(k) && key.p[0] == 'k') {
		a->is.idem_count++;
		a->is.idem_bytes += key.len + value.len;
		return value.len < 24 ? "an idem record is malformed" : NULL;
	}
	if (key.len != sizeof(k) + 16 || key.p[0] != 't')
		return "a key of idem is malformed";
	memcpy(k + 1, key.p + 17, sizeof(k) - 1);
	if (store_get(a->txn, STORE_IDEM, tally_bytes(k, sizeof(k)), &raw))
		return "an idempotency key has a time and no record";
	if (raw.len < 8 || get_le64(raw.p) != get_be64(key.p + 9))
		return "an idempotency key's times differ";
	a->idem_times++;
	a->is.idem_bytes += key.len;
	return NULL;
}

static const char *audit_session_end(struct audit *a)
{
	struct lock_session s;

	if (!a->session)
		return NULL;
	if (query_session(a->txn, a->session, &s))
		return "a session cannot be read";
	return s.held == a->session_held
		   ? NULL
		   : "a session's lock count differs from a recount";
}

static const char *audit_lease(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	struct lock_session s;
	struct lock_counts n;
	const char *wrong = NULL;

	state_hash_add(&a->is.hash, STORE_LEASE, key, value);
	if (key.len == LOCK_SESSION_KEY_LEN && get_be64(key.p) == 0)
		return lock_counts_decode(value, &n) ? "bad counts of locks"
						     : NULL;
	if (key.len == LOCK_SESSION_KEY_LEN) {
		wrong = audit_session_end(a);
		if (!wrong && lock_session_decode(key, value, &s))
			wrong = "a session is malformed";
		a->session = get_be64(key.p);
		a->session_held = 0;
		a->locks.sessions++;
		return wrong;
	}
	if (key.len != LOCK_HELD_KEY_LEN || get_be64(key.p) != a->session ||
	    value.len != 4 || get_le32(value.p) == 0)
		return "a per-file lock count is malformed";
	a->session_held += get_le32(value.p);
	a->held += get_le32(value.p);
	return NULL;
}

/* Whether the other entry of e's pair exists, and agrees with it. */
static bool audit_has_partner(
    struct audit *a, struct tally_bytes key, const struct lock_entry *e)
{
	const enum lock_kind kind =
	    key.p[0] == LOCK_BY_NAME ? LOCK_FLOCK : LOCK_BY_NAME;
	struct lock_reader record;
	struct lock_entry other;

	if (query_lock_record(a->txn, kind, e->partner, &record))
		return false;
	while (record.left && !lock_reader_next(&record, &other))
		if (lock_same_owner(e, &other) &&
		    other.partner == get_be64(key.p + 1))
			return other.fence == e->fence && other.type == e->type;
	return false;
}

/* Whether a grant on the file ino, or on its name, blocks the wait e. */
static bool audit_is_blocked(
    struct audit *a, uint64_t ino, const struct lock_entry *e)
{
	struct lock_entry holder;

	return !query_lock_test(a->txn, LOCK_FLOCK, ino, e, &holder) ||
	       !query_lock_test(a->txn, LOCK_BY_NAME, e->partner, e, &holder);
}

/* Check that no grants conflict and that per-session counts are correct. */
static const char *audit_grants(struct audit *a, struct tally_bytes key,
    const struct lock_entry *e, uint32_t n)
{
	uint8_t buf[LOCK_HELD_KEY_LEN];
	struct tally_bytes raw;

	for (uint32_t i = 0; i < n; i++) {
		uint32_t own = 0;

		for (uint32_t k = 0; k < n; k++) {
			own += e[k].session == e[i].session;
			if (e[i].fence && e[k].fence &&
			    lock_conflicts(&e[i], &e[k]))
				return "two locks conflict";
		}
		if ((e[i].partner || key.p[0] == LOCK_BY_NAME) &&
		    !audit_has_partner(a, key, &e[i]))
			return "a lock by name lacks one of its entries";
		if (key.p[0] == LOCK_BY_NAME)
			continue;
		if (key.p[0] == LOCK_FLOCK && !e[i].fence &&
		    !audit_is_blocked(a, get_be64(key.p + 1), &e[i]))
			return "a request waits for a lock that is free";
		if (store_get(a->txn, STORE_LEASE,
			lock_held_key(buf, e[i].session,
			    (enum lock_kind)key.p[0], get_be64(key.p + 1)),
			&raw) ||
		    raw.len != 4 || get_le32(raw.p) != own)
			return "a per-file lock count is missing or wrong";
		a->locks.locks += e[i].fence != 0;
		a->locks.waits += e[i].fence == 0;
		a->held--;
	}
	return NULL;
}

static const char *audit_lock(
    struct audit *a, struct tally_bytes key, struct tally_bytes value)
{
	static struct lock_entry e[FSM_LOCKS_CAP];
	uint32_t n;

	state_hash_add(&a->is.hash, STORE_LOCK, key, value);
	if (key.len != LOCK_KEY_LEN || key.p[0] < LOCK_FLOCK ||
	    key.p[0] > LOCK_BY_NAME ||
	    lock_entries_decode(value, e, FSM_LOCKS_CAP, &n))
		return "a record of locks is malformed";
	return audit_grants(a, key, e, n);
}

static const char *audit_locks(struct audit *a)
{
	const char *wrong = audit_each(a, STORE_LEASE, audit_lease);
	struct lock_counts n;

	if (!wrong)
		wrong = audit_session_end(a);
	if (!wrong)
		wrong = audit_each(a, STORE_LOCK, audit_lock);
	if (!wrong && a->held)
		wrong = "sessions have locks that no file has";
	if (!wrong && query_lock_counts(a->txn, &n))
		wrong = "the counts of locks cannot be read";
	if (!wrong &&
	    (n.sessions != a->locks.sessions || n.locks != a->locks.locks ||
		n.waits != a->locks.waits))
		wrong = "the counts of locks differ from a recount";
	return wrong;
}

static int audit_ino_cmp(const void *a, const void *b)
{
	return memcmp(a, b, AUDIT_INO_BYTES);
}

static const char *audit_inos(struct audit *a)
{
	size_t n = a->inos.len / AUDIT_INO_BYTES;

	if (a->inos.err)
		return "too many entries to audit";
	if (n)
		qsort(a->inos.p, n, AUDIT_INO_BYTES, audit_ino_cmp);
	for (size_t i = 1; i < n; i++)
		if (memcmp(a->inos.p + (i - 1) * AUDIT_INO_BYTES,
			a->inos.p + i * AUDIT_INO_BYTES, AUDIT_INO_BYTES) == 0)
			return "two entries have one inode number";
	return NULL;
}

static const char *audit_counters(struct audit *a)
{
	const struct store_state *st = store_state(a->txn);

	if (a->with_expiry)
		return "the expiry index has more than the entries";
	if (a->chunk_refs || a->loose_chunks ||
	    a->loose_bytes != a->counters['b'])
		return "the chunk index differs from a recount";
	if (a->rollout_counts)
		return "the counters of the rollouts are wrong";
	if (a->counters['i'] != st->idem_bytes ||
	    a->counters['s'] != a->locks.sessions ||
	    a->counters['l'] != a->locks.locks + a->locks.waits)
		return "the tenants' counters differ from the totals";
	if (!state_hash_eq(&a->is.hash, &st->hash))
		return "the state hash differs from a full computation";
	if (a->is.bytes != st->bytes)
		return "bytes differ from a recount";
	if (a->is.change_count != st->change_count ||
	    a->is.change_bytes != st->change_bytes)
		return "the change counters differ from a recount";
	return NULL;
}

static const char *audit_all(struct audit *a)
{
	const struct store_state *st = store_state(a->txn);
	const char *wrong = audit_each(a, STORE_ENTRY, audit_node);

	if (!wrong && a->is.entries != st->entries)
		wrong = "entries differ from a recount";
	if (!wrong)
		wrong = audit_each(a, STORE_USAGE, audit_usage);
	if (!wrong && a->is.entries != 0)
		wrong = "usage counts entries that are not there";
	if (!wrong)
		wrong = audit_each(a, STORE_EXPIRY, audit_expiry);
	if (!wrong)
		wrong = audit_each(a, STORE_INODE, audit_inode);
	if (!wrong)
		wrong = audit_each(a, STORE_TENANT, audit_tenant);
	if (!wrong)
		wrong = audit_each(a, STORE_CHANGE, audit_change);
	if (!wrong)
		wrong = audit_each(a, STORE_IDEM, audit_idem);
	if (!wrong && (a->is.idem_count != st->idem_count ||
			  a->idem_times != st->idem_count))
		wrong = "the count of idempotency keys differs from a recount";
	if (!wrong && a->is.idem_bytes != st->idem_bytes)
		wrong = "bytes of idempotency keys differ from a recount";
	if (!wrong)
		wrong = audit_locks(a);
	if (!wrong)
		wrong = audit_inos(a);
	if (!wrong)
		wrong = audit_history(a->txn);
	return wrong ? wrong : audit_counters(a);
}

const char *audit_txn(struct store_txn *t)
{
	struct audit a = {.txn = t};
	const char *wrong;

	a.usage.len =
	    ((size_t)store_state(t)->next_tenant + 1) * AUDIT_USAGE_LEN;
	a.usage.p = tally_alloc(a.usage.len);
	tally_buf_init(&a.inos, 64 << 20);
	wrong = audit_all(&a);
	tally_buf_fini(&a.inos);
	free(a.usage.p);
	return wrong;
}

static void audit_add(
    crypto_generichash_state *h, unsigned db, struct tally_bytes b)
{
	uint8_t head[5];

	head[0] = (uint8_t)db;
	put_le32(head + 1, (uint32_t)b.len);
	(void)crypto_generichash_update(h, head, sizeof(head));
	if (b.len)
		(void)crypto_generichash_update(h, b.p, b.len);
}

void audit_digest_txn(struct store_txn *t, uint8_t out[AUDIT_DIGEST_LEN])
{
	uint8_t raw[STORE_STATE_LEN];
	struct tally_bytes key, value;
	crypto_generichash_state h;
	struct store_iter *it;

	(void)crypto_generichash_init(&h, NULL, 0, AUDIT_DIGEST_LEN);
	store_state_encode(store_state(t), raw);
	audit_add(&h, STORE_DB_COUNT, tally_bytes(raw, sizeof(raw)));
	for (unsigned db = 0; db < STORE_DB_COUNT; db++) {
		int err;

		if (store_iter_open(t, (enum store_db)db, &it))
			abort();
		err = store_iter_first(it, &key, &value);
		while (!err) {
			audit_add(&h, db, key);
			audit_add(&h, db, value);
			err = store_iter_next(it, &key, &value);
		}
		store_iter_close(it);
	}
	(void)crypto_generichash_final(&h, out, AUDIT_DIGEST_LEN);
}

const char *audit_store(struct store *s)
{
	const char *wrong = "a read transaction failed";
	struct store_txn *t;

	if (store_begin_read(s, &t) == 0) {
		wrong = audit_txn(t);
		store_abort(t);
	}
	return wrong;
}

void audit_digest(struct store *s, uint8_t out[AUDIT_DIGEST_LEN])
{
	struct store_txn *t;

	if (store_begin_read(s, &t))
		abort();
	audit_digest_txn(t, out);
	store_abort(t);
}
