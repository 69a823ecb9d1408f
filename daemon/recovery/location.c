// SPDX-License-Identifier: Apache-2.0
/* Opens this node's locations and the other members' directories, and searches
 * them for a stored state. */
#include <config.h>

#include "daemon/recovery/location.h"

#include <inttypes.h>
#include <libgen.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "daemon/recovery/backup_peer.h"
#include "daemon/recovery/scheduler.h"

enum {
	IMPATIENT_ATTEMPTS = 2,
	FLUSH_MS = 5000,
	/* What backups and the archive leave on the data disk, in multiples of
	 * min_free_bytes. Blobs leave 4, so the archive outlasts them. */
	DATA_DISK_FREE_FACTOR = 2,
	/* Each site has a slot for its cached catalog: the two locations, this
	 * node's directory if that is neither, and then the other members. */
	SLOT_DIRECTORY = LOCATION_KINDS,
	SLOT_MEMBERS,
	SLOTS = SLOT_MEMBERS + MSG_MEMBERS_MAX,
};

struct locations {
	/* Constant after startup. */
	char *paths[SLOT_MEMBERS]; /* equal ones share their memory */
	struct crypt_key *key;
	uint64_t run_id;

	pthread_mutex_t lock; /* protects the cache; never held across I/O */
	struct {
		uint64_t node_id;
		struct catalog catalog;
	} cache[SLOTS];
};

static struct locations *locations_of(struct host *h)
{
	return host_state(h, &location_service);
}

const char *location_path(struct host *h, enum location_kind kind)
{
	return locations_of(h)->paths[kind];
}

/* A volume can go away in the middle of a job. */
static int check_root(const char *root, const struct tally_dir *dir,
    bool will_store, void *arg, struct tally_errmsg *msg)
{
	struct host *h = arg;

	for (enum location_kind kind = 0; kind < LOCATION_KINDS; kind++) {
		const char *path = location_path(h, kind);

		if (path && strcmp(path, root) == 0)
			return scheduler_check_change(
			    h, kind, dir, will_store, msg);
	}
	return 0;
}

struct repo_opts location_opts(struct host *h, struct job_progress *progress)
{
	const struct conf *conf = h->opts.conf;
	struct object_store_opts store = conf_s3_opts(conf);

	store.check_root = check_root;
	store.check_root_arg = h;
	return (struct repo_opts){.store = store,
	    .key = locations_of(h)->key,
	    .allows_plaintext = conf->backup.allow_plaintext,
	    .may_record_corruption = true,
	    .level = (int)conf->backup.compression,
	    .rate_limit = conf->backup.rate_limit,
	    .branch = scheduler_branch(h),
	    .node_id = h->opts.node_id,
	    .run_id = locations_of(h)->run_id,
	    .progress = progress};
}

static int get_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	return blob_get(arg, hash, buf, out_len);
}

struct repo_origin location_origin(struct host *h)
{
	return (struct repo_origin){h->opts.store, get_chunk, h->parts.blob};
}

/* Several file systems may share a pool, so the free space counts as well as
 * the device number. The directory need not exist yet. */
static bool is_on_data_disk(const struct conf *conf, const char *directory)
{
	char *copy = tally_strdup(directory), *path = copy;
	struct stat st, data;
	uint64_t x, y;
	int rc;

	while ((rc = stat(path, &st)) && strlen(path) > 1)
		path = dirname(path);
	x = tally_file_free_bytes(path);
	y = tally_file_free_bytes(conf->data_dir);
	free(copy);
	return rc || stat(conf->data_dir, &data) || st.st_dev == data.st_dev ||
	       MAX(x, y) - MIN(x, y) <= conf->min_free_bytes / 2;
}

int location_no_archive(struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ENOTSUP,
	    "this node has no archive; set archive.enabled, archive.dir or archive.s3");
}

