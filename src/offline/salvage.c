// SPDX-License-Identifier: Apache-2.0
/* Builds a new store from a corrupt store and the intact part of its log. */
#include <config.h>

#include "offline/salvage.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/mem.h"
#include "base/duration.h"
#include "wire/api/units.h"
#include "fsm/fsm.h"
#include "fsm/history/history.h"
#include "fsm/tenant/tenant.h"
#include "store/salvage.h"
#include "wire/record/entry.h"
#include "wire/record/topic.h"

enum {
	SALVAGE_MAP_MIN = 256 << 20,
	SALVAGE_MAP_FACTOR = 4, /* times the size of the store and the log */
	SALVAGE_NAME_MAX = 64,
};

/* Only a restore or recovery takes revisions this high. */
static const uint64_t salvage_jumped = (uint64_t)1 << 40;

struct loss {
	enum store_loss kind;
	enum store_db db;
	struct tally_bytes key; /* owned */
};

struct salvage {
	struct salvage_info info;
	struct store_ancestry ancestry;
	struct tally_path scratch_dir, result_dir;
	struct store *scratch;
	uint64_t map_bytes; /* of both stores */
	struct fsm *fsm;
	char *settings;          /* of the new history, as lines of text */
	struct tally_buf losses; /* array of struct loss; sorted once copied */
	char *tenants[TENANT_ID_MAX + 1]; /* names by id */
};

/* --- the list of affected records */

static struct loss *losses_of(const struct salvage *s, size_t *out_n)
{
	*out_n = s->losses.len / sizeof(struct loss);
	return (struct loss *)(void *)s->losses.p;
}

static void loss_free(struct loss *l)
{
	free((void *)(uintptr_t)l->key.p);
}

static void losses_clear(struct salvage *s)
{
	size_t n;
	struct loss *all = losses_of(s, &n);

	for (size_t i = 0; i < n; i++)
		loss_free(&all[i]);
	tally_buf_reset(&s->losses);
}

static void on_loss(
    enum store_loss kind, enum store_db db, struct tally_bytes key, void *arg)
{
	struct salvage *s = arg;
	struct loss l = {.kind = kind, .db = db};

	if (db == STORE_ENTRY && key.len < ENTRY_KEY_HEAD_LEN)
		return;
	l.key = tally_bytes(tally_memdup(key.p, key.len), key.len);
	tally_buf_put(&s->losses, &l, sizeof(l));
	if (s->losses.err)
		loss_free(&l);
}

static int loss_compare_keys(const void *x, const void *y)
{
	const struct loss *a = x, *b = y;
	const size_t common = a->key.len < b->key.len ? a->key.len : b->key.len;
	int order;

	if (a->db != b->db)
		return (int)a->db - (int)b->db;
	order = memcmp(a->key.p, b->key.p, common);
	return order ? order
		     : (a->key.len > b->key.len) - (a->key.len < b->key.len);
}

/* Sort the list and merge duplicates. A key that is known to have lost its
 * current version is lost even if an older version was found. */
static void losses_sort(struct salvage *s)
{
	size_t n, unique = 0;
	struct loss *all = losses_of(s, &n);

	if (n)
		qsort(all, n, sizeof(*all), loss_compare_keys);
	for (size_t i = 0; i < n; i++) {
		if (!unique || loss_compare_keys(&all[unique - 1], &all[i])) {
			all[unique++] = all[i];
			continue;
		}
		if (all[i].kind == STORE_LOST)
			all[unique - 1].kind = STORE_LOST;
		loss_free(&all[i]);
	}
	s->losses.len = unique * sizeof(*all);
	s->info.named = unique;
}

static bool salvage_is_lost(const struct salvage *s, struct tally_bytes key)
{
	struct loss wanted = {.db = STORE_ENTRY, .key = key};
	size_t n;
	const struct loss *all = losses_of(s, &n);
	const struct loss *l =
	    n ? bsearch(&wanted, all, n, sizeof(*all), loss_compare_keys)
	      : NULL;

	return l && l->kind == STORE_LOST;
}

/* Print a path with its control characters and backslashes in octal. */
static void print_path(FILE *out, struct tally_bytes path)
{
	for (size_t i = 0; i < path.len; i++) {
		if (path.p[i] < ' ' || path.p[i] == 0x7f || path.p[i] == '\\')
			(void)fprintf(out, "\\%03o", path.p[i]);
		else
			(void)fputc(path.p[i], out);
	}
}

