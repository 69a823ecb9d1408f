// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "repo/restore/restore.h"

#include <dirent.h>
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "fsm/tenant/stored_key.h"
#include "repo/blob_bucket.h"

void restore_facts_warn(struct restore_facts *f, const char *text)
{
	const struct tally_errmsg was = f->warning;

	if (!strstr(was.text, text))
		(void)tally_fail(&f->warning, 0, "%s%s%s", was.text,
		    *was.text ? "; " : "", text);
}

void restore_facts_set(struct restore_facts *f, const struct recovery_point *p)
{
	memcpy(f->cluster, p->ancestry.items[0], sizeof(f->cluster));
	f->time_ns = p->time_ns;
	restore_facts_warn(f, p->warning.text);
}

struct key_listing {
	struct store_txn *txn;
	struct tally_bytes tenant;
	struct json_writer *w;
};

static int on_api_key(const struct stored_key *key, void *arg)
{
	static const char *const roles[] = {[APIKEY_READONLY] = "readonly",
	    [APIKEY_READWRITE] = "readwrite",
	    [APIKEY_ADMIN] = "admin"};
	const struct apikey_record *k = &key->record;
	const struct key_listing *l = arg;
	struct fsm_tenant unused;
	int err;

	if (key->state != KEY_ACTIVE ||
	    (l->tenant.len && !tally_bytes_eq(k->tenant, l->tenant)))
		return 0;
	err = tenant_get_active(l->txn, k->tenant, &unused);
	if (err)
		return err == TALLY_ENOTENANT ? 0 : err;
	json_object(l->w, NULL);
	json_hex(l->w, "id", tally_bytes(key->id.bytes, APIKEY_ID_LEN));
	json_text(l->w, "tenant", k->tenant);
	json_str(l->w, "role", roles[k->role]);
	json_text(l->w, "name", k->name);
	json_end(l->w);
	return 0;
}

void restore_facts_put_json(struct restore_facts *f, struct store *store,
    struct tally_bytes tenant, struct tally_bytes path, tally_nsec now_ns,
    struct json_writer *w)
{
	struct key_listing keys = {.tenant = tenant, .w = w};

	json_array(w, "api_keys");
	if (!store || store_begin_read(store, &keys.txn) ||
	    key_each(keys.txn, now_ns / NS_PER_MS, false, on_api_key, &keys))
		restore_facts_warn(
		    f, "cannot list the API keys; see `tally key list`");
	store_abort(keys.txn);
	json_end(w);
	json_hex(w, "cluster_id", tally_bytes(f->cluster, sizeof(f->cluster)));
	json_time(w, "time", f->time_ns);
	json_i64(w, "age_s", (now_ns - f->time_ns) / NS_PER_S);
	if (tenant.len)
		json_strf(w, "scope", "tenant %.*s%s%.*s", (int)tenant.len,
		    (const char *)tenant.p, path.len ? ", path " : "",
		    (int)path.len, path.len ? (const char *)path.p : "");
	else
		json_str(w, "scope", "all tenants");
	json_u64(w, "entries", f->entries);
	json_u64(w, "repaired_chunks", f->repaired_chunks);
	json_u64(w, "lost_chunks", f->lost_chunks);
	if (*f->warning.text)
		json_str(w, "warning", f->warning.text);
}

static int restore_check_empty(
    const char *data_dir, DIR *d, struct tally_errmsg *msg)
{
	struct dirent *e;

	errno = 0;
	while ((e = readdir(d)) != NULL) {
		if (strcmp(e->d_name, RESTORE_TMP) == 0)
			return tally_fail(msg, TALLY_ENOTEMPTY,
			    "%s holds an unfinished restore: remove %s/%s and run it again",
			    data_dir, data_dir, RESTORE_TMP);
		if (strcmp(e->d_name, ".") != 0 &&
		    strcmp(e->d_name, "..") != 0 &&
		    strcmp(e->d_name, "lost+found") != 0)
			return tally_fail(msg, TALLY_ENOTEMPTY,
			    "%s is not empty (contains %s); restore into a new directory",
			    data_dir, e->d_name);
		errno = 0;
	}
	return errno ? tally_fail_errno(msg, "read", data_dir) : 0;
}

