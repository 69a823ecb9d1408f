/* SPDX-License-Identifier: Apache-2.0
 *
 * The answer to "what could I restore now, and from where?", as one JSON
 * document for the daemon and the CLI. See "Restorable states"
 * in doc/API.md. */
#ifndef TALLY_REPO_RETENTION_DESCRIBE_H
#define TALLY_REPO_RETENTION_DESCRIBE_H

#include "repo/restore/resolve.h"
#include "repo/retention/inventory.h"

struct inventory_list {
	struct timeline_inventory *items; /* oldest first */
	size_t count;
};

/* Scan the timelines of a cluster in a site, or all if cluster is NULL. The
 * caller finalizes *out, even after an error.
 *
 * Unless only_id is NULL, the caller needs no backup but that one, or with ""
 * none. The others may then be dropped from the catalog, and their indexes are
 * not read. */
int inventory_list_run(struct repo_site *site, const uint8_t *cluster,
    const char *only_id, struct inventory_list *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void inventory_list_fini(struct inventory_list *l);

/* Add the ranges of an inventory to the open array. */
void describe_ranges(const struct timeline_inventory *s, struct json_writer *w);

struct describe_opts {
	tally_nsec now_ns;
	/* The only cluster to describe, or NULL for all. */
	const uint8_t *cluster;
	/* Describe the others too, although the verdict is about that cluster.
	 * A site without an absolute path or URL is a member's directory. */
	bool is_daemon;
	/* For the restore commands; each may be NULL or "". */
	const char *key_file, *passphrase_file, *old_key_files;
};

/* Scan the sites, and add the document's members to the open object. A site
 * that fails is reported there, so the only errors are TALLY_EINTR and
 * TALLY_ENOMEM. This clears the heads of the sites. */
int describe_sites(struct repo_site *sites, size_t count,
    const struct describe_opts *opts, struct json_writer *w,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