static void print_loss(const struct salvage *s, const struct loss *l, FILE *out)
{
	static const char *const spaces[] = {
	    "?", "keys", "cache", "blobs", "events", "api-keys"};
	uint32_t id;

	(void)fputs(l->kind == STORE_LOST ? "lost: " : "uncertain: ", out);
	if (l->db == STORE_TENANT) {
		(void)fputs("the limits of tenant ", out);
		print_path(out, l->key);
		return;
	}
	(void)fprintf(out, "%s/",
	    spaces[l->key.p[0] <= TALLY_SPACE_AUTH ? l->key.p[0] : 0]);
	print_path(out, entry_key_path(l->key));
	id = get_be32(l->key.p + 1);
	if (id <= TENANT_ID_MAX && s->tenants[id] &&
	    strcmp(s->tenants[id], "default") != 0)
		(void)fprintf(out, " (tenant %s)", s->tenants[id]);
}

void salvage_print(const struct salvage *s, FILE *out, uint64_t max)
{
	size_t n;
	const struct loss *all = losses_of(s, &n);

	for (size_t i = 0; i < n && i < max; i++) {
		print_loss(s, &all[i], out);
		(void)fputc('\n', out);
	}
}

/* --- iteration */

typedef int (*record_fn)(struct store_txn *t, struct tally_bytes key,
    struct tally_bytes value, void *arg);

