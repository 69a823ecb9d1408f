// SPDX-License-Identifier: Apache-2.0
/* Merges a full backup and its incremental descendants. */
#include <config.h>

#include "backup/chain.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backup/blobs.h"
#include "backup/db.h"
#include "base/mem.h"
#include "blob/chunk.h"

struct link {
	struct backup_reader *reader;
	const struct backup_manifest *m;
	size_t record_parts; /* the remaining parts hold chunks */
	/* The position in a merge. */
	size_t next_part;
	struct tally_reader in;
	struct backup_record record; /* the key is empty at the end */
	bool is_consumed;
	/* The sorted hashes in each part that a chunk lookup has loaded. */
	uint8_t **hashes;
};

struct backup_chain {
	struct recovery_point point;
	struct object_store *store; /* if adopted */
	struct crypt_key *key;
	struct backup_progress *progress;
	struct link links[BACKUP_CHAIN_MAX]; /* oldest first */
	size_t length;
	bool has_state; /* point.state is valid */
};

/* Load a part for a scan, counting it as progress. */
static int load_part(struct backup_chain *c, struct link *l, size_t i,
    struct tally_reader *out, struct tally_errmsg *msg)
{
	if (backup_progress_cancelled(c->progress))
		return tally_fail(msg, TALLY_EINTR, "cancelled");
	if (c->progress)
		c->progress->bytes_done += l->m->parts[i].length;
	return backup_reader_part(l->reader, i, out, msg);
}

/* ---- Records ---- */

int backup_record_cmp(
    const struct backup_record *a, const struct backup_record *b)
{
	if (a->db != b->db)
		return a->db == STORE_TENANT ? -1 : 1;
	return tally_bytes_cmp(a->key, b->key);
}

static int link_advance(
    struct backup_chain *c, struct link *l, struct tally_errmsg *msg)
{
	int rc;

	l->is_consumed = false;
	l->record.key.len = 0;
	if (!l->in.left) {
		if (l->next_part == l->record_parts) {
			backup_reader_release(l->reader);
			return 0;
		}
		l->record.db = backup_db_find(l->m->parts[l->next_part].db)->db;
		rc = load_part(c, l, l->next_part++, &l->in, msg);
		if (rc)
			return rc;
	}
	return backup_part_next(&l->in, &l->record.key, &l->record.value);
}

void backup_chain_rewind(struct backup_chain *c)
{
	for (size_t i = 0; i < c->length; i++) {
		c->links[i].next_part = c->links[i].in.left = 0;
		c->links[i].is_consumed = true;
	}
}

/* Consume the smallest key, and return its newest record or tombstone. */
static int merge_step(
    struct backup_chain *c, struct backup_record *out, struct tally_errmsg *msg)
{
	uint32_t holders = 0; /* the links that are at out's key */

	_Static_assert(BACKUP_CHAIN_MAX <= 32, "one bit per link");
	*out = (struct backup_record){.key.len = 0};
	for (size_t i = 0; i < c->length; i++) {
		struct link *l = &c->links[i];
		int order, rc = l->is_consumed ? link_advance(c, l, msg) : 0;

		if (rc)
			return rc;
		if (!l->record.key.len)
			continue;
		order = holders ? backup_record_cmp(&l->record, out) : -1;
		if (order > 0)
			continue;
		holders = (order ? 0 : holders) | UINT32_C(1) << i;
		*out = l->record;
	}
	for (size_t i = 0; i < c->length; i++)
		c->links[i].is_consumed = holders >> i & 1;
	return 0;
}

int backup_chain_next(
    struct backup_chain *c, struct backup_record *out, struct tally_errmsg *msg)
{
	int rc;

	do
		rc = merge_step(c, out, msg);
	while (rc == 0 && c->length > 1 && out->key.len && !out->value.len);
	return rc;
}

