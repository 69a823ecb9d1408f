// SPDX-License-Identifier: Apache-2.0
/* Lists, shows, verifies and deletes the backups of all sites. */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <cjson/cJSON.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/recovery/backup_peer.h"
#include "daemon/recovery/scheduler.h"
#include "daemon/util/cluster_clock.h"
#include "repo/retention/describe.h"
#include "daemon/util/alarm.h"
#include "repo/snapshot/snapshot.h"

enum { INVENTORY_FLUSH_MS = 2000 };

/* What all reachable members have. */
struct view {
	struct backup_attempt *attempts;
	size_t count;
	struct site_list sites;
};

static void get_text(const cJSON *o, const char *name, char *out, size_t size)
{
	const char *text = cJSON_GetStringValue(cJSON_GetObjectItem(o, name));

	(void)snprintf(out, size, "%s", text ? text : "");
}

static uint64_t get_number(const cJSON *o, const char *name)
{
	double value = cJSON_GetNumberValue(cJSON_GetObjectItem(o, name));

	return value > 0 && value < 0x1p53 ? (uint64_t)value : 0;
}

static void add_attempts(
    struct view *v, struct backups *b, uint64_t node_id, const char *name)
{
	const struct backup_remote request = {.op = BACKUP_REMOTE_ATTEMPTS};
	struct tally_buf text = tally_buf(BACKUP_REMOTE_READ_MAX);
	cJSON *list, *o;

	if (node_id == b->host->opts.node_id)
		attempts_encode(b, &text);
	else if (backup_peer_call(b->host, node_id, &request, &text, NULL))
		tally_buf_reset(&text);
	list = cJSON_ParseWithLength((const char *)text.p, text.len);
	cJSON_ArrayForEach(o, list)
	{
		struct backup_attempt a = {.node_id = node_id,
		    .entries_done = get_number(o, "entries_done"),
		    .entries_total = get_number(o, "entries_total"),
		    .bytes = get_number(o, "bytes_written")};

		get_text(o, "id", a.id, sizeof(a.id));
		get_text(o, "label", a.label, sizeof(a.label));
		get_text(o, "error", a.error.text, sizeof(a.error.text));
		(void)snprintf(a.location, sizeof(a.location), "%s", name);
		v->attempts =
		    tally_realloc(v->attempts, (v->count + 1) * sizeof(a));
		v->attempts[v->count++] = a;
	}
	cJSON_Delete(list);
	tally_buf_fini(&text);
}

/* The attempts come first, so that a backup that is just being published is not
 * missed. name is as in sites_open_for. The caller closes v, even after an
 * error. */
static int view_open(
    const struct backup_request *r, const char *name, struct view *v)
{
	struct host *h = r->backups->host;
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t n = cluster_members(h->parts.cluster, members);

	*v = (struct view){.count = 0};
	add_attempts(v, r->backups, h->opts.node_id, node_name(h->parts.node));
	for (const struct peer_info *m = members; m < members + n; m++)
		if (!m->is_self && m->state != PEER_UNREACHABLE)
			add_attempts(v, r->backups, m->id, m->name);
	return sites_open_for(h, name, r->progress, &v->sites, r->msg);
}

static void view_close(struct view *v)
{
	sites_close(&v->sites);
	free(v->attempts);
}

/* Find the requested backup. *out_attempt is set instead of *out if it is
 * running, or has failed and left no manifest. name is as in sites_open_for. */
static int view_find(const struct backup_request *r, const char *name,
    struct view *v, struct repo_choice *out,
    const struct backup_attempt **out_attempt)
{
	int err = view_open(r, name, v);

	*out_attempt = NULL;
	if (err)
		return err;
	err =
	    sites_resolve(r->backups->host, &v->sites, &r->query, out, r->msg);
	for (size_t i = 0; r->query.kind == REPO_NAME && i < v->count; i++) {
		const struct backup_attempt *a = &v->attempts[i];

		if (strcmp(a->id, r->query.name) == 0 &&
		    (err || !*a->error.text))
			*out_attempt = a;
	}
	return *out_attempt ? 0 : err;
}

static void put_warning(const struct repo_choice *c, struct json_writer *w)
{
	if (*c->warning.text)
		json_str(w, "warning", c->warning.text);
}

/* --- The list */

struct row {
	const char *id, *location;
	size_t rank; /* the lowest wins among rows with the same ID */
	const struct manifest *manifest;
	const struct backup_attempt *attempt;
};

