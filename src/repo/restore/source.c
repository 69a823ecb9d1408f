// SPDX-License-Identifier: Apache-2.0
/* Opens the files and locations that users name. */
#include <config.h>

#include "repo/restore/source.h"

#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "repo/restore/unpack.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/snapshot/snapshot.h"
#include "repo/tar/tar.h"

enum { SUFFIXES_MAX = 3 }; /* /CLUSTER/ID/data */

/* --- data files */

/* Open the repository in a tar file, and get its only backup. The caller closes
 * *out_repo. */
static int open_tar(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct repo **out_repo, struct manifest *out,
    struct tally_errmsg *msg)
{
	struct catalog c = {NULL, 0};
	struct object_store *objects;
	int err = tar_store_open(store, name, &objects, msg);

	*out_repo = NULL;
	if (err == TALLY_ENOTSUP)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s is not a backup, or its beginning is corrupt", name);
	if (err)
		return err;
	*out_repo = repo_adopt(objects, name, opts);
	(*out_repo)->opts.may_record_corruption = false;
	err = catalog_load(*out_repo, &c, msg);
	if (!err && (c.count != 1 || c.items->is_base || c.items->is_file))
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "%s is not a backup; if it holds a directory of backups, extract it first",
		    name);
	if (!err)
		*out = *c.items;
	catalog_fini(&c);
	return err;
}

int repo_file_describe(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct manifest *out,
    struct tally_errmsg *msg)
{
	struct repo *r;
	int err = open_tar(store, name, opts, &r, out, msg);

	repo_close(r);
	if (err)
		return err;
	out->is_file = true;
	*out->parent = '\0';
	return 0;
}

static int open_file(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct manifest *m,
    struct recovery_point **out, struct tally_errmsg *msg)
{
	struct repo *r;
	int err = open_tar(store, name, opts, &r, m, msg);

	if (!err)
		err = snapshot_point_open(r, m, out, msg);
	if (err)
		repo_close(r);
	else
		(*out)->repo = r;
	return err;
}

int repo_file_point(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct recovery_point **out,
    struct tally_errmsg *msg)
{
	struct manifest m;

	return open_file(store, name, opts, &m, out, msg);
}

int repo_wrapped_point(const char *path, const struct repo_opts *opts,
    const struct repo_scratch *scratch, struct manifest *out_manifest,
    struct recovery_point **out, struct tally_errmsg *msg)
{
	const bool is_stdin = strcmp(path, "-") == 0;
	const char *name = is_stdin ? "standard input" : path;
	int fd = is_stdin ? dup(STDIN_FILENO) : -1;
	char bare[32];
	struct stat st;
	size_t len;
	int err =
	    is_stdin ? 0 : tally_file_open(NULL, path, O_RDONLY, &fd, msg);

	if (err)
		return err;
	if (fd < 0)
		return tally_fail_errno(msg, "open", name);
	err = repo_unpack(&fd, name, scratch, opts->progress, msg);
	len = (size_t)snprintf(bare, sizeof(bare), "/proc/self/fd/%d", fd);
	/* A file that was not copied is opened by its name,
	 * for later messages. */
	if (!err)
		err = open_file(NULL,
		    !is_stdin && !fstat(fd, &st) && st.st_nlink ? path : bare,
		    opts, out_manifest, out, msg);
	if (err && strncmp(msg->text, bare, len) == 0) {
		const struct tally_errmsg rest = *msg;

		(void)tally_fail(msg, err, "%s%s", name, rest.text + len);
	}
	(void)close(fd);
	return err;
}

/* --- locations */

static bool has_type(const char *dir, const char *name, mode_t type)
{
	char *path = tally_format("%s%s", dir, name);
	struct stat st;
	const bool is_found = !object_store_is_s3(dir) &&
			      stat(path, &st) == 0 &&
			      (st.st_mode & S_IFMT) == type;

	free(path);
	return is_found;
}

static int open_site(const char *location, const struct repo_opts *opts,
    struct repo_site *out, struct tally_errmsg *msg)
{
	int err;

	repo_close(out->repo);
	catalog_fini(&out->catalog);
	err = repo_open(location, opts, &out->repo, msg);
	if (err)
		return err;
	out->repo->opts.lists_bare_files = true;
	out->name = out->repo->location;
	return catalog_load(out->repo, &out->catalog, msg);
}