int location_open(struct host *h, enum location_kind kind, bool is_patient,
    struct job_progress *progress, struct repo **out, struct tally_errmsg *msg)
{
	struct repo_opts opts = location_opts(h, progress);
	const char *path = location_path(h, kind);

	if (!path)
		return location_no_archive(msg);
	opts.store.attempts = is_patient ? 0 : IMPATIENT_ATTEMPTS;
	if (!object_store_is_s3(path) && is_on_data_disk(h->opts.conf, path))
		opts.store.min_free_bytes =
		    DATA_DISK_FREE_FACTOR * h->opts.conf->min_free_bytes;
	return repo_open(path, &opts, out, msg);
}

int location_error(int err, struct tally_errmsg *msg)
{
	if (err == TALLY_EAUTH) {
		tally_fail_prefix(msg,
		    "check backup.key_file, backup.passphrase_file and backup.old_key_files");
		return TALLY_EINVAL;
	}
	return err == TALLY_ECONN || err == TALLY_ESTALE ? TALLY_EIO : err;
}

/* --- Catalogs */

static int load_cached(struct host *h, size_t slot, uint64_t node_id,
    struct repo *r, struct catalog *out, struct tally_errmsg *msg)
{
	struct locations *l = locations_of(h);
	int err;

	*out = (struct catalog){.count = 0};
	(void)pthread_mutex_lock(&l->lock);
	if (l->cache[slot].node_id == node_id)
		catalog_copy(&l->cache[slot].catalog, out);
	(void)pthread_mutex_unlock(&l->lock);
	err = catalog_load(r, out, msg);
	if (err) {
		catalog_fini(out);
		*out = (struct catalog){.count = 0};
		return err;
	}
	(void)pthread_mutex_lock(&l->lock);
	catalog_fini(&l->cache[slot].catalog);
	catalog_copy(out, &l->cache[slot].catalog);
	l->cache[slot].node_id = node_id;
	(void)pthread_mutex_unlock(&l->lock);
	return 0;
}

/* Load one backup, or all if id is NULL. A part does not replace the cache. */
static int load_wanted(struct host *h, size_t slot, uint64_t node_id,
    const char *id, struct repo *r, struct catalog *out,
    struct tally_errmsg *msg)
{
	return id ? catalog_load_backup(r, id, out, msg)
		  : load_cached(h, slot, node_id, r, out, msg);
}

int location_catalog(struct host *h, struct repo *r, struct catalog *out,
    struct tally_errmsg *msg)
{
	return load_cached(h, LOCATION_BACKUPS, h->opts.node_id, r, out, msg);
}

/* --- Sites */

/* Append a site, which takes ownership of r. It is unreachable if r is NULL. */
static void add_site(struct host *h, struct site_list *sites, size_t slot,
    uint64_t node_id, const char *name, struct repo *r)
{
	struct repo_site *s = &sites->items[sites->count++];

	s->name = tally_strdup(name);
	(void)tally_fail(&s->error, 0, "%s does not respond", name);
	if (r && !load_wanted(h, slot, node_id, sites->only_id, r, &s->catalog,
		     &s->error))
		s->repo = r;
	else
		repo_close(r);
	s->is_retired = slot >= SLOT_DIRECTORY && *h->opts.conf->backup.s3;
	if (!s->is_retired && slot != LOCATION_ARCHIVE)
		s->has_head = scheduler_backup_head(h, node_id, s->head);
}

static void add_members(
    struct host *h, const struct repo_opts *opts, struct site_list *sites)
{
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t count = cluster_members(h->parts.cluster, members);

	for (size_t i = 0; i < count; i++) {
		const struct peer_info *m = &members[i];
		const char *name = *m->name ? m->name : m->address;

		if (!m->is_self)
			add_site(h, sites, SLOT_MEMBERS + i, m->id, name,
			    m->state == PEER_UNREACHABLE
				? NULL
				: repo_adopt(
				      backup_peer_open(h, m->id), name, opts));
	}
}

