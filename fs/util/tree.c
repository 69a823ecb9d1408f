// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/tree.h"

#include <string.h>

#include "base/err.h"
#include "fs/core/inode.h"

#define API "/db/api/v1/"

enum { TREE_METRICS_MS = 1000, TREE_STATE_MS = 200, TREE_FOREVER = 0x7fffffff };

#define DIR(p, k, h)                                                           \
	{                                                                      \
		p, k, 0755, TREE_NOTHING, NULL, NULL, 0, h                     \
	}
#define CTL(p, r, h)                                                           \
	{                                                                      \
		p, TREE_CTL, 0660, TREE_USAGE, r, NULL, 0, h                   \
	}
#define METRIC(p, r, h)                                                        \
	{                                                                      \
		p, TREE_FILE, 0444, TREE_ROUTE, r, NULL, TREE_METRICS_MS, h    \
	}
#define STATE(p, how, r, a, h)                                                 \
	{                                                                      \
		p, TREE_FILE, 0444, how, r, a, TREE_STATE_MS, h                \
	}
#define LINK(p, how, a, h)                                                     \
	{                                                                      \
		p, TREE_LINK, 0777, how, NULL, a, TREE_STATE_MS, h             \
	}
#define MEMBER(field, h)                                                       \
	STATE("cluster/members/*/" field, TREE_MEMBER, NULL, field, h)
#define API_KEY(field, h)                                                      \
	STATE("auth/keys/*/" field, TREE_API_KEY, NULL, field, h)
#define OPS(category)                                                          \
	METRIC("metrics/ops/" category, API "metrics/ops?category=" category,  \
	    "operations on " category " in the last second")