int restore_check_target(const char *data_dir, struct tally_errmsg *msg)
{
	DIR *d = opendir(data_dir);
	int rc;

	if (!d)
		return errno == ENOENT
			   ? 0
			   : tally_fail_errno(msg, "open", data_dir);
	rc = restore_check_empty(data_dir, d, msg);
	(void)closedir(d);
	return rc;
}

/* Move the chunks and then the store into place. The last rename commits the
 * restore. */
static int publish(const struct tally_dir *dir, struct tally_errmsg *msg)
{
	int err = tally_file_rename(
	    dir, RESTORE_TMP "/" RECOVERY_BLOBS, RECOVERY_BLOBS, msg);

	if (!err || err == TALLY_ENOTFOUND)
		err = tally_dir_sync(dir, RESTORE_TMP, msg);
	if (!err)
		err = tally_file_rename(dir, RESTORE_TMP, RESTORE_STATE, msg);
	return err ? err : tally_dir_sync(NULL, dir->path, msg);
}

struct upload {
	const struct restore_bucket *bucket;
	const char *store_dir;
	struct repo_cluster_hex cluster; /* "" before the first chunk */
	struct tally_errmsg *msg;
};

/* The chunks follow the records, so the store has its new ID by now. */
static int upload_begin(struct upload *u)
{
	struct store *store;
	int err =
	    store_open(u->store_dir, &(struct store_opts){0}, &store, u->msg);

	if (err)
		return err;
	u->cluster = repo_cluster_hex(store_cluster_id(store));
	store_close(store);
	return bucket_seed_begin(
	    u->bucket->objects, u->cluster.s, u->bucket->key, u->msg);
}

static int on_chunk(const uint8_t *hash, struct tally_bytes data, void *arg)
{
	struct upload *u = arg;
	const int err = *u->cluster.s ? 0 : upload_begin(u);

	return err ? err
		   : bucket_seed_put(u->bucket->objects, u->cluster.s,
			 u->bucket->key, hash, data, u->msg);
}

int restore_point(struct recovery_point *p, const char *data_dir,
    const struct recovery_opts *opts, const struct restore_bucket *bucket,
    struct recovery_result *out, struct tally_errmsg *msg)
{
	struct recovery_opts all = *opts;
	struct tally_path tmp;
	struct tally_dir dir = {.fd = -1};
	struct upload u = {.bucket = bucket, .store_dir = tmp.s, .msg = msg};
	int err = tally_file_join(data_dir, RESTORE_TMP, &tmp, msg);

	all.with_chunks = all.is_new_cluster = true;
	if (bucket && bucket->objects) {
		all.on_chunk = on_chunk;
		all.arg = &u;
	}
	if (!err && mkdir(data_dir, 0700) != 0 && errno != EEXIST)
		err = tally_fail_errno(msg, "create", data_dir);
	if (!err)
		err = restore_check_target(data_dir, msg);
	if (!err)
		err = tally_dir_open(NULL, data_dir, &dir, msg);
	if (err || (err = tally_dir_create(&dir, RESTORE_TMP, msg))) {
		tally_dir_close(&dir);
		return err;
	}
	err = recovery_materialize(p, tmp.s, &all, out, msg);
	if (!err)
		err = publish(&dir, msg);
	if (err) {
		(void)tally_file_remove_tree(&dir, RESTORE_STATE, NULL);
		(void)tally_file_remove_tree(&dir, RECOVERY_BLOBS, NULL);
		(void)tally_file_remove_tree(&dir, RESTORE_TMP, NULL);
	}
	if (err && *u.cluster.s)
		bucket_seed_abort(bucket->objects, u.cluster.s);
	tally_dir_close(&dir);
	return err;
}