/* These handles ignore min_free_bytes. They write only small records, and a
 * deletion must work on a full disk. */
static int open_sites(struct host *h, const char *name, bool with_archive,
    bool is_patient, struct job_progress *progress, struct site_list *out,
    struct tally_errmsg *msg)
{
	char *const *paths = locations_of(h)->paths;
	const char *archive = with_archive ? paths[LOCATION_ARCHIVE] : NULL;
	struct repo_opts opts = location_opts(h, progress);

	opts.store.attempts = is_patient ? 0 : IMPATIENT_ATTEMPTS;
	*out = (struct site_list){
	    .items = tally_alloc(SLOTS * sizeof(*out->items)),
	    .only_id = name && backup_id_valid(name) ? name : NULL};
	for (size_t i = 0; i < SLOT_MEMBERS; i++) {
		const char *path = i == LOCATION_ARCHIVE ? archive : paths[i];
		struct tally_errmsg absent = {""};
		struct repo *r = NULL;
		int err = 0;

		if (!path)
			continue;
		/* A location with several purposes is opened once. */
		if ((i != LOCATION_BACKUPS && path == paths[0]) ||
		    (i == SLOT_DIRECTORY && path == archive))
			continue;
		if (i == SLOT_DIRECTORY ||
		    !scheduler_check_volume(h, (enum location_kind)i, &absent))
			err = repo_open(path, &opts, &r, msg);
		if (err)
			return err;
		add_site(h, out, i, h->opts.node_id,
		    path == paths[SLOT_DIRECTORY] ? node_name(h->parts.node)
						  : path,
		    r);
		if (!r)
			out->items[out->count - 1].error = absent;
	}
	add_members(h, &opts, out);
	return job_is_cancelled(progress)
		   ? tally_fail(msg, TALLY_EINTR, "cancelled")
		   : 0;
}

int sites_open(struct host *h, bool with_archive, struct job_progress *progress,
    struct site_list *out, struct tally_errmsg *msg)
{
	return open_sites(h, NULL, with_archive, false, progress, out, msg);
}

int sites_open_for(struct host *h, const char *name,
    struct job_progress *progress, struct site_list *out,
    struct tally_errmsg *msg)
{
	return open_sites(h, name, false, false, progress, out, msg);
}

void sites_close(struct site_list *sites)
{
	for (size_t i = 0; i < sites->count; i++) {
		repo_close(sites->items[i].repo);
		catalog_fini(&sites->items[i].catalog);
		free((void *)(uintptr_t)sites->items[i].name);
	}
	free(sites->items);
	*sites = (struct site_list){.count = 0};
}

/* --- Searching */

struct repo_query location_query(const char *name, const char *tenant)
{
	return (struct repo_query){
	    .kind = strcmp(name, "latest") ? REPO_NAME : REPO_NEWEST_BACKUP,
	    .name = name,
	    .tenant = tenant};
}

int sites_resolve(struct host *h, struct site_list *sites,
    const struct repo_query *query, struct repo_choice *out,
    struct tally_errmsg *msg)
{
	struct store_ancestry ancestry = {0};
	struct repo_query own = *query;
	struct store_txn *txn;
	uint64_t revision = 0;
	int err = store_begin_read(h->opts.store, &txn);

	if (!err) {
		revision = store_state(txn)->revision;
		err = store_get_ancestry(txn, &ancestry);
		store_abort(txn);
	}
	/* A backup must be available even if the store is not. */
	if (err)
		ancestry.count = 0;
	else if (query->kind == REPO_REVISION && query->revision > revision)
		return tally_fail(msg, TALLY_ERANGE,
		    "revision %" PRIu64
		    " does not exist yet; the current revision is %" PRIu64,
		    query->revision, revision);
	if (!own.cluster) {
		own.cluster = store_cluster_id(h->opts.store);
		own.ancestry = &ancestry;
	}
	err = repo_resolve(sites->items, sites->count, &own, out, msg);
	/* This is a refusal, which a client must show rather than retry. */
	return err == TALLY_EAGAIN ? TALLY_EIO : err;
}