static int compare_rows(const void *pa, const void *pb)
{
	const struct row *a = pa, *b = pb;
	int order = strcmp(a->id, b->id);

	return order ? order : (a->rank > b->rank) - (a->rank < b->rank);
}

/* Return the number of rows, sorted. The caller frees *out. */
static size_t get_rows(const struct view *v, struct row **out)
{
	const struct repo_site *sites = v->sites.items;
	size_t n = v->count + 1;
	struct row *rows;

	for (size_t i = 0; i < v->sites.count; i++)
		n += sites[i].catalog.count;
	*out = rows = tally_alloc(n * sizeof(*rows));
	for (n = 0; n < v->count; n++) {
		const struct backup_attempt *a = &v->attempts[n];

		rows[n] = (struct row){
		    a->id, a->location, *a->error.text ? SIZE_MAX : 0, NULL, a};
	}
	for (size_t i = 0; i < v->sites.count; i++) {
		for (size_t k = 0; k < sites[i].catalog.count; k++) {
			const struct manifest *m = &sites[i].catalog.items[k];

			if (!m->is_base)
				rows[n++] = (struct row){
				    m->id, sites[i].name, i + 1, m, NULL};
		}
	}
	qsort(rows, n, sizeof(*rows), compare_rows);
	return n;
}

/* Return the ID of the last row with this ID or label, or "". */
static const char *find_row(const struct row *rows, size_t n, const char *name)
{
	while (n-- > 0) {
		const struct row *r = &rows[n];
		const char *label =
		    r->manifest ? r->manifest->label : r->attempt->label;

		if (strcmp(r->id, name) == 0 || strcmp(label, name) == 0)
			return r->id;
	}
	return "";
}

static void put_rows(
    const struct view *v, const char *only, struct json_writer *w)
{
	struct row *rows;
	size_t n = get_rows(v, &rows);
	const char *id = only ? find_row(rows, n, only) : NULL;

	json_array(w, "backups");
	for (const struct row *r = rows; r < rows + n; r++) {
		if (r > rows && strcmp(r->id, r[-1].id) == 0)
			continue; /* members may share a directory */
		if (id && strcmp(r->id, id) != 0)
			continue;
		json_object(w, NULL);
		if (r->manifest)
			manifest_put_json(r->manifest, w);
		else
			attempt_put_json(r->attempt, NULL, w);
		json_str(w, "location", r->location);
		json_end(w);
	}
	json_end(w);
	free(rows);
}

static void put_unreachable(const struct site_list *s, struct json_writer *w)
{
	bool is_open = false;

	for (size_t i = 0; i < s->count; i++) {
		if (s->items[i].repo)
			continue;
		if (!is_open)
			json_array(w, "unreachable");
		is_open = true;
		json_str(w, NULL, s->items[i].name);
	}
	if (is_open)
		json_end(w);
}

int backups_list(const struct backup_request *r, struct json_writer *w)
{
	const struct backup_attempt *unused;
	struct repo_choice latest;
	struct view v;
	const bool finds_latest = !r->only || !backup_id_valid(r->only);
	int err = finds_latest ? view_find(r, NULL, &v, &latest, &unused)
			       : view_open(r, r->only, &v);

	put_rows(&v, r->only, w);
	put_unreachable(&v.sites, w);
	json_str(w, "cluster_id",
	    repo_cluster_hex(store_cluster_id(r->backups->host->opts.store)).s);
	if (!err && finds_latest) {
		json_str(w, "latest", latest.manifest.id);
		put_warning(&latest, w);
	} else if (err && err != TALLY_ENOTFOUND) {
		json_str(w, "latest_error", r->msg->text);
	}
	if (err != TALLY_EINTR && v.sites.count)
		err = 0;
	view_close(&v);
	return err;
}

