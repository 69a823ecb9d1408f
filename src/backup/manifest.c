// SPDX-License-Identifier: Apache-2.0
/* Encodes and decodes backup manifests and status files. */
#include <config.h>

#include "backup/manifest.h"

#include <cjson/cJSON.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/text.h"

static const char *const state_names[] = {
    [BACKUP_RUNNING] = "running",
    [BACKUP_COMPLETE] = "complete",
    [BACKUP_FAILED] = "failed",
    [BACKUP_CORRUPT] = "corrupt",
};

const char *backup_state_name(enum backup_state state)
{
	return state_names[state];
}

_Static_assert(2 * STORE_STATE_LEN <= (int)BACKUP_COUNTERS_MAX, "counters");
_Static_assert(STATE_HASH_HEX_LEN <= (int)BACKUP_STATE_HASH_MAX, "hash");

void backup_manifest_set_state(
    struct backup_manifest *m, const struct store_state *st)
{
	uint8_t raw[STORE_STATE_LEN];

	store_state_encode(st, raw);
	(void)sodium_bin2hex(
	    m->counters, sizeof(m->counters), raw, sizeof(raw));
	state_hash_hex(&st->hash, m->state_hash);
	m->revision = st->revision;
	m->index = st->applied_index;
	m->term = st->applied_term;
}

static bool manifest_unhex(const char *hex, uint8_t *out, size_t size)
{
	size_t len;

	return sodium_hex2bin(out, size, hex, strlen(hex), NULL, &len, NULL) ==
		   0 &&
	       len == size;
}

int backup_manifest_state(
    const struct backup_manifest *m, struct store_state *out)
{
	uint8_t raw[STORE_STATE_LEN];

	if (!manifest_unhex(m->counters, raw, sizeof(raw)) ||
	    store_state_decode(tally_bytes(raw, sizeof(raw)), out) != 0 ||
	    !manifest_unhex(m->state_hash, raw, STATE_HASH_LEN))
		return TALLY_ECORRUPT;
	for (size_t i = 0; i < STATE_HASH_LEN / 8; i++)
		out->hash.lane[i] = get_le64(raw + 8 * i);
	return 0;
}

/* A backup that uses no newer feature is readable by older programs. */
static unsigned manifest_format(const struct backup_manifest *m)
{
	return *m->parent || *m->tenant || m->is_encrypted ? 2 : 1;
}

void backup_manifest_fini(struct backup_manifest *m)
{
	free(m->parts);
	m->parts = NULL;
	m->part_count = 0;
}

static bool manifest_only(const char *s, const char *allowed)
{
	return s[strspn(s, allowed)] == '\0';
}

int backup_label_check(const char *label, struct tally_errmsg *msg)
{
	bool ok = tally_utf8_valid(tally_bytes_str(label));

	for (const char *p = label; *p; p++)
		ok = ok && (unsigned char)*p >= ' ' && *p != 0x7f;
	return ok ? 0
		  : tally_fail(msg, TALLY_EINVAL,
			"the label must be UTF-8 without control characters");
}

#define MANIFEST_DIGITS "0123456789"
#define MANIFEST_LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

static bool manifest_name_ok(const char *s)
{
	return *s && manifest_only(s, MANIFEST_DIGITS MANIFEST_LETTERS "._-");
}

int backup_manifest_check(
    const struct backup_manifest *m, struct tally_errmsg *msg)
{
	if (backup_label_check(m->label, msg) != 0)
		return TALLY_EINVAL;
	if (strlen(m->id) != BACKUP_ID_LEN ||
	    !manifest_only(m->id, MANIFEST_DIGITS "TZ-"))
		return tally_fail(msg, TALLY_EINVAL, "invalid backup id");
	if (*m->parent && (strlen(m->parent) != BACKUP_ID_LEN ||
			      !manifest_only(m->parent, MANIFEST_DIGITS "TZ-")))
		return tally_fail(msg, TALLY_EINVAL, "invalid parent id");
	if (*m->tenant && tally_path_check_tenant(tally_bytes_str(m->tenant)))
		return tally_fail(msg, TALLY_EINVAL, "invalid tenant name");
	if (!*m->created || !manifest_only(m->created, MANIFEST_DIGITS "TZ:.-"))
		return tally_fail(msg, TALLY_EINVAL, "invalid creation time");
	if (!manifest_name_ok(m->cluster_id))
		return tally_fail(msg, TALLY_EINVAL, "invalid cluster id");
	if (!*m->state_hash ||
	    !manifest_only(m->state_hash, MANIFEST_DIGITS "abcdef"))
		return tally_fail(msg, TALLY_EINVAL, "invalid state hash");
	if (!manifest_only(m->ancestry, MANIFEST_DIGITS "abcdef"))
		return tally_fail(msg, TALLY_EINVAL, "invalid ancestry");
	if (!manifest_only(m->counters, MANIFEST_DIGITS "abcdef"))
		return tally_fail(msg, TALLY_EINVAL, "invalid counters");
	if (m->revision > BACKUP_NUMBER_MAX || m->index > BACKUP_NUMBER_MAX ||
	    m->term > BACKUP_NUMBER_MAX)
		return tally_fail(msg, TALLY_EINVAL, "number too large");
	return 0;
}

