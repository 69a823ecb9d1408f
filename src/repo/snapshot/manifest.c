// SPDX-License-Identifier: Apache-2.0
/* Encodes manifests, and stores the verdicts on a backup beside them. */
#include <config.h>

#include "repo/snapshot/manifest_priv.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "repo/tar/tar.h"
#include "base/text.h"
#include "wire/replication/cmd.h"

#define MANIFEST_FILE "manifest"
#define ERROR_FILE "corrupt"
#define DIGEST_FILE "digest"

enum {
	BACKUP_FORMAT = 3,
	MANIFEST_MAX = 64 << 20,
	ID_TIME_LEN = 16,
	ID_COUNTERS = 1000000,
	/* IDs start with a 2, so that they can be listed by prefix. */
	ID_EARLIEST_S = 946684800,
};

const char *backup_state_name(const struct manifest *m)
{
	static const char *const names[] = {
	    "complete", "corrupt", "unreadable"};

	return m->is_refused_plaintext ? "not encrypted" : names[m->status];
}

bool backup_id_valid(const char *id)
{
	static const char form[] = "00000000T000000Z-000000";

	for (size_t i = 0; i < BACKUP_ID_LEN; i++)
		if (form[i] == '0' ? id[i] < '0' || id[i] > '9'
				   : id[i] != form[i])
			return false;
	return !id[BACKUP_ID_LEN];
}

tally_nsec backup_id_time(const char *id)
{
	struct tm tm = {0};
	const time_t s = strptime(id, "%Y%m%dT%H%M%S", &tm) ? timegm(&tm) : 0;

	if (s < 0)
		return 0;
	return s < INT64_MAX / NS_PER_S ? s * NS_PER_S : INT64_MAX;
}

void backup_id_next(const char *after, tally_nsec now_ns, unsigned rank,
    unsigned members, char out[BACKUP_ID_LEN + 1])
{
	time_t now = now_ns / NS_PER_S < ID_EARLIEST_S ? ID_EARLIEST_S
						       : now_ns / NS_PER_S;
	unsigned long counter =
	    *after ? strtoul(after + ID_TIME_LEN + 1, NULL, 10) : 0;
	char stamp[ID_TIME_LEN + 1];
	struct tm tm = {0};

	if (*after && strptime(after, "%Y%m%dT%H%M%S", &tm) &&
	    timegm(&tm) > now)
		now = timegm(&tm);
	do {
		if (++counter < ID_COUNTERS)
			continue;
		counter = 1;
		now++;
	} while (members && counter % members != rank % members);
	(void)strftime(
	    stamp, sizeof(stamp), "%Y%m%dT%H%M%SZ", gmtime_r(&now, &tm));
	(void)snprintf(
	    out, BACKUP_ID_LEN + 1, "%s-%06lu", stamp, counter % ID_COUNTERS);
}

int backup_label_check(const char *label, struct tally_errmsg *msg)
{
	bool is_valid = tally_utf8_valid(tally_bytes_str(label));

	if (strlen(label) > BACKUP_LABEL_MAX)
		return tally_fail(msg, TALLY_EINVAL,
		    "the label is longer than %d bytes", BACKUP_LABEL_MAX);
	for (const char *p = label; *p; p++)
		is_valid &= (unsigned char)*p >= ' ' && *p != 0x7f;
	return is_valid
		   ? 0
		   : tally_fail(msg, TALLY_EINVAL,
			 "the label must be UTF-8 without control characters");
}

bool manifest_is_of(const struct manifest *m, const uint8_t *cluster)
{
	return m->is_trusted &&
	       memcmp(m->timeline.cluster, cluster, STORE_CLUSTER_ID_LEN) == 0;
}

void manifest_put_state_hash(const struct manifest *m, struct json_writer *w)
{
	uint8_t hash[STATE_HASH_LEN];

	state_hash_encode(&m->state.hash, hash);
	json_hex(w, "state_hash",
	    m->is_old ? tally_bytes(m->old_hash, sizeof(m->old_hash))
		      : tally_bytes(hash, sizeof(hash)));
}