int backups_inventory(const struct backup_request *r, struct json_writer *w)
{
	struct host *h = r->backups->host;
	const struct conf *conf = h->opts.conf;
	/* An archive that has fallen behind is described as it is. */
	const bool is_current =
	    !scheduler_flush_archive(h, INVENTORY_FLUSH_MS, r->msg) &&
	    !host_check_following(h, r->msg);
	struct site_list sites;
	int err = sites_open(h, true, r->progress, &sites, r->msg);

	/* No other member can then hold a newer state. */
	for (size_t i = 1; is_current && i < sites.count; i++)
		sites.items[i].is_retired |= !sites.items[i].repo;
	if (!err)
		err = describe_sites(sites.items, sites.count,
		    &(struct describe_opts){.now_ns = cluster_clock_ns(),
			.cluster = store_cluster_id(h->opts.store),
			.is_daemon = true,
			.key_file = conf->backup.key_file,
			.passphrase_file = conf->backup.passphrase_file,
			.old_key_files = conf->backup.old_key_files},
		    w, r->msg);
	sites_close(&sites);
	return err;
}

/* --- Single backups */

static int no_data(const struct backup_attempt *a, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ENOTFOUND,
	    "backup %s has no data, because its state is %s", a->id,
	    *a->error.text ? "failed" : "running");
}

int backups_show(const struct backup_request *r, struct json_writer *w)
{
	const struct backup_attempt *a;
	struct repo_choice c;
	struct view v;
	int err = view_find(r, r->query.name, &v, &c, &a);

	if (a)
		err = no_data(a, r->msg);
	if (!err) {
		manifest_put_json(&c.manifest, w);
		json_str(w, "location", v.sites.items[c.site].name);
		put_warning(&c, w);
	}
	view_close(&v);
	return err;
}

int backups_status(const struct backup_request *r, struct json_writer *w)
{
	const struct backup_attempt *a;
	struct repo_choice c;
	struct view v;
	int err = view_find(r, r->query.name, &v, &c, &a);

	if (a) {
		attempt_put_json(a, NULL, w);
	} else if (!err) {
		const struct manifest *m = &c.manifest;
		struct backup_attempt done = {.entries_done = m->state.entries,
		    .entries_total = m->state.entries,
		    .bytes = m->size};

		memcpy(done.id, m->id, sizeof(done.id));
		memcpy(done.label, m->label, sizeof(done.label));
		if (m->status != BACKUP_COMPLETE)
			done.error = m->error;
		attempt_put_json(&done, backup_state_name(m), w);
		put_warning(&c, w);
	}
	view_close(&v);
	return err;
}

/* Raise the alarm for a failed verification that no inventory reports. If
 * reason is NULL, clear it, provided that it concerns this backup. */
static void set_unverified(
    struct backups *b, const struct manifest *m, const char *reason)
{
	(void)pthread_mutex_lock(&b->lock);
	if (reason) {
		memcpy(b->unverified_id, m->id, sizeof(m->id));
		alarm_raise(
		    ALARM_VERIFY_FAILED, "backup %s: %s", m->id, reason);
	} else if (strcmp(b->unverified_id, m->id) == 0) {
		alarm_clear(ALARM_VERIFY_FAILED);
	}
	(void)pthread_mutex_unlock(&b->lock);
}

static int delete_attempt(
    const struct backup_request *r, const struct backup_attempt *a)
{
	struct backup_remote request = {.op = BACKUP_REMOTE_FORGET};
	struct host *h = r->backups->host;

	if (!*a->error.text)
		return tally_fail(
		    r->msg, TALLY_EBUSY, "backup %s is still running", a->id);
	memcpy(request.name, a->id, sizeof(a->id));
	if (a->node_id != h->opts.node_id)
		return backup_peer_call(h, a->node_id, &request, NULL, r->msg);
	attempts_forget(r->backups, a->id);
	return 0;
}

/* A label or "latest" stands for the newest backup, except when that would be
 * deleted: a repeated request would then delete another. */
static int check_unambiguous(const struct backup_request *r,
    const struct view *v, const struct manifest *chosen)
{
	struct tally_buf others = tally_buf(SIZE_MAX);
	int err = 0;

	if (r->query.kind != REPO_NAME)
		return tally_fail(r->msg, TALLY_EINVAL,
		    "\"latest\" cannot be deleted by that name; use its ID instead: %s",
		    chosen->id);
	if (!strcmp(r->query.name, chosen->id))
		return 0;
	for (size_t i = 0; i < v->sites.count; i++) {
		const struct catalog *c = &v->sites.items[i].catalog;

		for (size_t k = c->count; k--;) {
			const struct manifest *m = &c->items[k];

			if (!m->is_base && strcmp(m->id, chosen->id) != 0 &&
			    strcmp(m->label, chosen->label) == 0)
				tally_buf_printf(&others, ", %s", m->id);
		}
	}
	if (others.len)
		err = tally_fail(r->msg, TALLY_EINVAL,
		    "several backups have this label; use the ID instead: %s%.*s",
		    chosen->id, (int)others.len, (const char *)others.p);
	tally_buf_fini(&others);
	return err;
}