/* ---- Encoding ---- */

static void manifest_put_str(
    struct tally_buf *out, const char *name, const char *value)
{
	tally_buf_printf(out, "\"%s\": ", name);
	tally_json_string(out, tally_bytes_str(value));
}

/* Error messages may be invalid UTF-8: they contain paths and get truncated. */
static void manifest_put_text(
    struct tally_buf *out, const char *name, const char *value)
{
	char text[sizeof(((struct backup_status *)0)->error)];
	size_t len = strnlen(value, sizeof(text) - 1);

	memcpy(text, value, len);
	text[len] = '\0';
	if (!tally_utf8_valid(tally_bytes_str(text)))
		for (size_t i = 0; i < len; i++)
			if ((unsigned char)text[i] >= 0x80)
				text[i] = '?';
	manifest_put_str(out, name, text);
}

static void manifest_put_hash(struct tally_buf *out, const char *name,
    const uint8_t hash[BACKUP_HASH_LEN])
{
	char hex[2 * BACKUP_HASH_LEN + 1];

	(void)sodium_bin2hex(hex, sizeof(hex), hash, BACKUP_HASH_LEN);
	manifest_put_str(out, name, hex);
}

static void manifest_put_databases(
    const struct backup_manifest *m, struct tally_buf *out)
{
	tally_buf_str(out, "  \"databases\": [");
	for (size_t i = 0; i < m->database_count; i++) {
		tally_buf_str(out, i ? ",\n    {" : "\n    {");
		manifest_put_str(out, "name", m->databases[i].name);
		tally_buf_printf(out, ", \"entries\": %" PRIu64 "}",
		    m->databases[i].entries);
	}
	tally_buf_str(out, "],\n");
}

static void manifest_put_parts(
    const struct backup_manifest *m, struct tally_buf *out)
{
	tally_buf_str(out, "  \"parts\": [");
	for (size_t i = 0; i < m->part_count; i++) {
		const struct backup_part *p = &m->parts[i];

		tally_buf_str(out, i ? ",\n    {" : "\n    {");
		manifest_put_str(out, "name", p->name);
		tally_buf_str(out, ", ");
		manifest_put_str(out, "db", p->db);
		tally_buf_printf(out,
		    ", \"offset\": %" PRIu64 ", \"length\": %" PRIu64
		    ", \"raw_length\": %" PRIu64 ", \"entries\": %" PRIu64 ", ",
		    p->offset, p->length, p->raw_length, p->entries);
		manifest_put_hash(out, "hash", p->hash);
		tally_buf_str(out, "}");
	}
	tally_buf_str(out, "]");
}

