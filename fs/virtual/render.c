// SPDX-License-Identifier: Apache-2.0
/* Rendering and caching of virtual file content. */
#include <config.h>

#include "fs/virtual/render.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/json_reader.h"
#include "base/mem.h"
#include "client/call.h"
#include "client/client.h"
#include "fs/core/content_cache.h"
#include "fs/virtual/ctl.h"
#include "fs/rpc/remote.h"
#include "fs/util/tree.h"
#include "wire/api/op.h"
#include "wire/path.h"
#include "fs/rpc/target.h"

enum { RENDER_MAX = 64 << 20, RENDER_DOC_MS = 200 };
enum { SLACK_BYTES = 64, SIZE_KEPT_MS = 1000 }; /* see render_keep_size() */

struct render_cached {
	cJSON *root; /* NULL if there is none */
	/* The rows of a list of backups, which the daemon sorts by ID. */
	struct tally_buf backups;      /* const cJSON * */
	char only[TALLY_NAME_MAX + 1]; /* the name that was requested, or "" */
	tally_msec at_ms;
	uint64_t epoch; /* remote_epoch before the request */
	uint32_t uid;   /* the daemon authorized this user only */
};

struct render {
	pthread_mutex_t lock;
	struct render_cached docs[RENDER_DOCS];
	struct render_cached backup; /* the last that was requested alone */
};

static const char *const render_ops[RENDER_DOCS] = {
    "cluster", "backup_list", "status", "key_list"};

struct render *render_new(void)
{
	struct render *r = tally_alloc(sizeof(*r));

	(void)pthread_mutex_init(&r->lock, NULL);
	return r;
}

static void cached_clear(struct render_cached *k)
{
	cJSON_Delete(k->root);
	tally_buf_fini(&k->backups);
	*k = (struct render_cached){.root = NULL};
}

void render_free(struct render *r)
{
	if (!r)
		return;
	for (int i = 0; i < RENDER_DOCS; i++)
		cached_clear(&r->docs[i]);
	cached_clear(&r->backup);
	(void)pthread_mutex_destroy(&r->lock);
	free(r);
}

static bool cached_is_fresh(
    struct fs *fs, const struct caller *c, const struct render_cached *k)
{
	return k->root && k->uid == c->uid &&
	       k->epoch == remote_epoch(fs->remote) &&
	       tally_clock_mono_ms() - k->at_ms < RENDER_DOC_MS;
}

static int on_compare_id(const void *id, const void *row)
{
	return strcmp(id, render_id(*(const cJSON *const *)row));
}

/* Copy a document. If name is the ID of a backup, omit the other backups. */
static int cached_copy(
    const struct render_cached *k, const char *name, cJSON **out)
{
	const cJSON *const *row;
	cJSON *list;

	if (!k->backups.len || !tree_is_backup_id(name)) {
		*out = cJSON_Duplicate(k->root, true);
		return *out ? 0 : TALLY_ENOMEM;
	}
	row = bsearch(name, k->backups.p, k->backups.len / sizeof(cJSON *),
	    sizeof(cJSON *), on_compare_id);
	*out = cJSON_Duplicate(k->root, false);
	list = cJSON_AddArrayToObject(*out, "backups");
	if (list &&
	    (!row || cJSON_AddItemToArray(list, cJSON_Duplicate(*row, true))))
		return 0;
	cJSON_Delete(*out);
	*out = NULL;
	return TALLY_ENOMEM;
}

void render_forget(struct fs *fs, enum render_doc which)
{
	struct render *r = fs->render;

	(void)pthread_mutex_lock(&r->lock);
	cached_clear(&r->docs[which]);
	if (which == RENDER_BACKUPS)
		cached_clear(&r->backup);
	(void)pthread_mutex_unlock(&r->lock);
}

/* Status files fail quickly, because they are read when something is wrong.
 * Scripts depend on backups/, which waits as long as any other call. */
static struct remote_ask render_request(const char *target)
{
	return (struct remote_ask){.target = target,
	    .deadline_ms =
		strstr(target, "/backups") ? REMOTE_AWAY_MS : REMOTE_QUICK_MS};
}

static int render_fetch(
    struct fs *fs, struct caller *c, const char *target, struct tally_buf *out)
{
	const struct remote_ask ask = render_request(target);