static int point_scan(struct recovery_point *p, recovery_record_fn fn,
    void *arg, struct tally_errmsg *msg)
{
	struct backup_chain *c = (struct backup_chain *)p;
	struct backup_record r;
	int rc;

	if (!c->has_state)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s: part %s is corrupt: \"counters\" is not valid",
		    backup_reader_name(backup_chain_last(c)),
		    BACKUP_MANIFEST_NAME);
	backup_chain_rewind(c);
	while ((rc = backup_chain_next(c, &r, msg)) == 0 && r.key.len) {
		rc = fn(r.db, r.key, r.value, arg);
		if (rc)
			break;
	}
	return rc;
}

/* ---- Chunks ---- */

static int check_chunk(const struct link *l, struct tally_bytes key,
    struct tally_bytes value, struct tally_errmsg *msg)
{
	uint8_t hash[BLOB_HASH_LEN];

	chunk_hash(value, hash);
	if (value.len == 0 || value.len > BLOB_CHUNK ||
	    !tally_bytes_eq(key, tally_bytes(hash, sizeof(hash))))
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s: a blob chunk is corrupt",
		    backup_reader_name(l->reader));
	return 0;
}

static int link_scan_chunks(struct backup_chain *c, struct link *l,
    recovery_chunk_fn fn, void *arg, struct tally_errmsg *msg)
{
	struct tally_bytes key, value;
	struct tally_reader in = {.left = 0};
	int rc = 0;

	for (size_t i = l->record_parts; !rc && i < l->m->part_count; i++) {
		rc = load_part(c, l, i, &in, msg);
		while (rc == 0 && in.left) {
			rc = backup_part_next(&in, &key, &value);
			if (rc == 0)
				rc = check_chunk(l, key, value, msg);
			if (rc == 0)
				rc = fn(key.p, value, arg);
		}
	}
	backup_reader_release(l->reader);
	return rc;
}

int backup_chain_scan_chunks(struct backup_chain *c, size_t first,
    recovery_chunk_fn fn, void *arg, struct tally_errmsg *msg)
{
	int rc = 0;

	for (size_t i = first; rc == 0 && i < c->length; i++)
		rc = link_scan_chunks(c, &c->links[i], fn, arg, msg);
	return rc;
}

static int point_scan_chunks(struct recovery_point *p, recovery_chunk_fn fn,
    void *arg, struct tally_errmsg *msg)
{
	return backup_chain_scan_chunks(
	    (struct backup_chain *)p, 0, fn, arg, msg);
}

/* Load a part for a lookup. Only one backup retains a part meanwhile. */
static int lookup_part(struct backup_chain *c, struct link *l, size_t part,
    struct tally_reader *out, struct tally_errmsg *msg)
{
	for (size_t i = 0; i < c->length; i++)
		if (&c->links[i] != l)
			backup_reader_release(c->links[i].reader);
	return backup_reader_part(l->reader, part, out, msg);
}

/* Fill l->hashes[part] unless that has been done. */
static int index_part(struct backup_chain *c, struct link *l, size_t part,
    struct tally_errmsg *msg)
{
	struct tally_bytes key, value;
	struct tally_reader in;
	struct tally_buf list;
	size_t len;
	int rc;

	if (l->hashes[part])
		return 0;
	tally_buf_init(&list, BACKUP_PART_RAW_MAX);
	rc = lookup_part(c, l, part, &in, msg);
	while (rc == 0 && in.left) {
		rc = backup_part_next(&in, &key, &value);
		if (rc == 0 && key.len != BLOB_HASH_LEN)
			rc = check_chunk(l, key, value, msg);
		if (rc == 0)
			tally_buf_put(&list, key.p, key.len);
	}
	if (rc == 0 && list.err)
		rc = tally_fail(msg, list.err, "%s", tally_err_text(list.err));
	if (rc == 0)
		l->hashes[part] = tally_buf_take(&list, &len);
	tally_buf_fini(&list);
	return rc;
}

/* Find the part that holds a chunk by bisection. Sets *out to part_count if
 * this backup does not have the chunk. */