void backup_manifest_encode(
    const struct backup_manifest *m, struct tally_buf *out)
{
	tally_buf_str(out, "{\n  ");
	manifest_put_str(out, "id", m->id);
	tally_buf_str(out, ",\n  ");
	manifest_put_str(out, "label", m->label);
	tally_buf_str(out, ",\n  ");
	manifest_put_str(out, "state", state_names[m->state]);
	tally_buf_str(out, ",\n  ");
	if (*m->parent) {
		tally_buf_str(out, "\"incremental\": true,\n  ");
		manifest_put_str(out, "parent", m->parent);
		tally_buf_str(out, ",\n  ");
	}
	if (*m->tenant) {
		manifest_put_str(out, "tenant", m->tenant);
		tally_buf_str(out, ",\n  ");
	}
	if (m->is_encrypted)
		tally_buf_str(out, "\"encrypted\": true,\n  ");
	manifest_put_str(out, "created", m->created);
	tally_buf_printf(out,
	    ",\n  \"revision\": %" PRIu64 ",\n  \"index\": %" PRIu64
	    ",\n  \"term\": %" PRIu64 ",\n  \"entries\": %" PRIu64
	    ",\n  \"bytes\": %" PRIu64 ",\n  ",
	    m->revision, m->index, m->term, m->entries, m->bytes);
	if (m->size) {
		tally_buf_printf(out, "\"size\": %" PRIu64 ",\n  ", m->size);
		manifest_put_hash(out, "data_hash", m->data_hash);
		tally_buf_str(out, ",\n  ");
	}
	if (m->size && !sodium_is_zero(m->sha256, sizeof(m->sha256))) {
		manifest_put_hash(out, "sha256", m->sha256);
		tally_buf_str(out, ",\n  ");
	}
	manifest_put_str(out, "state_hash", m->state_hash);
	tally_buf_str(out, ",\n  ");
	manifest_put_str(out, "cluster_id", m->cluster_id);
	tally_buf_str(out, ",\n  ");
	if (*m->ancestry) {
		manifest_put_str(out, "ancestry", m->ancestry);
		tally_buf_str(out, ",\n  ");
	}
	manifest_put_str(out, "counters", m->counters);
	tally_buf_printf(out,
	    ",\n  \"format\": %u,\n  \"compression\": \"zstd\",\n",
	    manifest_format(m));
	manifest_put_databases(m, out);
	manifest_put_parts(m, out);
	tally_buf_str(out, "\n}\n");
}

void backup_status_encode(const struct backup_status *s, struct tally_buf *out)
{
	uint64_t total = s->entries_total;
	uint64_t percent = total ? s->entries_done * 100 / total : 0;

	if (s->state == BACKUP_COMPLETE)
		percent = 100;
	else if (percent > 99)
		percent = 99; /* not verified yet */
	tally_buf_str(out, "{");
	manifest_put_str(out, "id", s->id);
	tally_buf_str(out, ", ");
	manifest_put_str(out, "state", state_names[s->state]);
	tally_buf_printf(out,
	    ", \"entries_done\": %" PRIu64 ", \"entries_total\": %" PRIu64
	    ", \"bytes_written\": %" PRIu64 ", \"percent\": %" PRIu64 ", ",
	    s->entries_done, total, s->bytes_written, percent);
	if (*s->error)
		manifest_put_text(out, "error", s->error);
	else
		tally_buf_str(out, "\"error\": null");
	tally_buf_str(out, "}\n");
}

/* ---- Decoding ---- */

static int manifest_bad(struct tally_errmsg *msg, const char *field)
{
	return tally_fail(
	    msg, TALLY_ECORRUPT, "\"%s\" is missing or not valid", field);
}

/* Parse exactly one JSON object. The caller deletes *out. */
static int manifest_parse(
    struct tally_bytes in, cJSON **out, struct tally_errmsg *msg)
{
	const char *end = NULL;
	cJSON *o;

	o = cJSON_ParseWithLengthOpts((const char *)in.p, in.len, &end, 0);
	while (o && end < (const char *)in.p + in.len &&
	       (*end == '\n' || *end == ' '))
		end++;
	if (!cJSON_IsObject(o) || end != (const char *)in.p + in.len) {
		cJSON_Delete(o);
		return tally_fail(msg, TALLY_ECORRUPT, "not a JSON object");
	}
	*out = o;
	return 0;
}

static int manifest_get_u64(
    const cJSON *o, const char *name, uint64_t *out, struct tally_errmsg *msg)
{
	const cJSON *v = cJSON_GetObjectItemCaseSensitive(o, name);

	if (!cJSON_IsNumber(v) || !(v->valuedouble >= 0) ||
	    v->valuedouble > (double)BACKUP_NUMBER_MAX ||
	    v->valuedouble != (double)(uint64_t)v->valuedouble)
		return manifest_bad(msg, name);
	*out = (uint64_t)v->valuedouble;
	return 0;
}

static int manifest_get_str(const cJSON *o, const char *name, char *out,
    size_t size, struct tally_errmsg *msg)
{
	const cJSON *v = cJSON_GetObjectItemCaseSensitive(o, name);
	size_t len;

	if (!cJSON_IsString(v))
		return manifest_bad(msg, name);
	len = strlen(v->valuestring);
	if (len >= size)
		return manifest_bad(msg, name);
	memcpy(out, v->valuestring, len + 1);
	return 0;
}