	return remote_get(fs->remote, c, &ask, out);
}

/* Request a document, or unless only is "", that backup. The caller clears out
 * in any case. */
static int cached_fetch(struct fs *fs, struct caller *c, enum render_doc which,
    const char *only, struct render_cached *out)
{
	struct tally_buf body = tally_buf(RENDER_MAX);
	struct remote_target target;
	struct remote_ask ask;
	const cJSON *row;
	int err;

	*out = (struct render_cached){.backups = tally_buf(SIZE_MAX),
	    .epoch = remote_epoch(fs->remote),
	    .uid = c->uid};
	(void)snprintf(out->only, sizeof(out->only), "%s", only);
	remote_target_init(&target, render_ops[which], NULL);
	if (*only)
		remote_target_text(&target, "only", only);
	ask = render_request(remote_target_finish(&target));
	err = remote_get(fs->remote, c, &ask, &body);
	out->root = err ? NULL : json_parse(&body);
	remote_target_fini(&target);
	tally_buf_fini(&body);
	if (err)
		return err;
	if (!out->root)
		return tally_fail(&c->msg, TALLY_EIO,
		    "the response from %s is not valid JSON",
		    remote_route(render_ops[which]));
	cJSON_ArrayForEach(row, cJSON_GetObjectItem(out->root, "backups"))
	{
		if (which == RENDER_BACKUPS && render_id(row))
			tally_buf_put(&out->backups, &row, sizeof(cJSON *));
	}
	out->at_ms = tally_clock_mono_ms();
	return out->backups.err;
}

/* Fetch and cache a document, or if is_alone only the backup with this name. */
static int render_refresh(struct fs *fs, struct caller *c,
    enum render_doc which, const char *name, bool is_alone, cJSON **out)
{
	struct render *r = fs->render;
	struct render_cached *k = is_alone ? &r->backup : &r->docs[which];
	struct render_cached fetched;
	int err = cached_fetch(fs, c, which, is_alone ? name : "", &fetched);

	if (!err)
		err = cached_copy(&fetched, name, out);
	if (err) {
		cached_clear(&fetched);
		return err;
	}
	(void)pthread_mutex_lock(&r->lock);
	cached_clear(k);
	*k = fetched;
	(void)pthread_mutex_unlock(&r->lock);
	return 0;
}

int render_doc(struct fs *fs, struct caller *c, enum render_doc which,
    const char *name, cJSON **out)
{
	struct render *r = fs->render;
	bool is_alone = which == RENDER_BACKUPS && *name;
	int err = TALLY_ENOTFOUND;

	(void)pthread_mutex_lock(&r->lock);
	if (cached_is_fresh(fs, c, &r->docs[which])) {
		err = cached_copy(&r->docs[which], name, out);
	} else if (is_alone && cached_is_fresh(fs, c, &r->backup)) {
		if (strcmp(r->backup.only, name) == 0)
			err = cached_copy(&r->backup, name, out);
		/* A program that goes from ID to ID, as ls -l does, would
		 * otherwise need a request for each. */
		is_alone = !tree_is_backup_id(name) ||
			   !tree_is_backup_id(r->backup.only);
	}
	(void)pthread_mutex_unlock(&r->lock);
	if (err != TALLY_ENOTFOUND)
		return err;
	return render_refresh(fs, c, which, name, is_alone, out);
}

const char *render_id(const cJSON *object)
{
	const char *text = json_get_str(object, "id");

	if (!text || tally_path_check_name(tally_bytes_str(text)))
		return NULL;
	return text;
}

const cJSON *render_find(const cJSON *doc, const char *list, const char *id)
{
	const cJSON *items = cJSON_GetObjectItemCaseSensitive(doc, list);
	const cJSON *item, *named = NULL;
	unsigned matches = 0;

	cJSON_ArrayForEach(item, items)
	{
		const char *text = render_id(item);
		const char *name = json_get_str(item, "name");

		if (text && strcmp(text, id) == 0)
			return item;
		if (name && strcmp(name, id) == 0 && !matches++)
			named = item;
	}
	return matches == 1 ? named : NULL;
}

const char *render_name(const cJSON *doc, const char *list, const cJSON *object)
{
	const char *name = json_get_str(object, "name");

	if (!name || tally_path_check_name(tally_bytes_str(name)))
		return render_id(object);
	/* Another element may have the same name, or have it as its ID. */
	return render_find(doc, list, name) == object ? name
						      : render_id(object);
}