void manifest_put_json(const struct manifest *m, struct json_writer *w)
{
	json_str(w, "id", m->id);
	json_str(w, "label", m->label);
	json_str(w, "state", backup_state_name(m));
	if (m->status != BACKUP_COMPLETE)
		json_str(w, "error", m->error.text);
	if (timeline_is_sealed(&m->timeline))
		json_bool(w, "encrypted", true);
	json_str(w, "timeline_id", timeline_name(&m->timeline).s);
	if (!m->is_trusted)
		return;
	if (*m->parent) {
		json_bool(w, "incremental", true);
		json_str(w, "parent", m->parent);
	}
	if (*m->tenant)
		json_str(w, "tenant", m->tenant);
	json_time(w, "created", m->created_ns);
	json_u64(w, "revision", m->state.revision);
	json_u64(w, "index", m->state.applied_index);
	json_u64(w, "term", m->state.applied_term);
	json_u64(w, "entries", m->state.entries);
	json_u64(w, "bytes", m->state.bytes);
	json_u64(w, "size", m->size);
	json_u64(w, "added_bytes", m->added_bytes);
	if (m->has_digest) {
		json_hex(
		    w, "data_hash", tally_bytes(m->data_hash, BACKUP_HASH_LEN));
		json_hex(w, "sha256", tally_bytes(m->sha256, BACKUP_HASH_LEN));
	}
	manifest_put_state_hash(m, w);
	json_str(w, "cluster_id", repo_cluster_hex(m->timeline.cluster).s);
	if (m->ancestry.count) {
		json_str(w, "parent_cluster_id",
		    repo_cluster_hex(m->ancestry.items[0]).s);
		json_u64(
		    w, "fork_revision", store_ancestor_last(&m->ancestry, 0));
	}
	json_u64(w, "format", BACKUP_FORMAT);
	json_str(w, "compression", "zstd");
}

/* --- names */

struct repo_name backup_file_name(const char *id, const char *file)
{
	struct repo_name name;

	(void)snprintf(
	    name.s, sizeof(name.s), "%.*s/%s", BACKUP_ID_LEN, id, file);
	return name;
}

struct repo_name manifest_data_name(const struct manifest *m)
{
	struct repo_name name;

	if (!m->is_bare)
		return backup_file_name(m->id, "data");
	(void)snprintf(
	    name.s, sizeof(name.s), MANIFEST_BARE_FILES "%s.backup", m->id);
	return name;
}

struct repo_name manifest_name(const struct manifest *m)
{
	struct repo_name name;

	if (m->is_bare)
		return manifest_data_name(m);
	if (!m->is_base)
		return backup_file_name(
		    m->id, m->is_file ? "manifest.json" : MANIFEST_FILE);
	(void)snprintf(name.s, sizeof(name.s), MANIFEST_BASES "%.100s",
	    repo_name(&m->timeline, "%s", m->id).s);
	return name;
}

bool manifest_parse_name(const char *name, struct manifest *out)
{
	const char *id = name;

	*out = (struct manifest){.is_base = strncmp(name, MANIFEST_BASES,
						strlen(MANIFEST_BASES)) == 0};
	if (out->is_base)
		id = repo_parse_timeline(
		    name + strlen(MANIFEST_BASES), &out->timeline);
	out->is_bare =
	    !strncmp(name, MANIFEST_BARE_FILES, strlen(MANIFEST_BARE_FILES));
	if (out->is_bare)
		id = name + strlen(MANIFEST_BARE_FILES);
	if (!id || strlen(id) < BACKUP_ID_LEN)
		return false;
	memcpy(out->id, id, BACKUP_ID_LEN);
	out->is_file = out->is_bare ||
		       (!out->is_base &&
			   strcmp(id + BACKUP_ID_LEN, "/manifest.json") == 0);
	return backup_id_valid(out->id) &&
	       strcmp(manifest_name(out).s, name) == 0;
}

/* --- the encoding */

static void put_counted(struct tally_buf *out, struct tally_bytes bytes)
{
	tally_buf_le32(out, (uint32_t)bytes.len);
	tally_buf_put(out, bytes.p, bytes.len);
}

static struct tally_bytes get_counted(struct tally_reader *in)
{
	return rd_bytes(in, rd_le32(in));
}

static void get_text(struct tally_reader *in, char *out, size_t size)
{
	const struct tally_bytes text = get_counted(in);

	*out = '\0';
	if (text.len >= size || (text.len && memchr(text.p, 0, text.len)))
		in->bad = true;
	else if (text.len)
		(void)snprintf(
		    out, size, "%.*s", (int)text.len, (const char *)text.p);
}

void manifest_encode(
    const struct manifest *m, struct tally_bytes known, struct tally_buf *out)
{
	uint8_t state[STORE_STATE_LEN];

	store_state_encode(&m->state, state);
	tally_buf_le64(out, (uint64_t)m->created_ns);
	tally_buf_le64(out, m->page_bytes);
	tally_buf_le64(out, m->added_bytes);
	tally_buf_le64(out, m->member_bytes);
	tally_buf_le64(out, m->lost_chunks);
	tally_buf_le64(out, m->limits);
	put_counted(out, tally_bytes(state, sizeof(state)));
	put_counted(out, store_ancestry_bytes(&m->ancestry));
	put_counted(out, tally_bytes_str(m->label));
	put_counted(out, tally_bytes_str(m->parent));
	put_counted(out, tally_bytes_str(m->tenant));
	put_counted(out, known);
	for (size_t i = 0; i < m->layer_count; i++)
		chunk_ref_encode(&m->layers[i], out);
}