static int manifest_get_hash(const cJSON *o, const char *name,
    uint8_t out[BACKUP_HASH_LEN], struct tally_errmsg *msg)
{
	char hex[2 * BACKUP_HASH_LEN + 1];
	int rc = manifest_get_str(o, name, hex, sizeof(hex), msg);

	if (rc)
		return rc;
	if (!manifest_unhex(hex, out, BACKUP_HASH_LEN))
		return manifest_bad(msg, name);
	return 0;
}

static int manifest_get_state(
    const cJSON *o, enum backup_state *out, struct tally_errmsg *msg)
{
	char name[16];
	int rc = manifest_get_str(o, "state", name, sizeof(name), msg);

	if (rc)
		return rc;
	for (size_t i = 0; i < sizeof(state_names) / sizeof(*state_names); i++)
		if (strcmp(name, state_names[i]) == 0) {
			*out = (enum backup_state)i;
			return 0;
		}
	return manifest_bad(msg, "state");
}

/* Return true if an earlier database has the same name as d. */
static bool manifest_has_db(
    const struct backup_manifest *m, const struct backup_database *d)
{
	for (const struct backup_database *e = m->databases; e < d; e++)
		if (strcmp(e->name, d->name) == 0)
			return true;
	return false;
}

static int manifest_get_databases(
    const cJSON *o, struct backup_manifest *out, struct tally_errmsg *msg)
{
	const cJSON *list = cJSON_GetObjectItemCaseSensitive(o, "databases");
	uint64_t entries = 0;
	const cJSON *e;

	if (!cJSON_IsArray(list) ||
	    cJSON_GetArraySize(list) > BACKUP_DATABASES_MAX)
		return manifest_bad(msg, "databases");
	cJSON_ArrayForEach(e, list)
	{
		struct backup_database *d =
		    &out->databases[out->database_count++];
		int rc =
		    manifest_get_str(e, "name", d->name, sizeof(d->name), msg);

		if (rc == 0)
			rc = manifest_get_u64(e, "entries", &d->entries, msg);
		if (rc)
			return rc;
		if (!manifest_name_ok(d->name) || manifest_has_db(out, d))
			return manifest_bad(msg, "databases");
		if (strcmp(d->name, BACKUP_MAIN_DB) == 0)
			entries = d->entries;
	}
	return entries == out->entries ? 0 : manifest_bad(msg, "entries");
}

static int manifest_get_part(
    const cJSON *o, struct backup_part *out, struct tally_errmsg *msg)
{
	int rc = manifest_get_str(o, "name", out->name, sizeof(out->name), msg);

	if (rc == 0)
		rc = manifest_get_str(o, "db", out->db, sizeof(out->db), msg);
	if (rc == 0)
		rc = manifest_get_u64(o, "offset", &out->offset, msg);
	if (rc == 0)
		rc = manifest_get_u64(o, "length", &out->length, msg);
	if (rc == 0)
		rc = manifest_get_u64(o, "raw_length", &out->raw_length, msg);
	if (rc == 0)
		rc = manifest_get_u64(o, "entries", &out->entries, msg);
	if (rc == 0)
		rc = manifest_get_hash(o, "hash", out->hash, msg);
	return rc;
}

static int manifest_get_parts(
    const cJSON *o, struct backup_manifest *out, struct tally_errmsg *msg)
{
	const cJSON *list = cJSON_GetObjectItemCaseSensitive(o, "parts");
	const cJSON *e;
	int n = cJSON_GetArraySize(list);

	if (!cJSON_IsArray(list) || n > BACKUP_PARTS_MAX)
		return manifest_bad(msg, "parts");
	out->parts = tally_try_alloc((size_t)n * sizeof(*out->parts));
	if (!out->parts)
		return tally_fail(
		    msg, TALLY_ENOMEM, "%s", tally_err_text(TALLY_ENOMEM));
	memset(out->parts, 0, (size_t)n * sizeof(*out->parts));
	cJSON_ArrayForEach(e, list)
	{
		int rc =
		    manifest_get_part(e, &out->parts[out->part_count++], msg);

		if (rc)
			return rc;
	}
	return 0;
}

