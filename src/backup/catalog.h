/* SPDX-License-Identifier: Apache-2.0
 *
 * The backup catalog: listing, id allocation and deletion in one directory. All
 * state is on disk and all calls block.
 *
 *     DIR/<id>/         complete
 *     DIR/.tmp-<id>/    running or failed
 *     DIR/.trash-<id>/  being deleted
 *     DIR/.drill-<id>/  a trial restore
 *     DIR/.last-id      the last id allocated
 */
#ifndef TALLY_BACKUP_CATALOG_H
#define TALLY_BACKUP_CATALOG_H

#include "backup/manifest.h"
#include "base/file.h"

enum { BACKUP_FAILED_MAX = 16 /* failed backups retained */ };

struct backup_entry {
	char id[BACKUP_ID_LEN + 1];
	enum backup_state state;
};

/* Check that id has the form YYYYMMDDTHHMMSSZ-NNNNNN. */
bool backup_id_valid(const char *id);

/* Create dir if needed and remove incomplete backups. Call at startup. */
int backup_catalog_prepare(
    const char *dir, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Durably allocate an id greater than all earlier ones, even if the clock moved
 * backwards. Also prunes old failed backups. */
int backup_catalog_new_id(const char *dir, tally_nsec now_ns,
    char out[BACKUP_ID_LEN + 1], struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Further conditions, for a directory that is one of several. */
struct backup_id_rules {
	const char *after; /* also exceed this id, unless NULL */
	/* The counter must have this residue, unless modulus is 0. */
	unsigned modulus, residue;
};
int backup_catalog_new_id_with(const char *dir, tally_nsec now_ns,
    const struct backup_id_rules *rules, char out[BACKUP_ID_LEN + 1],
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* List backups, oldest first. The caller frees *out. */
int backup_catalog_list(const char *dir, struct backup_entry **out,
    size_t *out_n, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Look up an id, or "latest" for the newest complete backup. Returns
 * TALLY_ENOTFOUND for an unknown or malformed name. */
int backup_catalog_find(const char *dir, const char *name,
    struct backup_entry *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Build the path of a backup's "data", "manifest.json" or "status" file. */
int backup_catalog_path(const char *dir, const struct backup_entry *e,
    const char *file, struct tally_path *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Read the external manifest. Release *out with backup_manifest_fini(). */
int backup_catalog_manifest(const char *dir, const struct backup_entry *e,
    struct backup_manifest *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int backup_catalog_status(const char *dir, const struct backup_entry *e,
    struct backup_status *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Durably delete a backup. Returns TALLY_EBUSY if it is still running. */
int backup_catalog_delete(const char *dir, const struct backup_entry *e,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove what a failed attempt has left, so that its id can be used again. */
int backup_catalog_discard(
    const char *dir, const char *id, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Create an empty directory for a drill, which the caller removes. */
int backup_catalog_scratch(const char *dir, const char *id,
    struct tally_path *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