/* Parse the object's "created" member, written by tally_clock_rfc3339. */
static int render_created(const cJSON *object, struct timespec *out)
{
	const char *text = json_get_str(object, "created");
	struct tm tm = {0};
	const char *rest =
	    text ? strptime(text, "%Y-%m-%dT%H:%M:%S", &tm) : NULL;

	/* A backup without a manifest has its start time only in its ID. */
	if (!rest)
		rest = strptime(render_id(object), "%Y%m%dT%H%M%S", &tm);
	if (!rest)
		return TALLY_EIO;
	out->tv_sec = timegm(&tm);
	out->tv_nsec = *rest == '.'
			   ? strtol(rest + 1, NULL, 10) % MS_PER_S * NS_PER_MS
			   : 0;
	return 0;
}

int render_mtime(
    struct fs *fs, struct caller *c, struct inode *n, struct timespec *mtime)
{
	bool is_backup =
	    strstr(n->row->path, "backups/*") && n->row->render != TREE_LABEL;
	const cJSON *object;
	struct inode *parent;
	const char *id;
	cJSON *doc = NULL;
	int err;

	if (!is_backup && !strstr(n->row->path, "auth/keys/*"))
		return 0;
	parent = tree_is_any(n->row) ? NULL : inode_parent(fs->inodes, n);
	id = parent ? parent->name : n->name;
	err = render_doc(
	    fs, c, is_backup ? RENDER_BACKUPS : RENDER_KEYS, id, &doc);
	object = render_find(doc, is_backup ? "backups" : "keys", id);
	if (object) /* an open file may outlive its object */
		err = render_created(object, mtime);
	if (parent)
		inode_put(fs->inodes, parent);
	cJSON_Delete(doc);
	return err;
}

/* Append a JSON value as one line, with strings unquoted. */
static void render_scalar(const cJSON *v, struct tally_buf *out)
{
	char *text = NULL;

	if (cJSON_IsString(v)) {
		tally_buf_str(out, v->valuestring);
	} else if (cJSON_IsNumber(v) && fabs(v->valuedouble) < 9e15 &&
		   floor(v->valuedouble) == v->valuedouble) {
		tally_buf_printf(out, "%.0f", v->valuedouble);
	} else if (v && !cJSON_IsNull(v)) {
		text = cJSON_PrintUnformatted(v);
		tally_buf_str(out, text ? text : "");
		cJSON_free(text);
	}
	tally_buf_u8(out, '\n');
}

/* Render one field of the list element that n's parent directory represents. */
static int render_field(struct fs *fs, struct caller *c, struct inode *n,
    enum render_doc which, const char *list, struct tally_buf *out)
{
	struct inode *dir = inode_parent(fs->inodes, n);
	const cJSON *member;
	cJSON *doc = NULL;
	int err = render_doc(fs, c, which, dir->name, &doc);

	if (!err) {
		member = render_find(doc, list, dir->name);
		if (member)
			render_scalar(cJSON_GetObjectItemCaseSensitive(
					  member, n->row->arg),
			    out);
		else
			err = TALLY_ENOTFOUND;
	}
	cJSON_Delete(doc);
	inode_put(fs->inodes, dir);
	return err;
}

/* Render the target of cluster/leader or cluster/self. Without a leader it is
 * the dangling "members/none". */
static int render_member_link(
    struct fs *fs, struct caller *c, const char *field, struct tally_buf *out)
{
	const char *name = NULL;
	const cJSON *id;
	cJSON *doc = NULL;
	int err = render_doc(fs, c, RENDER_CLUSTER, "", &doc);

	if (err)
		return err;
	id = cJSON_GetObjectItemCaseSensitive(doc, field);
	tally_buf_str(out, "members/");
	if (cJSON_IsString(id))
		name = render_name(doc, "members",
		    render_find(doc, "members", id->valuestring));
	if (name)
		tally_buf_str(out, name);
	else if (cJSON_IsString(id) &&
		 !tally_path_check_name(tally_bytes_str(id->valuestring)))
		tally_buf_str(out, id->valuestring);
	else if (cJSON_IsNumber(id) && id->valuedouble > 0)
		tally_buf_printf(out, "%.0f", id->valuedouble);
	else
		tally_buf_str(out, "none");
	cJSON_Delete(doc);
	return 0;
}