/* Check that the parts match the databases in order and entry counts. */
static int manifest_check_parts(
    const struct backup_manifest *m, struct tally_errmsg *msg)
{
	size_t part = 0;

	for (size_t i = 0; i < m->database_count; i++) {
		const struct backup_database *d = &m->databases[i];
		uint64_t entries = 0;

		while (part < m->part_count &&
		       strcmp(m->parts[part].db, d->name) == 0)
			entries += m->parts[part++].entries;
		if (entries != d->entries)
			return manifest_bad(msg, "parts");
	}
	return part == m->part_count ? 0 : manifest_bad(msg, "parts");
}

static int manifest_get_strings(
    const cJSON *o, struct backup_manifest *out, struct tally_errmsg *msg)
{
	int rc = manifest_get_str(o, "id", out->id, sizeof(out->id), msg);

	if (rc == 0)
		rc = manifest_get_str(
		    o, "label", out->label, sizeof(out->label), msg);
	if (rc == 0)
		rc = manifest_get_str(
		    o, "created", out->created, sizeof(out->created), msg);
	if (rc == 0)
		rc = manifest_get_str(o, "cluster_id", out->cluster_id,
		    sizeof(out->cluster_id), msg);
	if (rc == 0)
		rc = manifest_get_str(o, "state_hash", out->state_hash,
		    sizeof(out->state_hash), msg);
	if (rc == 0)
		rc = manifest_get_str(
		    o, "counters", out->counters, sizeof(out->counters), msg);
	if (rc == 0)
		rc = manifest_get_state(o, &out->state, msg);
	if (rc == 0 && cJSON_HasObjectItem(o, "parent"))
		rc = manifest_get_str(
		    o, "parent", out->parent, sizeof(out->parent), msg);
	if (rc == 0 && cJSON_HasObjectItem(o, "tenant"))
		rc = manifest_get_str(
		    o, "tenant", out->tenant, sizeof(out->tenant), msg);
	if (rc == 0 && cJSON_HasObjectItem(o, "ancestry"))
		rc = manifest_get_str(
		    o, "ancestry", out->ancestry, sizeof(out->ancestry), msg);
	out->is_encrypted = cJSON_IsTrue(cJSON_GetObjectItem(o, "encrypted"));
	return rc;
}

static int manifest_get_numbers(
    const cJSON *o, struct backup_manifest *out, struct tally_errmsg *msg)
{
	int rc = manifest_get_u64(o, "revision", &out->revision, msg);

	if (rc == 0)
		rc = manifest_get_u64(o, "index", &out->index, msg);
	if (rc == 0)
		rc = manifest_get_u64(o, "term", &out->term, msg);
	if (rc == 0)
		rc = manifest_get_u64(o, "entries", &out->entries, msg);
	if (rc == 0)
		rc = manifest_get_u64(o, "bytes", &out->bytes, msg);
	if (rc || !cJSON_HasObjectItem(o, "size"))
		return rc;
	rc = manifest_get_u64(o, "size", &out->size, msg);
	if (rc == 0)
		rc = manifest_get_hash(o, "data_hash", out->data_hash, msg);
	if (rc == 0 && cJSON_HasObjectItem(o, "sha256"))
		rc = manifest_get_hash(o, "sha256", out->sha256, msg);
	return rc;
}

static int manifest_get(
    const cJSON *o, struct backup_manifest *out, struct tally_errmsg *msg)
{
	char compression[16];
	uint64_t format;
	int rc = manifest_get_u64(o, "format", &format, msg);

	if (rc)
		return rc;
	if (format > BACKUP_FORMAT)
		return tally_fail(msg, TALLY_EVERSION,
		    "backup format %" PRIu64 " is newer than this program",
		    format);
	rc = manifest_get_str(
	    o, "compression", compression, sizeof(compression), msg);
	if (rc)
		return rc;
	if (strcmp(compression, "zstd") != 0)
		return manifest_bad(msg, "compression");
	rc = manifest_get_strings(o, out, msg);
	if (rc == 0 && format != manifest_format(out))
		rc = manifest_bad(msg, "format");
	if (rc == 0)
		rc = manifest_get_numbers(o, out, msg);
	if (rc == 0 && backup_manifest_check(out, msg) != 0)
		rc = TALLY_ECORRUPT;
	if (rc == 0)
		rc = manifest_get_databases(o, out, msg);
	if (rc == 0)
		rc = manifest_get_parts(o, out, msg);
	if (rc == 0)
		rc = manifest_check_parts(out, msg);
	return rc;
}