static bool has_valid_names(const struct manifest *m)
{
	if (backup_label_check(m->label, NULL))
		return false;
	if (*m->parent && !backup_id_valid(m->parent))
		return false;
	return !*m->tenant ||
	       !tally_path_check_tenant(tally_bytes_str(m->tenant));
}

/* The items of 0.13.0 have no branch. */
static void decode_old_ancestry(
    struct tally_bytes in, struct store_ancestry *out)
{
	const size_t len = STORE_CLUSTER_ID_LEN + 8;

	out->count = 0;
	for (size_t i = in.len / len; i-- > 0;)
		store_ancestry_add(out, in.p + i * len,
		    get_le64(in.p + i * len + STORE_CLUSTER_ID_LEN),
		    STORE_BRANCH_LAST);
}

/* The counters of 0.13.0 differ in the length of the hash. */
static int decode_old_state(struct tally_bytes in, struct manifest *m)
{
	enum {
		AT_HASH = 88,
		AT_REST = AT_HASH + BACKUP_HASH_LEN,
		REST_LEN = 8
	};
	uint8_t state[STORE_STATE_LEN] = {0};

	if (in.len != AT_REST + REST_LEN)
		return TALLY_ECORRUPT;
	memcpy(state, in.p, AT_HASH);
	memcpy(m->old_hash, in.p + AT_HASH, BACKUP_HASH_LEN);
	memcpy(state + AT_HASH + STATE_HASH_LEN, in.p + AT_REST, REST_LEN);
	return store_state_decode(tally_bytes(state, sizeof(state)), &m->state);
}

int manifest_decode(
    struct tally_bytes bytes, struct manifest *m, struct tally_bytes *out_known)
{
	struct tally_reader in = tally_reader(bytes.p, bytes.len);
	struct tally_bytes state, ancestry;

	m->created_ns = (tally_nsec)rd_le64(&in);
	m->page_bytes = rd_le64(&in);
	m->added_bytes = rd_le64(&in);
	m->member_bytes = rd_le64(&in);
	m->lost_chunks = rd_le64(&in);
	m->limits = rd_le64(&in);
	state = get_counted(&in);
	ancestry = get_counted(&in);
	get_text(&in, m->label, sizeof(m->label));
	get_text(&in, m->parent, sizeof(m->parent));
	get_text(&in, m->tenant, sizeof(m->tenant));
	*out_known = get_counted(&in);
	for (m->layer_count = 0;
	     !in.bad && in.left && m->layer_count < MANIFEST_LAYERS_MAX;)
		chunk_ref_decode(&in, &m->layers[m->layer_count++]);
	if (in.bad || in.left || !m->layer_count || m->created_ns < 0)
		return TALLY_ECORRUPT;
	/* The last string must be terminated. */
	if (out_known->len && out_known->p[out_known->len - 1])
		return TALLY_ECORRUPT;
	if (!has_valid_names(m))
		return TALLY_ECORRUPT;
	if (m->is_old) {
		decode_old_ancestry(ancestry, &m->ancestry);
		return decode_old_state(state, m);
	}
	store_ancestry_decode(ancestry, &m->ancestry);
	return store_state_decode(state, &m->state);
}

/* --- reading and deleting */

void manifest_distrust(
    struct manifest *m, int err, const struct tally_errmsg *why)
{
	struct manifest out = {.is_base = m->is_base,
	    .is_file = m->is_file,
	    .is_bare = m->is_bare,
	    .timeline = m->timeline,
	    .stored_size = m->stored_size,
	    .status =
		err == TALLY_ECORRUPT ? BACKUP_CORRUPT : BACKUP_UNREADABLE,
	    .error = *why};

	memcpy(out.id, m->id, sizeof(out.id));
	*m = out;
}

int manifest_load(struct repo *r, struct manifest *m, struct tally_buf *known,
    struct tally_errmsg *msg)
{
	const struct repo_name name = manifest_name(m);
	struct tally_errmsg why = {""};
	struct tally_bytes names = {NULL, 0};
	struct frame_head head;
	struct tally_buf raw = tally_buf(MANIFEST_MAX);
	int err;