static int find_part(struct backup_chain *c, struct link *l,
    const uint8_t *hash, size_t *out, struct tally_errmsg *msg)
{
	size_t low = l->record_parts, high = l->m->part_count;

	*out = high;
	while (low < high) {
		size_t mid = low + (high - low) / 2;
		int rc = index_part(c, l, mid, msg);

		if (rc)
			return rc;
		if (chunk_among(l->hashes[mid],
			(size_t)l->m->parts[mid].entries, hash)) {
			*out = mid;
			break;
		}
		if (memcmp(hash, l->hashes[mid], BLOB_HASH_LEN) < 0)
			high = mid;
		else
			low = mid + 1;
	}
	return 0;
}

static int point_get_chunk(struct recovery_point *p, const uint8_t *hash,
    uint8_t *buf, uint32_t *out_len, struct tally_errmsg *msg)
{
	struct backup_chain *c = (struct backup_chain *)p;
	char hex[BLOB_HEX_LEN + 1];

	for (size_t i = c->length; i-- > 0;) {
		struct link *l = &c->links[i];
		struct tally_reader in = {.left = 0};
		struct tally_bytes key, value;
		size_t part;
		int rc = find_part(c, l, hash, &part, msg);

		if (rc == 0 && part < l->m->part_count)
			rc = lookup_part(c, l, part, &in, msg);
		if (rc)
			return rc;
		while (in.left && backup_part_next(&in, &key, &value) == 0) {
			if (memcmp(key.p, hash, BLOB_HASH_LEN) != 0)
				continue;
			rc = check_chunk(l, key, value, msg);
			if (rc == 0) {
				memcpy(buf, value.p, value.len);
				*out_len = (uint32_t)value.len;
			}
			return rc;
		}
	}
	blob_hex(hash, hex);
	return tally_fail(msg, TALLY_ENOTFOUND,
	    "backup %s does not contain blob chunk %s", p->name, hex);
}

/* ---- Opening ---- */

void backup_chain_close(struct backup_chain *c)
{
	if (!c)
		return;
	for (struct link *l = c->links; l < c->links + c->length; l++) {
		for (size_t i = 0; i < l->m->part_count; i++)
			free(l->hashes[i]);
		free(l->hashes);
		backup_reader_close(l->reader);
	}
	object_store_close(c->store);
	free(c);
}

void backup_chain_adopt(struct backup_chain *c, struct object_store *store)
{
	c->store = store;
}

static void point_close(struct recovery_point *p)
{
	backup_chain_close((struct backup_chain *)p);
}

/* Check that the databases are known and in the order of a scan. */
static bool has_known_databases(const struct backup_manifest *m)
{
	size_t i = 0;

	for (size_t db = 0; db < BACKUP_DB_COUNT; db++)
		i += i < m->database_count &&
		     strcmp(m->databases[i].name, backup_dbs[db].name) == 0;
	i += i < m->database_count &&
	     strcmp(m->databases[i].name, BACKUP_CHUNK_DB) == 0;
	return i == m->database_count;
}

/* Open a backup and insert it at position `at`. */
static int insert_link(struct backup_chain *c, size_t at,
    struct object_store *store, const char *name, struct tally_errmsg *msg)
{
	struct link l = {.reader = NULL};
	int rc;

	if (c->length == BACKUP_CHAIN_MAX)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s: the chain has more than %d backups", name,
		    BACKUP_CHAIN_MAX);
	rc = backup_reader_open_at(store, name, c->key, &l.reader, msg);
	if (rc)
		return rc;
	l.m = backup_reader_manifest(l.reader);
	if (!has_known_databases(l.m)) {
		backup_reader_close(l.reader);
		return tally_fail(msg, TALLY_EVERSION,
		    "%s: contains an unknown database; use a newer version of "
		    "tally",
		    name);
	}
	while (l.record_parts < l.m->part_count &&
	       backup_db_find(l.m->parts[l.record_parts].db))
		l.record_parts++;
	l.hashes = tally_alloc((l.m->part_count + 1) * sizeof(*l.hashes));
	memmove(c->links + at + 1, c->links + at, (c->length - at) * sizeof(l));
	c->links[at] = l;
	c->length++;
	return 0;
}