/* Remove the last component of path, and note what it selects. */
static bool take_suffix(char *path, struct repo_source *s)
{
	char *slash = strrchr(path, '/');
	const char *last = slash ? slash + 1 : path;
	const char *hex = strncmp(last, "cluster-", strlen("cluster-"))
			      ? last
			      : last + strlen("cluster-");

	if (s->has_cluster || strlen(last) >= sizeof(s->name))
		return false;
	if (!*last || !strcmp(last, ".") || !strcmp(last, ".."))
		return false;
	/* Only the bucket is left. */
	if (object_store_is_s3(path) && slash < path + strlen("s3://"))
		return false;
	if (repo_parse_hex(hex, s->cluster, sizeof(s->cluster)) &&
	    strchr("-", hex[2 * sizeof(s->cluster)]))
		s->has_cluster = true;
	else if (!*s->name ||
		 (!strcmp(s->name, "data") &&
		     (backup_id_valid(last) || !strcmp(last, "latest"))))
		(void)snprintf(s->name, sizeof(s->name), "%s", last);
	else
		return false;
	if (slash)
		slash[slash == path] = '\0';
	else
		memcpy(path, ".", 2);
	return true;
}

static bool has_name(const struct repo_source *s)
{
	const struct catalog *c = &s->site.catalog;
	bool is_found =
	    !*s->name || backup_id_valid(s->name) || !strcmp(s->name, "latest");

	for (size_t i = 0; i < c->count; i++)
		is_found |= !strcmp(c->items[i].label, s->name) ||
			    !c->items[i].is_trusted;
	return c->count && is_found;
}

/* Try the path itself, and then its parents. Fails with TALLY_ENOTFOUND if none
 * holds what the rest names. */
static int search_parents(char *path, const struct repo_opts *opts,
    struct repo_source *out, struct tally_errmsg *msg)
{
	for (int i = 0; i < SUFFIXES_MAX && take_suffix(path, out); i++) {
		int err = open_site(path, opts, &out->site, msg);

		if (!err && has_name(out))
			return 0;
		if (err && err != TALLY_EPERM && err != TALLY_EACCES &&
		    err != TALLY_ENOTDIR)
			return err;
	}
	return TALLY_ENOTFOUND;
}

struct stray_search {
	const char *location;
	struct tally_errmsg *msg;
};

static int on_stray(const char *name, uint64_t size, void *arg)
{
	const struct stray_search *s = arg;
	const char *suffix = strstr(name, ".backup");

	if (!suffix)
		suffix = strstr(name, ".tar");
	/* The cron job has not finished a .tmp file. */
	if (!size || !suffix || strstr(suffix, ".tmp"))
		return 0;
	return tally_fail(s->msg, TALLY_EINVAL,
	    "%s has files that may be backups but are not named tally-ID.backup, such as %s; "
	    "give one of them to --from",
	    s->location, name);
}

/* Open a location without any manifest. It must not pass for empty if it holds
 * data files that have been renamed or compressed. */
static int open_empty(const char *location, const struct repo_opts *opts,
    struct repo_site *out, struct tally_errmsg *msg)
{
	const int err = open_site(location, opts, out, msg);

	if (err || out->catalog.count)
		return err;
	return object_list(out->repo->objects, "tally", NULL, on_stray,
	    &(struct stray_search){location, msg}, msg);
}

int repo_source_open(const char *from, const struct repo_opts *opts,
    struct repo_source *out, struct tally_errmsg *msg)
{
	const bool is_data_dir = has_type(from, "/backups", S_IFDIR);
	char *path = tally_format("%s%s", from, is_data_dir ? "/backups" : "");
	int err;

	*out = (struct repo_source){.has_cluster = false};
	for (size_t len = strlen(path); len > 1 && path[len - 1] == '/';)
		path[--len] = '\0';
	err = open_site(from, opts, &out->site, msg);
	if (!err && !out->site.catalog.count && is_data_dir)
		err = open_site(path, opts, &out->site, msg);
	if (!err && !out->site.catalog.count && !is_data_dir &&
	    (err = search_parents(path, opts, out, msg)) == TALLY_ENOTFOUND) {
		*out->name = '\0';
		out->has_cluster = false;
		if (has_type(from, "/manifest", S_IFREG))
			err = tally_fail(msg, TALLY_ENOTFOUND,
			    "%s is only the manifest of a backup; "
			    "copy the whole location, or use `tally backup download`",
			    from);
		else
			err =
			    object_store_is_s3(from) ||
				    has_type(from, "", S_IFDIR)
				? open_empty(from, opts, &out->site, msg)
				: tally_fail(msg, TALLY_ENOTFOUND,
				      "%s does not exist, and names no backup",
				      from);
	}
	if (strcmp(out->name, "latest") == 0)
		*out->name = '\0';
	free(path);
	return err;
}

