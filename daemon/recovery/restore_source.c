// SPDX-License-Identifier: Apache-2.0
/* Opens and materializes the source of an online restore. */
#include <config.h>

#include "daemon/recovery/restore_priv.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>

#include "backup/catalog.h"
#include "backup/source.h"
#include "base/file.h"
#include "daemon/recovery/past.h"

struct opening {
	struct backups *backups;
	const struct restore_order *order;
	struct restore_source *source;
	struct backup_progress *progress;
	struct archive archive;
	struct recovery_point *point;
	struct tally_errmsg *msg;
};

int restore_check_scratch(
    struct backups *b, uint64_t bytes, struct tally_errmsg *msg)
{
	const char *dir = b->conf->backup.dir;

	if (tally_file_free_bytes(dir) >= bytes + backups_min_free(b))
		return 0;
	return tally_fail(msg, TALLY_EFULL,
	    "%s has no room for %" PRIu64
	    " bytes of temporary files; free some space there",
	    dir, bytes);
}

static int open_archive_point(struct opening *o)
{
	o->progress->min_free_bytes = backups_min_free(o->backups);
	return archive_point_open(&o->archive, &o->order->target,
	    o->source->dir.s, o->progress, &o->point, o->msg);
}

static int open_own_archive(struct opening *o)
{
	o->progress->min_free_bytes = backups_min_free(o->backups);
	return past_open_point(o->backups->host, &o->order->target,
	    o->source->dir.s, o->progress, &o->archive, &o->point, o->msg);
}

/* Open a file, a directory or a bucket. */
static int open_location(struct opening *o, struct backup_chain **out)
{
	const struct object_store_opts s3 = conf_s3_opts(o->backups->conf);
	const struct backup_source source = {.from = o->order->from,
	    .tenant = o->order->tenant,
	    .s3 = &s3,
	    .key = o->backups->key,
	    .progress = o->progress};
	int err =
	    object_store_open(source.from, &s3, &o->archive.objects, o->msg);

	o->archive.key = source.key;
	if (o->order->target.kind != ARCHIVE_LATEST ||
	    (!err && archive_exists(o->archive.objects)))
		return err ? err : open_archive_point(o);
	return backup_source_open(&source, out, o->msg);
}

static int open_point(struct opening *o, int upload_fd)
{
	const char *from = o->order->from;
	struct backup_chain *chain = NULL;
	char path[32];
	int err;

	if (o->order->upload) {
		(void)snprintf(
		    path, sizeof(path), "/proc/self/fd/%d", upload_fd);
		err = backup_chain_open_file(
		    path, o->backups->key, o->progress, &chain, o->msg);
		if (err)
			tally_fail_prefix(o->msg, "the uploaded file");
	} else if (!from) {
		err = open_own_archive(o);
	} else if (from[0] == '/' || object_store_is_s3(from)) {
		err = open_location(o, &chain);
	} else {
		err =
		    backups_open(o->backups, from, o->progress, &chain, o->msg);
	}
	if (!err && chain)
		o->point = backup_chain_point(chain);
	return err;
}

static int materialize(struct opening *o)
{
	struct restore_source *s = o->source;
	struct recovery_opts opts = {.tenant = o->order->tenant,
	    .prefix = o->order->prefix,
	    .may_be_empty = true,
	    .with_chunks = true,
	    .progress = o->progress};
	struct recovery_result result;
	int err = recovery_check_tenant(o->point, &opts.tenant, o->msg);

	if (!err)
		err = restore_check_scratch(o->backups,
		    o->order->tenant ? 0 : 2 * o->point->state.bytes, o->msg);
	if (err)
		return err;
	(void)snprintf(s->name, sizeof(s->name), "%s",
	    o->order->upload ? "the uploaded backup" : o->point->name);
	(void)snprintf(
	    s->tenant, sizeof(s->tenant), "%s", opts.tenant ? opts.tenant : "");
	s->revision = o->point->state.revision;
	return recovery_materialize(o->point, s->dir.s, &opts, &result, o->msg);
}

static int open_copy(struct restore_source *s, struct tally_errmsg *msg)
{
	struct tally_path blobs;
	int err = store_open(s->dir.s, &(struct store_opts){0}, &s->store, msg);

	if (!err)
		err = store_begin_read(s->store, &s->txn);
	if (!err)
		err = tally_file_join(s->dir.s, RECOVERY_BLOBS, &blobs, msg);
	return err ? err : chunks_open(blobs.s, 0, &s->chunks, msg);
}

int restore_source_open(struct backups *b, const struct restore_order *order,
    int upload_fd, struct restore_source *out, struct tally_errmsg *msg)
{
	struct opening o = {.backups = b,
	    .order = order,
	    .source = out,
	    .progress = &order->progress->source,
	    .msg = msg};
	char id[BACKUP_ID_LEN + 1]; /* that no backup has */
	int err;

	(void)snprintf(id, sizeof(id), "19700101T000000Z-%06u",
	    randombytes_random() % 1000000);
	err = backup_catalog_scratch(b->conf->backup.dir, id, &out->dir, msg);
	if (!err)
		err = open_point(&o, upload_fd);
	if (!err)
		err = materialize(&o);
	recovery_close(o.point);
	object_store_close(o.archive.objects);
	return err ? err : open_copy(out, msg);
}

void restore_source_close(struct restore_source *s)
{
	if (s->chunks)
		chunks_close(s->chunks);
	store_abort(s->txn);
	store_close(s->store);
	if (*s->dir.s)
		(void)tally_file_remove_tree(NULL, s->dir.s, NULL);
	s->chunks = NULL;
	s->txn = NULL;
	s->store = NULL;
	*s->dir.s = '\0';
}