/* An encrypted backup must not rest on data that is not authenticated. */
static int check_parent(const struct link *parent, struct tally_errmsg *msg)
{
	const struct backup_manifest *a = parent->m, *b = parent[1].m;

	if (strcmp(a->id, b->parent) != 0 || strcmp(a->tenant, b->tenant) ||
	    strcmp(a->cluster_id, b->cluster_id) != 0 ||
	    a->is_encrypted != b->is_encrypted)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s is not the parent of backup %s",
		    backup_reader_name(parent->reader), b->id);
	return 0;
}

/* Describe the last backup in c->point. */
static void describe_point(struct backup_chain *c)
{
	const struct link *l = &c->links[c->length - 1];

	(void)snprintf(c->point.name, sizeof(c->point.name), "%s", l->m->id);
	backup_manifest_ancestry(l->m, &c->point.ancestry);
	c->has_state = backup_manifest_state(l->m, &c->point.state) == 0;
}

/* Open `name` and its ancestors, which are named dir + ID + "/data". */
static int open_chain(struct object_store *store, const char *name,
    const char *dir, struct crypt_key *key, struct backup_progress *progress,
    struct backup_chain **out, struct tally_errmsg *msg)
{
	struct backup_chain *c = tally_new(struct backup_chain);
	int rc;

	c->point = (struct recovery_point){.scan = point_scan,
	    .get_chunk = point_get_chunk,
	    .scan_chunks = point_scan_chunks,
	    .close = point_close};
	c->key = key;
	c->progress = progress;
	rc = insert_link(c, 0, store, name, msg);
	while (rc == 0 && *c->links[0].m->parent) {
		const struct backup_manifest *child = c->links[0].m;
		char *parent = tally_format("%s%s/data", dir, child->parent);

		rc = insert_link(c, 0, store, parent, msg);
		if (rc == TALLY_ENOTFOUND)
			rc = tally_fail(msg, TALLY_ECORRUPT,
			    "backup %s is incremental, and its parent %s is "
			    "missing; use a directory or bucket that holds the "
			    "whole chain",
			    child->id, child->parent);
		if (rc == 0)
			rc = check_parent(c->links, msg);
		free(parent);
	}
	if (rc == 0)
		describe_point(c);
	if (rc)
		backup_chain_close(c);
	else
		*out = c;
	return rc;
}

/* Return the length of path up to and including its last slash. */
static int dir_len(const char *path)
{
	const char *slash = strrchr(path, '/');

	return slash ? (int)(slash - path) + 1 : 0;
}

int backup_chain_open(struct object_store *store, const char *id,
    struct crypt_key *key, struct backup_progress *progress,
    struct backup_chain **out, struct tally_errmsg *msg)
{
	char *name = tally_format("%s/data", id);
	char *dir = tally_format("%.*s", dir_len(id), id);
	int rc = open_chain(store, name, dir, key, progress, out, msg);

	free(name);
	free(dir);
	return rc;
}

int backup_chain_open_file(const char *path, struct crypt_key *key,
    struct backup_progress *progress, struct backup_chain **out,
    struct tally_errmsg *msg)
{
	char *dir = tally_format("%.*s../", dir_len(path), path);
	int rc = open_chain(NULL, path, dir, key, progress, out, msg);

	free(dir);
	return rc;
}

int backup_chain_extend(
    struct backup_chain *c, const char *path, struct tally_errmsg *msg)
{
	int rc = insert_link(c, c->length, NULL, path, msg);

	if (rc == 0)
		rc = check_parent(&c->links[c->length - 2], msg);
	if (rc == 0)
		describe_point(c);
	return rc;
}

struct recovery_point *backup_chain_point(struct backup_chain *c)
{
	const char *tenant =
	    backup_reader_manifest(backup_chain_last(c))->tenant;

	c->point.tenant = *tenant ? tenant : NULL;
	return &c->point;
}

struct backup_reader *backup_chain_last(const struct backup_chain *c)
{
	return c->links[c->length - 1].reader;
}

uint64_t backup_chain_bytes(const struct backup_chain *c)
{
	uint64_t bytes = 0;

	for (size_t i = 0; i < c->length; i++)
		bytes += c->links[i].m->bytes;
	return bytes;
}

size_t backup_chain_length(const struct backup_chain *c)
{
	return c->length;
}