void repo_source_fini(struct repo_source *s)
{
	catalog_fini(&s->site.catalog);
	repo_close(s->site.repo);
	s->site.repo = NULL;
}

/* --- points */

/* A source that is one backup leaves no point to choose. */
static int check_no_point(
    const char *from, const struct repo_query *q, struct tally_errmsg *msg)
{
	return q->kind == REPO_NEWEST
		   ? 0
		   : tally_fail(msg, TALLY_EINVAL,
			 "%s is one backup; "
			 "to choose a point, name the directory or URL of the backups and the archive",
			 from);
}

static int open_location(const char *from, const struct repo_opts *opts,
    struct repo_query q, const struct repo_scratch *scratch,
    struct recovery_point **out, struct tally_errmsg *msg)
{
	struct repo_source s;
	struct repo_choice choice;
	int err = repo_source_open(from, opts, &s, msg);

	if (!err && *s.name)
		err = check_no_point(from, &q, msg);
	if (*s.name) {
		q.kind = REPO_NAME;
		q.name = s.name;
	}
	if (s.has_cluster)
		q.cluster = s.cluster;
	if (!err)
		err = repo_resolve(&s.site, 1, &q, &choice, msg);
	if (!err)
		err = repo_point_open(s.site.repo, &choice, scratch, out, msg);
	if (!err) {
		/* A point in a file of the location has a handle of its own. */
		*((*out)->repo ? &(*out)->outer_repo : &(*out)->repo) =
		    s.site.repo;
		s.site.repo = NULL;
	}
	repo_source_fini(&s);
	return err;
}

/* Check that ID/data holds that backup, and not another genuine one. */
static int check_name(
    const char *file, const struct recovery_point *p, struct tally_errmsg *msg)
{
	char *copy = tally_strdup(file);
	const bool is_data = strcmp(basename(copy), "data") == 0;
	const char *id = basename(dirname(copy));
	const bool is_other =
	    is_data && backup_id_valid(id) && strcmp(id, p->name) != 0;

	free(copy);
	return is_other
		   ? tally_fail(msg, TALLY_ECORRUPT,
			 "%s holds another backup, %s; if you want that one, move the file to another directory",
			 file, p->name)
		   : 0;
}

/* Report whether dir is the directory of one backup. A location is not, even if
 * someone has put a file of that name into it. */
static bool holds_data_file(const char *dir, const struct repo_opts *opts)
{
	struct repo_site site = {.repo = NULL};
	const bool holds =
	    has_type(dir, "/data", S_IFREG) &&
	    (open_site(dir, opts, &site, NULL) || !site.catalog.count);

	catalog_fini(&site.catalog);
	repo_close(site.repo);
	return holds;
}

int repo_source_point(const char *from, const struct repo_opts *opts,
    const struct repo_query *query, const struct repo_scratch *scratch,
    struct recovery_point **out, struct tally_errmsg *msg)
{
	const bool is_file = has_type(from, "", S_IFREG);
	const bool is_backup = is_file || holds_data_file(from, opts);
	char *file = tally_format("%s%s", from, is_file ? "" : "/data");
	struct manifest m;
	int err;

	*out = NULL;
	if (!is_backup)
		err = open_location(from, opts, *query, scratch, out, msg);
	else if (!(err = check_no_point(from, query, msg)))
		err = repo_wrapped_point(file, opts, scratch, &m, out, msg);
	if (!err && is_backup)
		err = check_name(file, *out, msg);
	free(file);
	if (!err && query->cluster &&
	    memcmp((*out)->ancestry.items[0], query->cluster,
		STORE_CLUSTER_ID_LEN) != 0 &&
	    !query->ancestry)
		err = tally_fail(msg, TALLY_EINVAL,
		    "%s is of cluster %s, not of the requested one",
		    (*out)->name,
		    repo_cluster_hex((*out)->ancestry.items[0]).s);
	if (err) {
		recovery_close(*out);
		*out = NULL;
	}
	return err;
}
