/* SPDX-License-Identifier: Apache-2.0
 *
 * The fixed part of the mount: every path that is not a key is one row of
 * tree.c's table, with its mode, where its content comes from and the line that
 * README says about it. Constant, so safe from any thread.
 */
#ifndef TALLY_FS_UTIL_TREE_H
#define TALLY_FS_UTIL_TREE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/buf.h"

enum tree_kind {
	TREE_DIR,
	TREE_KEYS,   /* the root of the entries */
	TREE_CACHE,  /* the same of cached values */
	TREE_BLOBS,  /* and of blobs */
	TREE_TOPICS, /* names are topics of events */
	TREE_TOPIC,
	TREE_BACKUPS,  /* names are the ids of backups, and some rows */
	TREE_BACKUP,   /* one of them; its files can be removed */
	TREE_MEMBERS,  /* names are the ids of members */
	TREE_API_KEYS, /* likewise */
	TREE_FILE,
	TREE_LINK,
	TREE_CTL,     /* takes command lines */
	TREE_DATA,    /* streamed */
	TREE_WATCHES, /* any name is a watch, none is listed */
	TREE_WATCH,
};

/* How a file or link is rendered; arg is the row's. */
enum tree_render {
	TREE_NOTHING,
	TREE_README,
	TREE_ROUTE,  /* the body that route answers */
	TREE_HEALTH, /* ok, or what is wrong, by route */
	TREE_ALARMS,
	TREE_MEMBER,      /* field arg of the member whose directory it is in */
	TREE_API_KEY,     /* the same of an API key */
	TREE_MEMBER_LINK, /* to the member that field arg of /cluster names */
	TREE_LATEST,      /* to the newest complete backup */
	TREE_BACKUP_ROUTE, /* what backups/ID/arg answers */
	TREE_LAST_ERROR,
	TREE_USAGE, /* of a command, and the caller's last answers */
};

struct tree_row {
	const char *path; /* "*" is any name that the directory's kind has */
	enum tree_kind kind;
	uint32_t mode; /* permission bits */
	enum tree_render render;
	const char *route;
	const char *arg;
	unsigned age_ms; /* an older rendering is made again */
	const char *help;
};

const struct tree_row *tree_root(void);
/* The row of a name in a directory; NULL if there is none. For a name that
 * matches "*" somebody must still ask whether it exists. */
const struct tree_row *tree_child(const struct tree_row *dir, const char *name);
/* The rows of a directory one after the other, from *at = 0; NULL at the end.
 * A "*" row comes too. */
const struct tree_row *tree_next(const struct tree_row *dir, size_t *at);
bool tree_is_any(const struct tree_row *row);
/* Last component of its path. */
const char *tree_name(const struct tree_row *row);
/* Node id of a row whose path has no "*". */
/* Of a row, and back: for notes that another process reads. 0 and NULL: none.
 */
unsigned tree_number(const struct tree_row *row);
const struct tree_row *tree_numbered(unsigned number);
/* Changes with the rows, so that such notes are not misread. */
uint64_t tree_stamp(void);
uint64_t tree_id(const struct tree_row *row);
/* A directory that is always there. */
bool tree_is_fixed(const struct tree_row *row);
bool tree_is_dir(const struct tree_row *row);
/* Does rendering it take so long that only open may do it? */
bool tree_is_slow(const struct tree_row *row);

/* The content of README. */
void tree_readme(struct tally_buf *out);

#endif