/* The daemon refuses to name one if an unreachable location may have a newer
 * one. */
static int render_latest(struct fs *fs, struct caller *c, struct tally_buf *out)
{
	const char *id, *refusal;
	cJSON *doc = NULL;
	int err = render_doc(fs, c, RENDER_BACKUPS, "latest", &doc);

	if (err)
		return err;
	id = json_get_str(doc, "latest");
	refusal = json_get_str(doc, "latest_error");
	if (refusal)
		err = tally_fail(&c->msg, TALLY_EIO, "%s", refusal);
	else
		tally_buf_str(out, id ? id : "none");
	cJSON_Delete(doc);
	return err;
}

/* Call an operation on a backup, and append one member of its result. */
static int render_backup_member(struct fs *fs, struct caller *c, const char *op,
    const char *name, const char *member, struct tally_buf *out)
{
	struct tally_request request = {.method = NULL};
	struct tally_buf body = tally_buf(RENDER_MAX);
	struct call call;
	const char *text;
	cJSON *doc;
	int err;

	call_init(&call, op_find(op));
	call_put_text(&call, "id", name);
	err = call_encode(&call, &request, &c->msg);
	if (!err)
		err = remote_get(fs->remote, c,
		    &(struct remote_ask){.target = request.target,
			.deadline_ms =
			    call.op->slow ? REMOTE_LONG_MS : REMOTE_AWAY_MS},
		    &body);
	doc = err ? NULL : json_parse(&body);
	text = json_get_str(doc, member);
	if (text)
		tally_buf_str(out, text);
	cJSON_Delete(doc);
	call_fini(&call);
	tally_buf_fini(&body);
	return err || text ? err : TALLY_EIO;
}

/* An incremental backup has no checksum until it has been read completely. */
static int render_checksum(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	int err = render_field(fs, c, n, RENDER_BACKUPS, "backups", out);
	struct inode *dir;

	if (err || out->err)
		return err;
	if (--out->len == 0) { /* only the newline */
		if (!remote_park(fs->remote, c))
			return TALLY_EBUSY;
		dir = inode_parent(fs->inodes, n);
		err = render_backup_member(
		    fs, c, "backup_verify", dir->name, "sha256", out);
		inode_put(fs->inodes, dir);
		remote_unpark(fs->remote);
	}
	tally_buf_str(out, "  data");
	return err;
}

static int render_alarms(struct fs *fs, struct caller *c, struct tally_buf *out)
{
	const cJSON *item;
	cJSON *doc = NULL;
	int err = render_doc(fs, c, RENDER_STATUS, "", &doc);

	if (err)
		return err;
	cJSON_ArrayForEach(item, cJSON_GetObjectItemCaseSensitive(
				     doc, "alarms")) render_scalar(item, out);
	cJSON_Delete(doc);
	return 0;
}

static int render_status(
    struct fs *fs, struct caller *c, const char *field, struct tally_buf *out)
{
	cJSON *doc = NULL;
	int err = render_doc(fs, c, RENDER_STATUS, "", &doc);

	/* A confined key receives only the status of its tenant. */
	if (!err && !cJSON_HasObjectItem(doc, field) &&
	    cJSON_HasObjectItem(doc, "tenant"))
		err = tally_fail(&c->msg, TALLY_EPERM,
		    "an API key with a prefix or a tenant cannot see the state of the cluster");
	if (!err)
		render_scalar(
		    cJSON_GetObjectItemCaseSensitive(doc, field), out);
	cJSON_Delete(doc);
	return err;
}

/* Render a health check. An unreachable daemon is reported in the content, not
 * as an error. */
static int render_health(
    struct fs *fs, struct caller *c, const char *route, struct tally_buf *out)
{
	struct remote_ask ask = {.target = route,
	    .deadline_ms = REMOTE_QUICK_MS / 2,
	    .any_status = true};
	struct tally_buf body = tally_buf(RENDER_MAX);
	const cJSON *text;
	cJSON *doc = NULL;
	int err;