int location_resolve(struct host *h, const struct repo_query *query,
    struct job_progress *progress, struct repo_choice *out,
    struct repo **out_repo, struct tally_errmsg *msg)
{
	const bool has_archive = location_path(h, LOCATION_ARCHIVE);
	const bool uses_archive =
	    query->kind != REPO_NAME && query->kind != REPO_NEWEST_BACKUP;
	struct site_list sites;
	int err;

	*out_repo = NULL;
	/* Older states are usable even if the archive has fallen behind. */
	if (uses_archive && has_archive &&
	    scheduler_flush_archive(h, FLUSH_MS, NULL) == TALLY_ESTALE &&
	    query->kind == REPO_REVISION)
		return tally_fail(msg, TALLY_ERANGE,
		    "the data directory was rolled back, so a revision in the archive may be another state; "
		    "name a time instead");
	err = open_sites(h, query->kind == REPO_NAME ? query->name : NULL,
	    uses_archive, true, progress, &sites, msg);
	if (!err)
		err = sites_resolve(h, &sites, query, out, msg);
	if (!err) {
		*out_repo = sites.items[out->site].repo;
		sites.items[out->site].repo = NULL;
	}
	sites_close(&sites);
	if (err != TALLY_ENOTFOUND && err != TALLY_ERANGE)
		return err;
	/* An archive might have had that state. */
	if (uses_archive && !has_archive && query->kind != REPO_NEWEST)
		return location_no_archive(msg);
	return err;
}

/* --- Life cycle */

/* Clients use a location too, from another working directory. This must not
 * touch the location, which may hang. */
static void set_path(struct locations *l, size_t slot, const char *text)
{
	char cwd[PATH_MAX];
	char *path = *text == '/' || object_store_is_s3(text) ||
			     !getcwd(cwd, sizeof(cwd))
			 ? tally_strdup(text)
			 : tally_format("%s/%s", cwd, text);

	for (size_t n = strlen(path); n > 1 && path[n - 1] == '/'; n--)
		path[n - 1] = '\0';
	l->paths[slot] = path;
	for (size_t i = 0; i < slot; i++)
		if (l->paths[i] && strcmp(l->paths[i], path) == 0)
			l->paths[slot] = l->paths[i];
	if (l->paths[slot] != path)
		free(path);
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	const struct conf *conf = h->opts.conf;
	struct locations *l = state;

	(void)pthread_mutex_init(&l->lock, NULL);
	randombytes_buf(&l->run_id, sizeof(l->run_id));
	set_path(l, LOCATION_BACKUPS, conf_backup_location(conf));
	if (conf->archive.enabled)
		set_path(l, LOCATION_ARCHIVE, conf_archive_location(conf));
	set_path(l, SLOT_DIRECTORY, conf->backup.dir);
	/* The default directory exists from the start,
	 * for copies of backups. */
	if (conf->source[CONF_BACKUP_DIR] == CONF_FROM_DEFAULT)
		(void)mkdir(conf->backup.dir, 0700);
	return conf_backup_key(conf, &l->key, msg);
}

static void on_close(struct host *h, void *state)
{
	struct locations *l = state;

	(void)h;
	for (size_t i = 0; i < SLOTS; i++)
		catalog_fini(&l->cache[i].catalog);
	for (size_t i = SLOT_MEMBERS; i-- > 0;)
		if (i == 0 || (l->paths[i] != l->paths[0] &&
				  l->paths[i] != l->paths[i - 1]))
			free(l->paths[i]);
	crypt_key_free(l->key);
	(void)pthread_mutex_destroy(&l->lock);
}

const struct service location_service = {
    .size = sizeof(struct locations),
    .open = on_open,
    .on = {[SERVICE_CLOSE] = on_close},
};