	err = repo_get(r, m->is_base ? &m->timeline : NULL, name.s, &raw, &why);
	m->stored_size = r->stored.len;
	/* A corrupt head must not assign the backup to another timeline. */
	if ((!err || err == TALLY_EAUTH) &&
	    !frame_peek(tally_buf_bytes(&r->stored), &head)) {
		m->is_old = head.version == FRAME_VERSION_OLD;
		if (!m->is_base)
			m->timeline = head.timeline;
	}
	if (!err && manifest_decode(tally_buf_bytes(&raw), m, &names))
		err = tally_fail(&why, TALLY_ECORRUPT,
		    "%s is corrupt: it is malformed", name.s);
	if (!err && m->state.log_format > cmd_version_max())
		err = tally_fail(&why, TALLY_EVERSION,
		    "%s was written by a later version", name.s);
	if (!err && known)
		tally_buf_put(known, names.p, names.len);
	tally_buf_fini(&raw);
	m->is_trusted = !err;
	m->branch = err ? 0 : repo_branch_of(r, &m->timeline);
	m->size = tar_file_bytes(m);
	if (!repo_is_untrusted(err))
		return err ? tally_fail(msg, err, "%s", why.text) : 0;
	manifest_distrust(m, err, &why);
	m->is_refused_plaintext =
	    err == TALLY_EAUTH && !timeline_is_sealed(&m->timeline);
	return 0;
}

int manifest_delete(
    struct repo *r, const struct manifest *m, struct tally_errmsg *msg)
{
	static const char *const files[] = {
	    DIGEST_FILE, ERROR_FILE, "data", "status"};
	const size_t count = m->is_file ? 4 : 2;
	int err = repo_delete(r, &m->timeline, manifest_name(m).s, msg);

	if (m->is_base || m->is_bare)
		return err;
	for (size_t i = 0; !err && i < count; i++)
		err = object_delete(
		    r->objects, backup_file_name(m->id, files[i]).s, msg);
	return err;
}

/* --- verdicts */

static int put_verdict(struct repo *r, const struct manifest *m,
    const char *file, struct tally_bytes raw, struct tally_errmsg *msg)
{
	struct timeline_id t;
	int err = repo_own_timeline(r, m->timeline.cluster, &t, msg);

	return err ? err
		   : repo_put(r, &t, backup_file_name(m->id, file).s, raw, msg);
}

/* raw is empty if there is no verdict that can be trusted. */
static int get_verdict(struct repo *r, const struct manifest *m,
    const char *file, struct tally_buf *raw, struct tally_errmsg *msg)
{
	int err = repo_get(r, NULL, backup_file_name(m->id, file).s, raw, msg);

	if (err)
		tally_buf_reset(raw);
	return err == TALLY_ENOTFOUND || repo_is_untrusted(err) ? 0 : err;
}

int manifest_put_error(
    struct repo *r, struct manifest *m, struct tally_errmsg *msg)
{
	char raw[1 + sizeof(m->error.text)];
	int err;

	(void)snprintf(raw, sizeof(raw), "%c%s",
	    m->is_error_of_object ? 'o' : 's', m->error.text);
	err = m->status == BACKUP_COMPLETE
		  ? object_delete(
			r->objects, backup_file_name(m->id, ERROR_FILE).s, msg)
		  : put_verdict(r, m, ERROR_FILE, tally_bytes_str(raw), msg);
	if (!err)
		m->is_error_stored = m->status != BACKUP_COMPLETE;
	return err;
}

int manifest_get_error(
    struct repo *r, struct manifest *m, struct tally_errmsg *msg)
{
	struct tally_buf raw;
	int err;

	tally_buf_init(&raw, 1 + sizeof(m->error.text));
	err = get_verdict(r, m, ERROR_FILE, &raw, msg);
	if (raw.len) {
		m->status = BACKUP_CORRUPT;
		m->is_error_stored = true;
		m->is_error_of_object = raw.p[0] == 'o';
		(void)tally_fail(&m->error, 0, "%.*s", (int)raw.len - 1,
		    (const char *)raw.p + 1);
	}
	tally_buf_fini(&raw);
	return err;
}

int manifest_put_digest(
    struct repo *r, const struct manifest *m, struct tally_errmsg *msg)
{
	uint8_t raw[2 * BACKUP_HASH_LEN];

	memcpy(raw, m->sha256, BACKUP_HASH_LEN);
	memcpy(raw + BACKUP_HASH_LEN, m->data_hash, BACKUP_HASH_LEN);
	return put_verdict(
	    r, m, DIGEST_FILE, tally_bytes(raw, sizeof(raw)), msg);
}

int manifest_get_digest(
    struct repo *r, struct manifest *m, struct tally_errmsg *msg)
{
	struct tally_buf raw = tally_buf(2 * BACKUP_HASH_LEN);
	int err;

	err = get_verdict(r, m, DIGEST_FILE, &raw, msg);
	m->has_digest = raw.len == 2 * BACKUP_HASH_LEN;
	if (m->has_digest) {
		memcpy(m->sha256, raw.p, BACKUP_HASH_LEN);
		memcpy(m->data_hash, raw.p + BACKUP_HASH_LEN, BACKUP_HASH_LEN);
	}
	tally_buf_fini(&raw);
	return err;
}