int backup_manifest_decode(struct tally_bytes in, struct backup_manifest *out,
    struct tally_errmsg *msg)
{
	struct backup_manifest m = {.parts = NULL};
	cJSON *o;
	int rc = manifest_parse(in, &o, msg);

	if (rc)
		return rc;
	rc = manifest_get(o, &m, msg);
	cJSON_Delete(o);
	if (rc) {
		backup_manifest_fini(&m);
		return rc;
	}
	*out = m;
	return 0;
}

static bool manifest_same_parts(
    const struct backup_manifest *a, const struct backup_manifest *b)
{
	if (a->part_count != b->part_count)
		return false;
	for (size_t i = 0; i < a->part_count; i++) {
		const struct backup_part *p = &a->parts[i];
		const struct backup_part *q = &b->parts[i];

		if (strcmp(p->name, q->name) != 0 ||
		    strcmp(p->db, q->db) != 0 || p->offset != q->offset ||
		    p->length != q->length || p->raw_length != q->raw_length ||
		    p->entries != q->entries ||
		    memcmp(p->hash, q->hash, sizeof(p->hash)) != 0)
			return false;
	}
	return true;
}

static bool manifest_same_databases(
    const struct backup_manifest *a, const struct backup_manifest *b)
{
	if (a->database_count != b->database_count)
		return false;
	for (size_t i = 0; i < a->database_count; i++)
		if (strcmp(a->databases[i].name, b->databases[i].name) != 0 ||
		    a->databases[i].entries != b->databases[i].entries)
			return false;
	return true;
}

void backup_manifest_ancestry(
    const struct backup_manifest *m, struct store_ancestry *out)
{
	const size_t len = strlen(m->ancestry) / 2;
	uint8_t raw[sizeof(out->items)];

	out->count = 0;
	if (manifest_unhex(m->ancestry, raw, len))
		store_ancestry_decode(tally_bytes(raw, len), out);
	if (manifest_unhex(m->cluster_id, raw, STORE_CLUSTER_ID_LEN))
		store_ancestry_add(out, raw, m->revision);
}

bool backup_manifest_same(
    const struct backup_manifest *a, const struct backup_manifest *b)
{
	return strcmp(a->id, b->id) == 0 && strcmp(a->label, b->label) == 0 &&
	       strcmp(a->parent, b->parent) == 0 &&
	       strcmp(a->tenant, b->tenant) == 0 &&
	       a->is_encrypted == b->is_encrypted &&
	       strcmp(a->created, b->created) == 0 &&
	       strcmp(a->cluster_id, b->cluster_id) == 0 &&
	       strcmp(a->ancestry, b->ancestry) == 0 &&
	       strcmp(a->state_hash, b->state_hash) == 0 &&
	       strcmp(a->counters, b->counters) == 0 && a->state == b->state &&
	       a->revision == b->revision && a->index == b->index &&
	       a->term == b->term && a->entries == b->entries &&
	       a->bytes == b->bytes && manifest_same_databases(a, b) &&
	       manifest_same_parts(a, b);
}

int backup_status_decode(
    struct tally_bytes in, struct backup_status *out, struct tally_errmsg *msg)
{
	struct backup_status s = {.error = ""};
	cJSON *o;
	int rc = manifest_parse(in, &o, msg);

	if (rc)
		return rc;
	rc = manifest_get_str(o, "id", s.id, sizeof(s.id), msg);
	if (rc == 0)
		rc = manifest_get_state(o, &s.state, msg);
	if (rc == 0)
		rc = manifest_get_u64(o, "entries_done", &s.entries_done, msg);
	if (rc == 0)
		rc =
		    manifest_get_u64(o, "entries_total", &s.entries_total, msg);
	if (rc == 0)
		rc =
		    manifest_get_u64(o, "bytes_written", &s.bytes_written, msg);
	if (rc == 0 &&
	    cJSON_IsString(cJSON_GetObjectItemCaseSensitive(o, "error")))
		rc =
		    manifest_get_str(o, "error", s.error, sizeof(s.error), msg);
	cJSON_Delete(o);
	if (rc == 0)
		*out = s;
	return rc;
}