/* Call fn for each record of db whose key starts with prefix. */
static int each_record(struct store_txn *t, enum store_db db,
    struct tally_bytes prefix, record_fn fn, void *arg)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(t, db, &it);

	if (err)
		return err;
	err = prefix.len ? store_iter_seek(it, prefix, &key, &value)
			 : store_iter_first(it, &key, &value);
	while (!err && key.len >= prefix.len &&
	       (!prefix.len || memcmp(key.p, prefix.p, prefix.len) == 0)) {
		err = fn(t, key, value, arg);
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- tenants */

static int on_tenant(struct store_txn *t, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct salvage *s = arg;
	struct fsm_tenant tenant;
	const uint32_t id = fsm_tenant_decode(value, &tenant) ? 0 : tenant.id;

	if (id == 0 || id > TENANT_ID_MAX)
		return TALLY_ECORRUPT;
	if (id >= store_state(t)->next_tenant)
		store_state(t)->next_tenant = id + 1;
	s->tenants[id] = tally_memdup(key.p, key.len);
	return 0;
}

/* Choose a name for a tenant whose record is lost: its own, if it is the only
 * such tenant and the name was readable. */
static void tenant_name(const struct salvage *s, uint32_t id, bool is_only,
    char out[SALVAGE_NAME_MAX + 1])
{
	size_t n;
	const struct loss *all = losses_of(s, &n);

	if (is_only && n && all[n - 1].db == STORE_TENANT)
		(void)snprintf(out, SALVAGE_NAME_MAX + 1, "%.*s",
		    (int)all[n - 1].key.len, (const char *)all[n - 1].key.p);
	else
		(void)snprintf(
		    out, SALVAGE_NAME_MAX + 1, "recovered-%" PRIu32, id);
}

/* An ID without a record and without entries belonged to a deleted tenant. */
static bool is_lost_tenant(struct salvage *s, struct store_txn *t, uint32_t id)
{
	struct store_iter *it;
	int err = TALLY_ENOTFOUND;

	if (s->tenants[id] || store_iter_open(t, STORE_ENTRY, &it))
		return !s->tenants[id];
	for (enum tally_space space = TALLY_SPACE_KEYS;
	     err == TALLY_ENOTFOUND && space <= TALLY_SPACE_AUTH; space++) {
		uint8_t buf[ENTRY_KEY_MAX];
		struct tally_bytes key =
		    entry_key(buf, space, id, tally_bytes(NULL, 0));

		store_iter_limit(it, key);
		err = store_iter_seek(it, key, &key, NULL);
	}
	store_iter_close(it);
	return err != TALLY_ENOTFOUND;
}

/* Recreate lost tenant records, without which their entries are unreachable. */
static int salvage_tenants(struct salvage *s, struct store_txn *t)
{
	const struct tally_bytes none = {NULL, 0};
	uint32_t end, missing = 0;
	int err = each_record(t, STORE_TENANT, none, on_tenant, s);

	end = store_state(t)->next_tenant;
	if (end > TENANT_ID_MAX + 1)
		return TALLY_ECORRUPT;
	for (uint32_t id = 1; id < end; id++)
		missing += is_lost_tenant(s, t, id);
	for (uint32_t id = 1; !err && id < end; id++) {
		uint8_t record[TENANT_RECORD_MAX];
		char name[SALVAGE_NAME_MAX + 1];

		if (!is_lost_tenant(s, t, id))
			continue;
		tenant_name(s, id, missing == 1, name);
		s->tenants[id] = tally_strdup(name);
		on_loss(STORE_LOST, STORE_TENANT, tally_bytes_str(name), s);
		err = store_put(t, STORE_TENANT, tally_bytes_str(name),
		    fsm_tenant_encode(&(struct fsm_tenant){.id = id}, record),
		    none);
	}
	return err;
}

/* --- step 1: copying */

/* A store that is rebuilt from its log also descends from the old cluster, if
 * the file still names it. */
static void add_ancestor(const char *path, struct store_ancestry *a)
{
	struct store_info old;

	(void)!store_verify(path, false, &old, NULL);
	if (!sodium_is_zero(old.cluster_id, sizeof(old.cluster_id)))
		store_ancestry_add(
		    a, old.cluster_id, UINT64_MAX, STORE_BRANCH_LAST);
}

static int salvage_copy(
    struct salvage *s, const char *path, enum salvage_source source)
{
	struct store_salvage copy = {.use_previous = source == SALVAGE_PREVIOUS,
	    .on_loss = on_loss,
	    .arg = s,
	    .is_exact = true,
	    .has_state = true};
	struct store_txn *t = NULL;
	int err = source == SALVAGE_EMPTY
		      ? 0
		      : store_salvage(path, s->scratch, &copy);

	losses_sort(s);
	if (!err)
		err = store_begin_write(s->scratch, &t);
	if (!err)
		err = salvage_tenants(s, t);
	if (err || s->losses.err) {
		store_abort(t);
		return err ? err : s->losses.err;
	}
	s->ancestry = copy.ancestry;
	if (source == SALVAGE_EMPTY)
		add_ancestor(path, &s->ancestry);
	s->info = (struct salvage_info){
	    .index = copy.has_state ? store_state(t)->applied_index : 0,
	    .has_index = copy.has_state,
	    .is_exact = copy.is_exact,
	    .was_restored = store_state(t)->revision >= salvage_jumped,
	    .has_data = copy.has_state || store_state(t)->revision,
	    .oldest_ns = copy.oldest_ns,
	    .lost = copy.missing};
	if (copy.is_exact) /* the hash proves that nothing is uncertain */
		losses_clear(s);
	losses_sort(s);
	return store_commit(t);
}

int salvage_begin(const char *path, enum salvage_source source,
    const char *work_dir, uint64_t log_bytes, struct salvage **out,
    struct tally_errmsg *msg)
{
	struct store_opts opts = {.create = true, .nosync = true};
	struct salvage *s = tally_new(struct salvage);
	struct stat st = {0};
	int err;

	*out = s;
	s->fsm = fsm_new();
	tally_buf_init(&s->losses, SIZE_MAX);
	(void)stat(path, &st);
	s->map_bytes = opts.map_bytes =
	    SALVAGE_MAP_MIN +
	    SALVAGE_MAP_FACTOR * ((uint64_t)st.st_size + log_bytes);
	err = tally_file_join(work_dir, "scratch", &s->scratch_dir, msg);
	if (!err)
		err = tally_file_join(
		    work_dir, SALVAGE_RESULT, &s->result_dir, msg);
	if (!err)
		err = tally_file_remove_tree(NULL, s->scratch_dir.s, msg);
	if (!err)
		err = tally_file_remove_tree(NULL, s->result_dir.s, msg);
	if (!err)
		err = store_open(s->scratch_dir.s, &opts, &s->scratch, msg);
	if (err)
		return err;
	err = salvage_copy(s, path, source);
	return err ? tally_fail(msg, err, "cannot copy %s to %s: %s", path,
			 work_dir, tally_err_text(err))
		   : 0;
}

const struct salvage_info *salvage_info(const struct salvage *s)
{
	return &s->info;
}

void salvage_free(struct salvage *s)
{
	if (!s)
		return;
	losses_clear(s);
	for (size_t id = 0; id <= TENANT_ID_MAX; id++)
		free(s->tenants[id]);
	tally_buf_fini(&s->losses);
	free(s->settings);
	fsm_free(s->fsm);
	if (s->scratch) {
		store_close(s->scratch);
		(void)tally_file_remove_tree(NULL, s->scratch_dir.s, NULL);
	}
	free(s);
}

/* --- step 2: the log */

static void on_result(uint32_t op, struct cmd_result *r, void *arg)
{
	(void)op;
	(void)arg;
	cmd_result_fini(r);
}

int salvage_apply(struct salvage *s, struct tally_bytes entry)
{
	struct store_txn *t = NULL;
	int err = store_begin_write(s->scratch, &t);

	if (!err && entry.len)
		err = fsm_apply(s->fsm, t, entry, on_result, NULL);
	if (err) {
		store_abort(t);
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	}
	err = store_commit(t);
	s->info.index += !err;
	return err;
}

/* --- step 3: loading */

struct loader {
	struct salvage *salvage;
	struct store_load *load;
};

static int on_load_tenant(struct store_txn *t, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct loader *l = arg;

	(void)t;
	return store_load_put(l->load, STORE_TENANT, key, value);
}

static int on_block(struct store_txn *t, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct topic *topic = arg;
	struct entry e;
	int err = entry_decode(value, &e);

	(void)t;
	(void)key;
	if (!err)
		topic->events += topic_count(e.value);
	return err;
}

/* Load a topic with the number of events that remain in it. */
static int load_topic(struct loader *l, struct store_txn *t,
    struct tally_bytes key, struct entry *e)
{
	uint8_t prefix[STORE_KEY_MAX + 1], value[TOPIC_LEN];
	struct tally_buf record = tally_buf(SIZE_MAX);
	struct topic topic;
	int err = topic_decode(e->value, &topic);

	memcpy(prefix, key.p, key.len);
	prefix[key.len] = '/';
	topic.events = 0;
	if (!err)
		err = each_record(t, STORE_ENTRY,
		    tally_bytes(prefix, key.len + 1), on_block, &topic);
	if (err)
		return err;
	topic_encode(&topic, value);
	e->value = tally_bytes(value, sizeof(value));
	entry_encode(e, &record);
	err = record.err ? record.err
			 : store_load_put(l->load, STORE_ENTRY, key,
			       tally_buf_bytes(&record));
	tally_buf_fini(&record);
	return err;
}

static int on_load_entry(struct store_txn *t, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct tally_bytes path = entry_key_path(key), topic;
	bool is_event = key.p[0] == TALLY_SPACE_EVENTS && path.len;
	struct loader *l = arg;
	struct entry e;
	int err = entry_decode(value, &e);

	/* The log may have recreated a lost key from a wrong prior value. */
	if (err || key.p[0] == TALLY_SPACE_CACHE ||
	    salvage_is_lost(l->salvage, key))
		return err;
	if (is_event && e.kind != TALLY_KIND_DIR) {
		struct tally_bytes parent = tally_bytes(
		    key.p, ENTRY_KEY_HEAD_LEN + tally_path_parent(path));

		err = store_get(t, STORE_ENTRY, parent, &topic);
		if (err || salvage_is_lost(l->salvage, parent))
			return err == TALLY_ENOTFOUND ? 0 : err;
	}
	l->salvage->info.entries++;
	return is_event && e.kind == TALLY_KIND_DIR
		   ? load_topic(l, t, key, &e)
		   : store_load_put(l->load, STORE_ENTRY, key, value);
}

/* The settings of the history pass from the scratch store to the new one. */
struct settings {
	struct store_txn *to;
	FILE *report;
};

static int copy_limits(struct store_txn *t, const struct settings *s)
{
	struct history_state state = history_state_new(
	    store_state(s->to)->revision, tally_clock_real_ns());
	struct history_window old;
	struct tally_buf record = tally_buf(SIZE_MAX);
	int err = history_window(t, 0, &old);

	if (err)
		return err;
	state.max_age_s = old.state.max_age_s;
	state.max_bytes = old.state.max_bytes;
	(void)fprintf(s->report, "  limits: %s, %s\n",
	    tally_duration_format((double)state.max_age_s).text,
	    units_bytes((double)state.max_bytes).text);
	history_state_encode(&state, &record);
	err = record.err ? record.err
			 : store_put(s->to, STORE_HISTORY, HISTORY_STATE_KEY,
			       tally_buf_bytes(&record), tally_bytes(NULL, 0));
	tally_buf_fini(&record);
	return err;
}

/* Copy a tenant's exclusions. Its other gaps concern only the old history. */
static int on_copy_exclusions(struct store_txn *t, struct tally_bytes name,
    struct tally_bytes value, void *arg)
{
	const struct settings *s = arg;
	struct fsm_tenant tenant;
	const uint32_t id = fsm_tenant_decode(value, &tenant) ? 0 : tenant.id;
	uint8_t key[HISTORY_TENANT_KEY_LEN];
	struct history_window old;
	struct history_gap gap;
	struct tally_reader in;
	struct tally_buf gaps = tally_buf(SIZE_MAX);
	int err = history_window(t, id, &old);

	if (err)
		return err;
	in = tally_reader(old.gaps.p, old.gaps.len);
	while (history_gap_take(&in, &gap)) {
		if (gap.until != HISTORY_EXCLUDED)
			continue;
		gap.sweep = HISTORY_SWEPT;
		history_gap_put(&gap, &gaps);
		(void)fputs("  excluded: ", s->report);
		print_path(
		    s->report, gap.path.len ? gap.path : tally_bytes_str("/"));
		(void)fprintf(s->report, " (tenant %.*s)\n", (int)name.len,
		    (const char *)name.p);
	}
	err = gaps.err;
	if (!err && gaps.len)
		err = store_put(s->to, STORE_HISTORY,
		    history_tenant_key(key, HISTORY_TAG_GAPS, id),
		    tally_buf_bytes(&gaps), tally_bytes(NULL, 0));
	tally_buf_fini(&gaps);
	return err;
}

/* Begin the history of the loaded store, whose revision is only now known, with
 * the settings in t. */
static int salvage_settings(struct salvage *s, struct store_txn *t)
{
	const struct store_opts opts = {.map_bytes = s->map_bytes};
	size_t len;
	struct settings copy = {.report = open_memstream(&s->settings, &len)};
	struct store *result = NULL;
	int err = copy.report
		      ? store_open(s->result_dir.s, &opts, &result, NULL)
		      : TALLY_ENOMEM;

	if (!err)
		err = store_begin_write(result, &copy.to);
	if (!err)
		err = copy_limits(t, &copy);
	if (!err)
		err = each_record(t, STORE_TENANT, tally_bytes(NULL, 0),
		    on_copy_exclusions, &copy);
	if (copy.report && fclose(copy.report) && !err)
		err = TALLY_ENOMEM;
	if (err)
		store_abort(copy.to);
	else
		err = store_commit(copy.to);
	if (!err)
		err = store_sync(result);
	if (result)
		store_close(result);
	return err;
}

const char *salvage_history_settings(const struct salvage *s)
{
	return s->settings;
}

int salvage_finish(struct salvage *s, struct tally_errmsg *msg)
{
	const struct tally_bytes all = {NULL, 0};
	struct loader l = {.salvage = s};
	struct store_txn *t = NULL;
	struct state_hash hash;
	int err = store_load_begin(s->result_dir.s, &l.load, msg);

	if (err)
		return err;
	store_load_set_ancestry(l.load, &s->ancestry);
	err = store_begin_read(s->scratch, &t);
	if (!err)
		err = each_record(t, STORE_TENANT, all, on_load_tenant, &l);
	if (!err)
		err = each_record(t, STORE_ENTRY, all, on_load_entry, &l);
	if (err)
		store_load_abort(l.load);
	else
		err = store_load_finish(l.load, store_state(t), &hash);
	if (!err)
		err = salvage_settings(s, t);
	store_abort(t);
	return err ? tally_fail(msg, err, "cannot write %s: %s",
			 s->result_dir.s, tally_err_text(err))
		   : tally_dir_sync(NULL, s->result_dir.s, msg);
}