int backups_delete(const struct backup_request *r, struct json_writer *w)
{
	const struct backup_attempt *a;
	struct repo_choice c;
	struct view v;
	int err = view_find(r, NULL, &v, &c, &a);

	json_bool(w, "deleted", true);
	if (a) {
		err = delete_attempt(r, a);
		json_str(w, "id", a->id);
	} else if (!err && !(err = check_unambiguous(r, &v, &c.manifest))) {
		const struct repo_site *s = &v.sites.items[c.site];

		err = backup_delete(s->repo, &s->catalog, &c.manifest, r->msg);
		if (!err)
			set_unverified(r->backups, &c.manifest, NULL);
		attempts_forget(r->backups, c.manifest.id);
		scheduler_wake(r->backups->host);
		json_str(w, "id", c.manifest.id);
		put_warning(&c, w);
	}
	view_close(&v);
	return err;
}

int backups_find(const struct backup_request *r, struct repo_choice *out,
    struct repo **out_repo)
{
	const struct manifest *m = &out->manifest;
	int err = location_resolve(
	    r->backups->host, &r->query, r->progress, out, out_repo, r->msg);

	if (err || m->is_trusted)
		return err;
	repo_close(*out_repo);
	*out_repo = NULL;
	/* Not TALLY_EAUTH, for which the advice is to check the key. */
	if (m->is_refused_plaintext)
		return tally_fail(r->msg, TALLY_EINVAL,
		    "backup %s is not encrypted, so the key cannot authenticate it; "
		    "`tally backup status` shows how to read or delete it",
		    m->id);
	return tally_fail(r->msg,
	    m->status == BACKUP_CORRUPT ? TALLY_ECORRUPT : TALLY_EAUTH,
	    "backup %s is %s: %s", m->id, backup_state_name(m), m->error.text);
}

/* --- Verification */

static void count_verification(struct backups *b, int err, const char *reason)
{
	if (err)
		tally_log(TALLY_LOG_ERROR,
		    "a backup has failed its verification",
		    F_STR("reason", reason), F_END);
	else
		metrics_set(METRIC_BACKUP_LAST_VERIFIED,
		    (uint64_t)tally_clock_real_ns());
	metrics_add(
	    err ? METRIC_BACKUP_VERIFY_FAILED : METRIC_BACKUP_VERIFY_OK, 1);
	backups_save_metrics(b);
	scheduler_wake(
	    b->host); /* the retention worker raises or clears the alarm */
}

int backups_verify(const struct backup_request *r, struct json_writer *w)
{
	struct backups *b = r->backups;
	struct repo_choice c = {.site = 0};
	struct manifest *m = &c.manifest;
	struct repo *repo;
	int err = backups_find(r, &c, &repo);
	/* Retention workers watch this cluster's backups, where new ones are
	 * stored. */
	const bool is_watched =
	    !err && manifest_is_of(m, store_cluster_id(b->host->opts.store)) &&
	    (!*b->conf->backup.s3 || c.site == 0);

	if (err && (!*m->id || m->is_trusted))
		return err;
	if (!err) {
		r->progress->bytes_done = 0;
		r->progress->bytes_total = m->size;
		err = snapshot_verify(repo, m, r->msg);
	}
	repo_close(repo);
	if (!err || err == TALLY_ECORRUPT || err == TALLY_EAUTH) {
		if (!is_watched || err != TALLY_ECORRUPT)
			set_unverified(b, m, err ? r->msg->text : NULL);
		count_verification(b, err, r->msg->text);
	}
	if (err)
		return err;
	json_bool(w, "ok", true);
	json_str(w, "id", m->id);
	json_u64(w, "revision", m->state.revision);
	json_u64(w, "parts", m->layer_count + 1);
	json_u64(w, "entries", m->state.entries);
	json_u64(w, "bytes", m->state.bytes);
	json_u64(w, "size", m->size);
	json_hex(w, "data_hash", tally_bytes(m->data_hash, BACKUP_HASH_LEN));
	json_hex(w, "sha256", tally_bytes(m->sha256, BACKUP_HASH_LEN));
	put_warning(&c, w);
	return 0;
}