	err = remote_get(fs->remote, c, &ask, &body);
	if (!err)
		doc = json_parse(&body);
	text = cJSON_GetObjectItemCaseSensitive(doc, "error");
	if (!text)
		text = cJSON_GetObjectItemCaseSensitive(doc, "status");
	if (text)
		render_scalar(text, out);
	else if (err != TALLY_EINTR)
		tally_buf_printf(out, "unreachable: %s\n",
		    c->msg.text[0] ? c->msg.text : tally_err_text(err));
	cJSON_Delete(doc);
	tally_buf_fini(&body);
	return err == TALLY_EINTR ? err : 0;
}

/* Give text this size, with spaces before its final newline. */
static int render_pad(struct tally_buf *out, size_t size)
{
	while (out->len && out->p[out->len - 1] == '\n')
		out->len--;
	while (!out->err && out->len < size - 1)
		tally_buf_u8(out, ' ');
	out->len = out->err ? out->len : size - 1;
	tally_buf_u8(out, '\n');
	return out->err;
}

static int render_backup_fetch(struct fs *fs, struct caller *c, struct inode *n,
    unsigned deadline_ms, struct tally_buf *out)
{
	struct inode *dir = inode_parent(fs->inodes, n);
	struct remote_ask ask = {.deadline_ms = deadline_ms};
	struct remote_target target;
	int err;

	/* The other files of a backup have routes below this one. */
	remote_target_init(&target, "backup_show", dir->name);
	tally_buf_printf(&target.text, "/%s", n->row->arg);
	ask.target = remote_target_finish(&target);
	err = remote_get(fs->remote, c, &ask, out);
	remote_target_fini(&target);
	inode_put(fs->inodes, dir);
	return err;
}

/* Render a file in backups/ID. Verification has a long deadline and reports
 * corruption in the content. */
static int render_backup(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	int err;

	if (!tree_is_slow(n->row))
		return render_backup_fetch(fs, c, n, REMOTE_AWAY_MS, out);
	if (!remote_park(fs->remote, c))
		return TALLY_EBUSY;
	err = render_backup_fetch(fs, c, n, REMOTE_LONG_MS, out);
	remote_unpark(fs->remote);
	if (err == TALLY_ECORRUPT && out->len)
		err = 0;
	/* stat(2) can then report the size without verifying the backup. */
	return err ? err : render_pad(out, RENDER_SLOW_SIZE);
}

static int render_bytes(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	const struct tree_row *row = n->row;
	int err = 0;

	switch (row->render) {
	case TREE_NOTHING:
		break;
	case TREE_README:
		tally_buf_str(out, row->arg);
		break;
	case TREE_ROUTE:
		err = render_fetch(fs, c, row->route, out);
		break;
	case TREE_REPORT:
		err = remote_get(fs->remote, c,
		    &(struct remote_ask){.target = row->route,
			.deadline_ms = REMOTE_QUICK_MS,
			.linearizable = true},
		    out);
		break;
	case TREE_HEALTH:
		err = render_health(fs, c, row->route, out);
		break;
	case TREE_ALARMS:
		err = render_alarms(fs, c, out);
		break;
	case TREE_STATUS:
		err = render_status(fs, c, row->arg, out);
		break;
	case TREE_MEMBER:
		err = render_field(fs, c, n, RENDER_CLUSTER, "members", out);
		break;
	case TREE_API_KEY:
		err = render_field(fs, c, n, RENDER_KEYS, "keys", out);
		break;
	case TREE_MEMBER_LINK:
		return render_member_link(fs, c, row->arg, out);
	case TREE_LATEST:
		return render_latest(fs, c, out);
	case TREE_LABEL:
		return render_backup_member(
		    fs, c, "backup_status", n->name, "id", out);
	case TREE_BACKUP_ROUTE:
		err = render_backup(fs, c, n, out);
		break;
	case TREE_CHECKSUM:
		err = render_checksum(fs, c, n, out);
		break;
	case TREE_LAST_ERROR:
		ctl_last_error(fs, c->uid, out);
		return out->err;
	case TREE_USAGE:
		ctl_usage(fs, row, c->uid, out);
		return out->err;
	}
	if (!err && out->len && out->p[out->len - 1] != '\n')
		tally_buf_u8(out, '\n');
	return err ? err : out->err;
}

/* Return the content that was last rendered, if it was rendered for c. */
static struct shared_buf *render_last(
    struct fs *fs, struct inode *n, const struct caller *c)
{
	struct shared_buf *p = content_cache_get(fs->content, n);