static const struct tree_row tree_rows[] = {
    DIR("", TREE_DIR, NULL),
    {"README", TREE_FILE, 0444, TREE_README, NULL, NULL, TREE_FOREVER,
	"this text"},
    DIR("keys", TREE_KEYS, "the values: every file is one key"),
    DIR("cache", TREE_CACHE,
	"the same for values that may go: after an hour, or for room"),
    DIR("blobs", TREE_BLOBS, "large files, the same way"),
    DIR("events", TREE_TOPICS,
	"topics: append to one and all who follow it see"),
    {"events/*", TREE_TOPIC, 0644, TREE_NOTHING, NULL, NULL, 0,
	"a line is an event; tail -f follows, rm forgets it"},
    DIR("ctl", TREE_DIR, "commands: one line is one command"),
    CTL("ctl/cas", API "cas", "compare and swap"),
    CTL("ctl/cad", API "cad", "compare and delete"),
    CTL("ctl/setnx", API "setnx", "set if there is nothing yet"),
    CTL("ctl/bump", API "bump", "add to a number"),
    CTL("ctl/txn", API "txn", "change several keys, all or nothing"),
    DIR("ctl/cache", TREE_DIR, "some of these for cache/"),
    CTL("ctl/cache/cas", API "cache/cas", "compare and swap"),
    CTL("ctl/cache/setnx", API "cache/setnx", "set if there is nothing yet"),
    CTL("ctl/cache/bump", API "cache/bump", "add to a number"),
    CTL("ctl/member", API "member", "add, promote, demote or remove a node"),
    CTL("ctl/leader", API "leader", "have another node lead"),
    CTL("ctl/reload", API "admin/reload", "read the configuration again"),
    CTL("ctl/rate-limit", "/admin/rate-limit",
	"requests a second that a client may make"),
    CTL("ctl/log-level", API "admin/config", "debug, info, warn or error"),
    {"ctl/last_error", TREE_FILE, 0444, TREE_LAST_ERROR, NULL, NULL, 0,
	"what went wrong last, in words, for the user who reads it"},
    DIR("watch", TREE_WATCHES,
	"changes as they come: cat watch/app; ls shows none"),
    {"watch/*", TREE_WATCH, 0444, TREE_NOTHING, NULL, NULL, 0,
	"of keys that begin so, a line each; / is %2F, * is all"},
    DIR("backups", TREE_BACKUPS, "backups; rm -r or rmdir of one deletes it"),
    CTL("backups/new", API "backups",
	"write a label: takes a backup, returns when it is verified"),
    LINK("backups/latest", TREE_LATEST, NULL, "the newest complete backup"),
    DIR("backups/*", TREE_BACKUP, "one backup"),
    {"backups/*/manifest.json", TREE_FILE, 0444, TREE_BACKUP_ROUTE, NULL,
	"manifest.json", TREE_STATE_MS, "what is in it, with its hashes"},
    {"backups/*/status", TREE_FILE, 0444, TREE_BACKUP_ROUTE, NULL, "status",
	TREE_STATE_MS, "how far it is"},
    {"backups/*/verify", TREE_FILE, 0440, TREE_BACKUP_ROUTE, NULL, "verify", 0,
	"reading this reads every byte of it again"},
    {"backups/*/data", TREE_DATA, 0440, TREE_NOTHING, NULL, "data",
	TREE_FOREVER, "the archive itself, a tar"},
    DIR("metrics", TREE_DIR, "counters and rates"),
    METRIC("metrics/prometheus", "/metrics", "for Prometheus"),
    METRIC("metrics/json", "/stats", "the same as JSON"),
    METRIC("metrics/rates.json", API "metrics/rates",
	"operations per second over 1, 10 and 60 s"),
    DIR("metrics/history", TREE_DIR, "what was, as CSV"),
    METRIC("metrics/history/1m.csv", API "metrics/history?window=1m",
	"the last minute"),
    METRIC("metrics/history/5m.csv", API "metrics/history?window=5m",
	"the last 5 minutes"),
    METRIC("metrics/history/1h.csv", API "metrics/history?window=1h",
	"the last hour"),
    DIR("metrics/ops", TREE_DIR, "one number a file"),
    OPS("values"),
    OPS("cache"),
    OPS("events"),
    OPS("subscriptions"),
    OPS("blobs"),
    OPS("system"),
    DIR("cluster", TREE_DIR, "the nodes and how they are"),
    STATE("cluster/status.json", TREE_ROUTE, "/cluster", NULL,
	"all of this directory as one document"),
    LINK("cluster/leader", TREE_MEMBER_LINK, "leader",
	"link to the member that leads"),
    LINK("cluster/self", TREE_MEMBER_LINK, "self",
	"link to the node behind this mount"),
    STATE("cluster/health", TREE_HEALTH, "/healthz", NULL,
	"ok while the daemon's process works"),
    STATE("cluster/ready", TREE_HEALTH, "/readyz", NULL,
	"ok while it serves, else why not"),
    STATE("cluster/alarms", TREE_ALARMS, "/status", NULL,
	"one a line; empty is good"),
    DIR("cluster/members", TREE_MEMBERS, "one directory for each node"),
    DIR("cluster/members/*", TREE_DIR, "one node"),
    MEMBER("address", "where its peers reach it"),
    MEMBER("role", "voter, standby or spare"),
    MEMBER("state", "leader, follower, unknown"),
    MEMBER("match_index", "what it surely has of the log"),
    MEMBER("lag_entries", "how many entries it is behind"),
    MEMBER("lag_ms", "and how long"),
    MEMBER("last_contact_ms", "since the leader heard of it"),
    MEMBER("version", "of its program"),
    {"auth", TREE_DIR, 0700, TREE_NOTHING, NULL, NULL, 0,
	"who may use the API; for root"},
    DIR("auth/keys", TREE_API_KEYS, "one directory for each API key"),
    DIR("auth/keys/*", TREE_DIR, "one key, by its id"),
    API_KEY("key_name", "what it was called"),
    API_KEY("role", "readonly, readwrite or admin"),
    API_KEY("tenant", "whose data it is for"),
    API_KEY("prefix", "names that it may use begin so"),
    API_KEY("created", "when it was made"),
    API_KEY("expires", "when it ends; empty: never"),
    STATE("limits.json", TREE_ROUTE, API "limits", NULL,
	"what this tenant uses and may use"),
    STATE("status.json", TREE_ROUTE, "/status", NULL,
	"everything about this node, one document"),
    STATE("config", TREE_ROUTE, API "config", NULL,
	"the settings in effect and where each comes from"),
};

enum { TREE_ROWS = sizeof(tree_rows) / sizeof(tree_rows[0]) };

