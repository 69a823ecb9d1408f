/* SPDX-License-Identifier: Apache-2.0
 *
 * The layout of the mount: one row per virtual path, giving its mode and
 * content source. Rows are immutable and may be used from any
 * thread.
 */
#ifndef TALLY_FS_UTIL_TREE_H
#define TALLY_FS_UTIL_TREE_H

#include <stddef.h>
#include <stdint.h>

#include "base/buf.h"

enum tree_kind {
	TREE_DIR,
	TREE_KEYS,   /* root of the key namespace */
	TREE_CACHE,  /* root of the cache namespace */
	TREE_BLOBS,  /* root of the blob namespace */
	TREE_TOPICS, /* directory of event topics */
	TREE_TOPIC,
	TREE_BACKUPS,  /* directory of backup IDs and fixed rows */
	TREE_BACKUP,   /* one backup; its files can be unlinked */
	TREE_MEMBERS,  /* directory of members, by name or ID */
	TREE_API_KEYS, /* directory of API key IDs */
	TREE_FILE,
	TREE_LINK,
	TREE_CTL,        /* control file */
	TREE_CREDENTIAL, /* for the user who opens it; not listed */
	TREE_DATA,       /* streamed */
	TREE_LOG,        /* grows while it is open */
	TREE_HISTORY,    /* any time or revision is a point, none is listed */
	TREE_POINT,      /* a past state; not listed */
	TREE_POINT_LINK, /* to the present meaning of a relative time
			  * or backup */
	TREE_PAST_ROOT,  /* its keys or blobs */
	TREE_PAST_ENTRY, /* an entry of any kind, at any depth below those */
	TREE_WATCHES,    /* any name is a watch, none is listed */
	TREE_WATCH,
};

/* Source of a file's content. route and arg are fields of its row. */
enum tree_render {
	TREE_NOTHING,
	TREE_README, /* the text arg */
	TREE_ROUTE,  /* response body of route */
	TREE_REPORT, /* likewise, with the current revision if it is known */
	TREE_HEALTH, /* status or error reported by route */
	TREE_ALARMS,
	TREE_STATUS,       /* field arg of /status */
	TREE_MEMBER,       /* field arg of the enclosing member */
	TREE_API_KEY,      /* field arg of the enclosing API key */
	TREE_MEMBER_LINK,  /* to the member that field arg of /cluster names */
	TREE_LATEST,       /* to the newest complete backup */
	TREE_LABEL,        /* to the newest backup with the link's name */
	TREE_BACKUP_ROUTE, /* response body of backups/ID/arg */
	TREE_CHECKSUM,     /* of the enclosing backup, as by sha256sum(1) */
	TREE_LAST_ERROR,
	TREE_USAGE, /* usage and history of the operation named arg */
};

struct tree_row {
	const char *path; /* "*" stands for a dynamic name */
	enum tree_kind kind;
	uint32_t mode; /* permission bits */
	enum tree_render render;
	const char *route;
	const char *arg;
	unsigned age_ms; /* how long content is cached */
};

const struct tree_row *tree_root(void);
/* Return the row for name in dir, or NULL. For a "*" row the caller must check
 * that the name exists. */
const struct tree_row *tree_child(const struct tree_row *dir, const char *name);
/* Iterate over the rows in dir, including "*". Start with *at = 0; NULL marks
 * the end. */
const struct tree_row *tree_next(const struct tree_row *dir, size_t *at);
bool tree_is_any(const struct tree_row *row);
/* Return the last component of the row's path. */
const char *tree_name(const struct tree_row *row);
/* Convert between rows and the numbers used in recovery records. NULL is 0. */
unsigned tree_number(const struct tree_row *row);
const struct tree_row *tree_numbered(unsigned number);
/* Return a hash of the layout, to detect recovery records from another
 * version. */
uint64_t tree_stamp(void);
/* Return the inode number of a row whose path contains no "*". */
uint64_t tree_id(const struct tree_row *row);
/* Return true for a directory that always exists. */
bool tree_is_fixed(const struct tree_row *row);
bool tree_is_dir(const struct tree_row *row);
/* Return true if the file is too expensive to render for stat(2). */
bool tree_is_slow(const struct tree_row *row);
/* Return true if reading the row reads data of all tenants, which the daemon
 * refuses to a request that names one. */
bool tree_spans_tenants(const struct tree_row *row);

/* Return advice for a user who has tried to change the row, or a name in it. */
const char *tree_hint(const struct tree_row *row);

/* Return true if a name in backups/ has the form of an ID, not of a label. */
bool tree_is_backup_id(const char *name);

#endif
