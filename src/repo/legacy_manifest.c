// SPDX-License-Identifier: Apache-2.0
/* Decodes the JSON manifest within a legacy backup file. */
#include <config.h>

#include "repo/legacy_priv.h"

#include <cjson/cJSON.h>
#include <stdio.h>

#include "repo/object_priv.h"

#define NUMBER_MAX 0x1p53

/* Return a string, "" if it is absent, or NULL if it has another type. */
static const char *get_string(const cJSON *object, const char *name)
{
	const cJSON *item = cJSON_GetObjectItemCaseSensitive(object, name);

	return item ? cJSON_GetStringValue(item) : "";
}

static bool get_text(
    const cJSON *object, const char *name, char *out, size_t size)
{
	const char *text = get_string(object, name);

	return text && (size_t)snprintf(out, size, "%s", text) < size;
}

static bool get_hex(
    const cJSON *object, const char *name, uint8_t *out, size_t len)
{
	const char *hex = get_string(object, name);

	return hex && strlen(hex) == 2 * len && repo_parse_hex(hex, out, len);
}

/* Return 0 unless it is a positive integer. */
static uint64_t get_count(const cJSON *object, const char *name)
{
	const double value = cJSON_GetNumberValue(
	    cJSON_GetObjectItemCaseSensitive(object, name));

	return value >= 1 && value <= NUMBER_MAX ? (uint64_t)value : 0;
}

/* Through these hashes, a sealed manifest authenticates the whole file. */
static bool get_parts(const cJSON *json, struct legacy_file *f)
{
	static const char *const names[] = {"tenant", "node", "chunk"};
	const cJSON *item, *list = cJSON_GetObjectItem(json, "parts");
	struct legacy_part *p = f->parts;
	unsigned db = 0;

	if (!cJSON_IsArray(list) ||
	    (size_t)cJSON_GetArraySize(list) != f->part_count)
		return false;
	cJSON_ArrayForEach(item, list)
	{
		const char *name = get_string(item, "db");
		uint8_t hash[BACKUP_HASH_LEN];

		while (name && db < LEGACY_DBS && strcmp(name, names[db]) != 0)
			db++;
		p->db = (enum legacy_db)db;
		p->entries = get_count(item, "entries");
		if (!name || db == LEGACY_DBS || !p->entries ||
		    !get_hex(item, "hash", hash, sizeof(hash)) ||
		    memcmp(hash, p->hash, sizeof(hash)) != 0)
			return false;
		f->record_parts += db != LEGACY_CHUNKS;
		p++;
	}
	return true;
}

static bool get_ancestry(const cJSON *json, struct store_ancestry *out)
{
	const char *hex = get_string(json, "ancestry");
	const size_t len = hex ? strlen(hex) / 2 : 0;
	uint8_t raw[sizeof(out->items)];

	if (len > sizeof(raw) || !get_hex(json, "ancestry", raw, len))
		return false;
	store_ancestry_decode(tally_bytes(raw, len), out);
	return true;
}

static bool get_state(const cJSON *json, struct store_state *out)
{
	uint8_t raw[STORE_STATE_LEN];

	if (!get_hex(json, "counters", raw, sizeof(raw)) ||
	    store_state_decode(tally_bytes(raw, sizeof(raw)), out) ||
	    !get_hex(json, "state_hash", raw, STATE_HASH_LEN))
		return false;
	for (size_t i = 0; i < STATE_HASH_LEN / 8; i++)
		out->hash.lane[i] = get_le64(raw + 8 * i);
	return true;
}

/* Return what is missing or invalid, or NULL. */
static const char *get_members(const cJSON *json, struct legacy_file *f)
{
	const uint64_t format = get_count(json, "format");
	const char *created = get_string(json, "created");
	struct manifest *m = &f->manifest;

	if (!cJSON_IsObject(json) || format < 1 || format > 2)
		return "invalid format";
	if (!get_text(json, "id", m->id, sizeof(m->id)) ||
	    !get_text(json, "parent", m->parent, sizeof(m->parent)) ||
	    !backup_id_valid(m->id) ||
	    (*m->parent && !backup_id_valid(m->parent)))
		return "invalid backup ID";
	if (!get_text(json, "label", m->label, sizeof(m->label)) ||
	    backup_label_check(m->label, NULL))
		return "invalid label";
	if (!get_text(json, "tenant", m->tenant, sizeof(m->tenant)) ||
	    (*m->tenant && tally_path_check_tenant(tally_bytes_str(m->tenant))))
		return "invalid tenant name";
	if (!created || !tally_clock_parse(created, &m->created_ns))
		return "invalid creation time";
	if (!get_hex(json, "cluster_id", m->timeline.cluster,
		STORE_CLUSTER_ID_LEN) ||
	    !get_ancestry(json, &m->ancestry))
		return "invalid cluster ID or ancestry";
	if (!get_state(json, &m->state))
		return "invalid counters or state hash";
	return get_parts(json, f) ? NULL : "does not match the index";
}

int legacy_manifest_decode(
    struct legacy_file *f, struct tally_bytes text, struct tally_errmsg *msg)
{
	cJSON *json = cJSON_ParseWithLength((const char *)text.p, text.len);
	const char *fault = get_members(json, f);
	struct manifest *m = &f->manifest;

	cJSON_Delete(json);
	if (fault)
		return legacy_corrupt(f, f->part_count, fault, msg);
	memset(m->timeline.key, f->is_sealed ? 0xff : 0, CRYPT_ID_LEN);
	m->added_bytes = m->size;
	m->is_legacy = m->is_trusted = true;
	return 0;
}