	if (p && p->uid == c->uid)
		return p;
	shared_buf_unref(p);
	return NULL;
}

/* Return true for JSON that any write through this mount can change. */
static bool render_follows_writes(const struct tree_row *row)
{
	if (row->age_ms > RENDER_DOC_MS || !strstr(row->path, ".json"))
		return false;
	return row->render == TREE_REPORT || row->render == TREE_ROUTE;
}

/* Archivers copy as many bytes as a stat(2) before the open has reported. Pad a
 * report, so that its size stays the same while its numbers change. It grows
 * early, so that even then an outdated size cuts only the padding. */
static int render_keep_size(
    struct tally_buf *text, const struct shared_buf *old)
{
	const bool is_recent =
	    old && tally_clock_mono_ms() - old->made_ms < SIZE_KEPT_MS;

	if (is_recent && text->len + SLACK_BYTES / 2 <= old->len)
		return render_pad(text, old->len);
	return render_pad(text, text->len + SLACK_BYTES);
}

/* Replace the inode's cached content, updating its mtime if the content
 * changed. */
static struct shared_buf *render_set(struct fs *fs, const struct caller *c,
    struct inode *n, struct tally_buf *body, uint64_t epoch)
{
	struct shared_buf *p = shared_buf_new(body), *old;

	if (!p)
		return NULL;
	p->epoch = epoch;
	p->uid = c->uid;
	old = content_cache_get(fs->content, n);
	if (n->row->render == TREE_USAGE || n->row->render == TREE_LAST_ERROR)
		p->mtime_ns = ctl_mtime(fs, n->row, c->uid);
	else if (old && old->len == p->len &&
		 (p->len == 0 || memcmp(old->p, p->p, p->len) == 0))
		p->mtime_ns = old->mtime_ns;
	else if (n->row->render == TREE_README)
		p->mtime_ns = fs->began_ns;
	else
		p->mtime_ns = tally_clock_real_ns();
	content_cache_put(fs->content, n, p);
	shared_buf_unref(old);
	return p;
}

/* stat(2) must neither wait for an unreachable daemon nor verify a backup. */
static bool render_needs_cached(
    struct fs *fs, const struct inode *n, enum render_need need)
{
	enum tree_render how = n->row->render;

	if (need == RENDER_OPEN || how == TREE_README || how == TREE_USAGE ||
	    how == TREE_LAST_ERROR)
		return false;
	return tree_is_slow(n->row) || !remote_is_prompt(fs->remote);
}

/* Return true if the cached content is valid. A write through this mount
 * invalidates everything except metrics. */
static bool render_is_fresh(struct fs *fs, const struct inode *n,
    const struct shared_buf *last, enum render_need need)
{
	tally_msec age = tally_clock_mono_ms() - last->made_ms;

	/* tar compares stat(2) with what it then opens, so that rendering
	 * should still be fresh for the open, and for its lookup. */
	if (need == RENDER_STAT && !last->awaits_open)
		age *= 2;
	return age < (tally_msec)n->row->age_ms &&
	       (last->epoch == remote_epoch(fs->remote) ||
		   n->row->age_ms > RENDER_DOC_MS);
}

int render_get(struct fs *fs, struct caller *c, struct inode *n,
    enum render_need need, struct shared_buf **out)
{
	bool cached_only = render_needs_cached(fs, n, need);
	uint64_t epoch = remote_epoch(fs->remote);
	struct shared_buf *last = render_last(fs, n, c);
	struct tally_buf body = tally_buf(RENDER_MAX);
	int err;

	if (last && (cached_only || render_is_fresh(fs, n, last, need))) {
		*out = last;
		return 0;
	}
	if (cached_only)
		return TALLY_EAGAIN;
	err = render_bytes(fs, c, n, &body);
	if (!err && render_follows_writes(n->row))
		err = render_keep_size(&body, last);
	if (err) {
		tally_buf_fini(&body);
		if (need == RENDER_STAT && last && err != TALLY_ENOTFOUND) {
			*out = last;
			return 0;
		}
		shared_buf_unref(last);
		return err;
	}
	shared_buf_unref(last);
	*out = render_set(fs, c, n, &body, epoch);
	return *out ? 0 : TALLY_ENOMEM;
}