static const char tree_intro[] =
    "TallyFS: a replicated key store, used through files.\n"
    "\n"
    "  echo v > keys/app/db/host        set a value, durable when it returns\n"
    "  cat keys/app/db/host             read it\n"
    "  echo line >> keys/app/log        append, atomic on all nodes\n"
    "  mv keys/app/new keys/app/cur     replace at once\n"
    "  rm -r keys/app                   and so on: they are files\n"
    "  setfattr -n user.tally.ttl -v 60 keys/k      expires in a minute\n"
    "  getfattr -n user.tally.hash keys/k           also revision, version\n"
    "  cp root.img blobs/               large files, of any size\n"
    "  echo done >> events/jobs         tell everybody who follows it\n"
    "\n"
    "A value is written by one command, whole, and readers see the old or the\n"
    "new one. A new file is there with its first bytes, or when it is closed.\n"
    "\n"
    "Commands are lines of JSON. The write fails if the command fails, so a\n"
    "shell sees it; ctl/last_error says why. Reading from the same descriptor\n"
    "gives the answers; cat of a command says how it is used.\n"
    "\n"
    "  echo '{\"key\":\"n\",\"old_value\":\"1\",\"new_value\":\"2\"}' > "
    "ctl/cas\n"
    "  exec 3<>ctl/bump; echo 'n +5' >&3; cat <&3; exec 3>&-\n"
    "  echo nightly > backups/new && ls backups\n"
    "\n"
    "Errors: EROFS no quorum, nothing done; ETIMEDOUT nobody knows whether it\n"
    "was done; ECANCELED the comparison failed; EAGAIN not readable now; "
    "EFBIG\n"
    "too large; EDQUOT, ENOSPC no room; EBUSY too many requests.\n"
    "\n";

const struct tree_row *tree_root(void)
{
	return &tree_rows[0];
}

const char *tree_name(const struct tree_row *row)
{
	const char *slash = strrchr(row->path, '/');

	return slash ? slash + 1 : row->path;
}

bool tree_is_any(const struct tree_row *row)
{
	return strcmp(tree_name(row), "*") == 0;
}

static bool tree_is_in(const struct tree_row *row, const struct tree_row *dir)
{
	size_t len = strlen(dir->path);
	const char *name = tree_name(row);

	if (row == tree_root())
		return false;
	if (len == 0)
		return name == row->path;
	return (size_t)(name - row->path) == len + 1 &&
	       strncmp(row->path, dir->path, len) == 0;
}

const struct tree_row *tree_next(const struct tree_row *dir, size_t *at)
{
	while (*at < TREE_ROWS) {
		const struct tree_row *row = &tree_rows[(*at)++];

		if (tree_is_in(row, dir))
			return row;
	}
	return NULL;
}

const struct tree_row *tree_child(const struct tree_row *dir, const char *name)
{
	const struct tree_row *any = NULL, *row;
	size_t at = 0;

	while ((row = tree_next(dir, &at))) {
		if (tree_is_any(row))
			any = row;
		else if (strcmp(tree_name(row), name) == 0)
			return row;
	}
	return any;
}

unsigned tree_number(const struct tree_row *row)
{
	return row ? (unsigned)(row - tree_rows) + 1 : 0;
}

const struct tree_row *tree_numbered(unsigned number)
{
	return number && number <= TREE_ROWS ? &tree_rows[number - 1] : NULL;
}

uint64_t tree_stamp(void)
{
	uint64_t h = UINT64_C(0xcbf29ce484222325);

	for (size_t i = 0; i < TREE_ROWS; i++)
		for (const char *p = tree_rows[i].path;; p++) {
			h = (h ^ (unsigned char)*p) * UINT64_C(0x100000001b3);
			if (!*p)
				break;
		}
	return h;
}

uint64_t tree_id(const struct tree_row *row)
{
	if (row == tree_root())
		return INODE_ROOT;
	return INODE_PRIVATE + (uint64_t)(row - tree_rows);
}

bool tree_is_dir(const struct tree_row *row)
{
	switch (row->kind) {
	case TREE_DIR:
	case TREE_KEYS:
	case TREE_CACHE:
	case TREE_BLOBS:
	case TREE_TOPICS:
	case TREE_BACKUPS:
	case TREE_BACKUP:
	case TREE_MEMBERS:
	case TREE_API_KEYS:
	case TREE_WATCHES:
		return true;
	case TREE_FILE:
	case TREE_LINK:
	case TREE_CTL:
	case TREE_DATA:
	case TREE_TOPIC:
	case TREE_WATCH:
		break;
	}
	return false;
}

bool tree_is_fixed(const struct tree_row *row)
{
	return tree_is_dir(row) && !strchr(row->path, '*');
}

bool tree_is_slow(const struct tree_row *row)
{
	return row->render == TREE_BACKUP_ROUTE &&
	       strcmp(row->arg, "verify") == 0;
}

void tree_readme(struct tally_buf *out)
{
	tally_buf_str(out, tree_intro);
	for (size_t i = 1; i < TREE_ROWS; i++) {
		const struct tree_row *row = &tree_rows[i];

		tally_buf_printf(out, "  %-33s%s %s\n", row->path,
		    tree_is_dir(row) ? "/" : " ", row->help);
	}
}
