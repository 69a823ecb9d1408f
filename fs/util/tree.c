// SPDX-License-Identifier: Apache-2.0
/* The table of virtual paths, and the README generated from it. */
#include <config.h>

#include "fs/util/tree.h"

#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "wire/op.h"
#include "wire/point.h"

#define API "/db/api/v1/"

enum { TREE_METRICS_MS = 1000, TREE_STATE_MS = 200, TREE_FOREVER = 0x7fffffff };

#define DIR(p, k, h)                                                           \
	{                                                                      \
		p, k, 0755, TREE_NOTHING, NULL, NULL, 0, h                     \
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
#define PAST(p, what)                                                          \
	DIR(p, TREE_PAST_ROOT, "the " what " at that point, read-only"),       \
	    DIR(p "/*", TREE_PAST_ENTRY, NULL)
#define LOG(name, h)                                                           \
	{                                                                      \
		"logs/" name, TREE_LOG, 0444, TREE_NOTHING, API "logs/{name}", \
		    NULL, 0, h                                                 \
	}
#define OPS(category)                                                          \
	METRIC("metrics/ops/" category, API "metrics/ops?category=" category,  \
	    "operations on " category " in the last second")

/* tree_build adds the control files that the operation table declares. */
static const struct tree_row tree_fixed[] = {
    DIR("", TREE_DIR, NULL),
    {"README", TREE_FILE, 0444, TREE_README, NULL, NULL, TREE_FOREVER,
	"this text"},
    DIR("keys", TREE_KEYS, "values, one file per key"),
    DIR("cache", TREE_CACHE, "values that expire and may be evicted"),
    DIR("blobs", TREE_BLOBS, "large files"),
    DIR("events", TREE_TOPICS, "event topics"),
    {"events/*", TREE_TOPIC, 0644, TREE_NOTHING, NULL, NULL, 0,
	"one event per line; subscribe with tail -f"},
    DIR("ctl", TREE_DIR, "control files; read one for its usage"),
    {"ctl/last_error", TREE_FILE, 0444, TREE_LAST_ERROR, NULL, NULL, 0,
	"your most recent error message"},
    DIR("watch", TREE_WATCHES, "change streams (not listed): cat watch/app"),
    {"watch/*", TREE_WATCH, 0444, TREE_NOTHING, NULL, NULL, 0,
	"changes under a prefix; / is %2F, * is all"},
    DIR("backups", TREE_BACKUPS, "backups; delete one with rm -r or rmdir"),
    LINK("backups/latest", TREE_LATEST, NULL,
	"the newest complete backup of all tenants"),
    LINK("backups/*-label", TREE_LABEL, NULL,
	"any label: the newest backup with it (not listed)"),
    DIR("backups/*", TREE_BACKUP, "one backup"),
    {"backups/*/manifest.json", TREE_FILE, 0444, TREE_BACKUP_ROUTE, NULL,
	"manifest.json", TREE_STATE_MS, "contents and checksums"},
    STATE("backups/*/sha256sum", TREE_CHECKSUM, NULL, "sha256",
	"checksum of data, for sha256sum -c"),
    {"backups/*/status", TREE_FILE, 0444, TREE_BACKUP_ROUTE, NULL, "status",
	TREE_STATE_MS, "state and progress"},
    {"backups/*/verify", TREE_FILE, 0440, TREE_BACKUP_ROUTE, NULL, "verify", 0,
	"reading this file verifies the backup"},
    {"backups/*/data", TREE_DATA, 0440, TREE_NOTHING, NULL, "data",
	TREE_FOREVER, "the whole backup, as a tar file"},
    DIR("backups/*/tree", TREE_POINT, "its contents (not listed)"),
    PAST("backups/*/tree/keys", "keys"),
    PAST("backups/*/tree/blobs", "blobs"),
    DIR("history", TREE_HISTORY, "past states (not listed)"),
    DIR("history/*", TREE_POINT, "a revision, or a time: 2026-01-31T14:30:00Z"),
    {"history/*-ago", TREE_POINT_LINK, 0777, TREE_NOTHING, NULL, NULL, 0,
	"10m-ago, now, or a backup's ID or label"},
    PAST("history/*/keys", "keys"),
    PAST("history/*/blobs", "blobs"),
    DIR("metrics", TREE_DIR, "counters and rates"),
    METRIC(
	"metrics/prometheus", "/metrics", "all metrics in Prometheus format"),
    METRIC("metrics/json", "/stats", "all metrics as JSON"),
    METRIC("metrics/rates.json", API "metrics/rates",
	"operations per second over 1, 10 and 60 s"),
    DIR("metrics/history", TREE_DIR, "recent rates as CSV"),
    METRIC("metrics/history/1m.csv", API "metrics/history?window=1m",
	"the last minute"),
    METRIC("metrics/history/5m.csv", API "metrics/history?window=5m",
	"the last 5 minutes"),
    METRIC("metrics/history/1h.csv", API "metrics/history?window=1h",
	"the last hour"),
    METRIC("metrics/history/30d.csv", API "metrics/history?window=30d",
	"hourly totals of the last 30 days"),
    DIR("metrics/ops", TREE_DIR, "current rates, one number per file"),
    OPS("values"),
    OPS("cache"),
    OPS("events"),
    OPS("subscriptions"),
    OPS("blobs"),
    OPS("system"),
    DIR("cluster", TREE_DIR, "cluster membership and health"),
    STATE("cluster/status.json", TREE_ROUTE, "/cluster", NULL,
	"cluster status as JSON"),
    LINK("cluster/leader", TREE_MEMBER_LINK, "leader", "link to the leader"),
    LINK("cluster/self", TREE_MEMBER_LINK, "self",
	"link to the node serving this mount"),
    STATE("cluster/health", TREE_HEALTH, "/healthz", NULL,
	"liveness: ok or an error"),
    STATE("cluster/ready", TREE_HEALTH, "/readyz", NULL,
	"readiness: ok or an error"),
    STATE("cluster/alarms", TREE_ALARMS, "/status", NULL,
	"active alarms, one per line"),
    {"cluster/archive.json", TREE_FILE, 0440, TREE_ROUTE, API "archive", NULL,
	TREE_STATE_MS, "progress of the continuous archive"},
    {"cluster/lost-blobs.json", TREE_FILE, 0440, TREE_ROUTE,
	API "admin/lost-blobs", NULL, TREE_STATE_MS,
	"blobs that cannot be read, as JSON"},
    STATE("cluster/upgrade.json", TREE_ROUTE, "/db/api/v1/admin/upgrade", NULL,
	"the log format and the release of each member"),
    STATE("cluster/verdict", TREE_STATUS, "/status", "verdict",
	"healthy, degraded or unavailable"),
    STATE("cluster/max_lag_ms", TREE_STATUS, "/status", "max_lag_ms",
	"replication lag of the slowest member"),
    STATE("cluster/dashboard.ascii", TREE_ROUTE, "/dashboard?format=ascii",
	NULL, "the dashboard without line drawing"),
    STATE("cluster/dashboard.json", TREE_ROUTE, "/dashboard?format=json", NULL,
	"the dashboard as JSON"),
    DIR("cluster/members", TREE_MEMBERS, "one directory for each node"),
    DIR("cluster/members/*", TREE_DIR, "one node"),
    MEMBER("name", "its name"),
    MEMBER("address", "peer address"),
    MEMBER("role", "voter, standby or spare"),
    MEMBER("state", "leader, follower, unknown"),
    MEMBER("match_index", "last log index known to be replicated"),
    MEMBER("lag_entries", "replication lag in log entries"),
    MEMBER("lag_ms", "replication lag in milliseconds"),
    MEMBER("lag_verdict", "excellent, good, acceptable or high"),
    MEMBER("last_contact_ms", "time since its last message to the leader"),
    MEMBER("version", "tallyd version"),
    {"logs", TREE_DIR, 0700, TREE_NOTHING, NULL, NULL, 0,
	"JSON lines for tail -f (administrators only)"},
    LOG("server", "recent messages of the node"),
    LOG("access", "recent requests, if log.access is set"),
    LOG("slow", "requests that took log.slow_ms or longer"),
    LOG("security", "failed authentication and other refusals"),
    LOG("audit", "the node's audit trail"),
    {"auth", TREE_DIR, 0700, TREE_NOTHING, NULL, NULL, 0,
	"API credentials (administrators only)"},
    DIR("auth/keys", TREE_API_KEYS, "one directory for each API key"),
    DIR("auth/keys/*", TREE_DIR, "one key, by its id"),
    API_KEY("key_name", "name"),
    API_KEY("role", "readonly, readwrite or admin"),
    API_KEY("state", "active or disabled"),
    API_KEY("last_used", "time of its last use; empty if never"),
    API_KEY("tenant", "tenant that the key can access"),
    API_KEY("prefix", "path prefix that the key is restricted to"),
    API_KEY("created", "creation time"),
    API_KEY("expires", "expiry time; empty if none"),
    {"auth/tenants.json", TREE_FILE, 0440, TREE_ROUTE, API "admin/tenant/list",
	NULL, 0, "the tenants with their state and size"},
    {"debug", TREE_DIR, 0700, TREE_NOTHING, NULL, NULL, 0,
	"the state of the daemon (administrators only)"},
    METRIC("debug/threads", "/debug/threads", "its threads as JSON"),
    METRIC("debug/memory", "/debug/memory", "its memory usage as JSON"),
    METRIC("debug/connections", "/debug/connections",
	"its client connections as JSON"),
    STATE("debug/breakers", TREE_ROUTE, "/admin/circuit-breaker/status", NULL,
	"its circuit breakers as JSON"),
    METRIC("debug/usage", "/admin/usage", "its requests by API key as JSON"),
    STATE("limits.json", TREE_ROUTE, API "limits", NULL,
	"usage and quotas of this tenant"),
    STATE("locks.json", TREE_ROUTE, "/v1/locks?limit=10000", NULL,
	"lock holders and waiters of this tenant"),
    STATE("dashboard", TREE_ROUTE, "/dashboard", NULL,
	"the verdict and the main figures on one screen"),
    STATE("status.json", TREE_ROUTE, "/status", NULL, "node status as JSON"),
    STATE("config", TREE_ROUTE, API "config", NULL,
	"effective settings and their sources"),
};

enum { TREE_ROWS_MAX = 255, TREE_PATH_MAX = 64 };

static struct tree_row tree_rows[TREE_ROWS_MAX];
static size_t tree_row_count;

static void tree_add(struct tree_row row)
{
	for (size_t i = 0; i < tree_row_count; i++)
		if (strcmp(tree_rows[i].path, row.path) == 0)
			return;
	tally_assert(tree_row_count < TREE_ROWS_MAX);
	tree_rows[tree_row_count++] = row;
}

/* Add the control files below the top-level directory dir, and the directories
 * that lead to them. Any user may write to them: the daemon authorizes each
 * command. */
static void tree_add_controls(const char *dir)
{
	static char paths[TREE_ROWS_MAX][TREE_PATH_MAX];
	size_t len = strlen(dir);

	for (const struct op *op = op_table; op < op_table + op_count; op++) {
		if (!op->ctl || strncmp(op->ctl, dir, len) != 0 ||
		    op->ctl[len] != '/')
			continue;
		for (const char *p = op->ctl + len; (p = strchr(p + 1, '/'));) {
			char *path = paths[tree_row_count];

			(void)snprintf(path, TREE_PATH_MAX, "%.*s",
			    (int)(p - op->ctl), op->ctl);
			tree_add((struct tree_row)DIR(
			    path, TREE_DIR, "more control files"));
		}
		tree_add((struct tree_row){.path = op->ctl,
		    .kind = TREE_CTL,
		    .mode = 0666,
		    .render = TREE_USAGE,
		    .arg = op->name,
		    .help = op->help});
	}
}

/* Runs before main, so the rows are constant by the time threads exist. */
__attribute__((constructor)) static void tree_build(void)
{
	for (size_t i = 0; i < sizeof(tree_fixed) / sizeof(*tree_fixed); i++) {
		tree_add(tree_fixed[i]);
		if (!strchr(tree_fixed[i].path, '/'))
			tree_add_controls(tree_fixed[i].path);
	}
}

/* tests/fs/readme.sh executes the lines that start with "$". */
static const char tree_intro[] =
    "This is a TallyFS mount: a replicated key-value, blob and event store.\n"
    "Run the examples in this directory. See tallyfs(8) for details.\n"
    "\n"
    "Each file under keys/ is one key. Each write to it is atomic, is\n"
    "durable when it returns, and returns its own error. Writes to blobs/\n"
    "are durable once close or fsync has succeeded. Locks are cluster-wide,\n"
    "and writes made under a lock fail once it is lost.\n"
    "\n"
    "  $ mkdir -p keys/demo\n"
    "  $ echo db1 >keys/demo/host              # set a value\n"
    "  $ cat keys/demo/host\n"
    "  $ echo started >>keys/demo/log          # append atomically\n"
    "  $ echo db2 >keys/demo/new\n"
    "  $ mv keys/demo/new keys/demo/host       # replace atomically\n"
    "  $ setfattr -n user.tally.ttl -v 60 keys/demo/log  # expire in 60 s\n"
    "  $ getfattr -n user.tally.revision keys/demo/host\n"
    "  $ cp README blobs/demo                  # blobs/ is for large files\n"
    "  $ echo deployed >>events/demo           # publish an event\n"
    "\n"
    "Each line written to a control file is one command, given as shell\n"
    "words or as JSON. Lines starting with # are comments. If the command\n"
    "fails, the write fails and ctl/last_error gives the reason.\n"
    "\n"
    "  $ cat ctl/cas                           # show the usage\n"
    "  $ echo 'demo/n +1' >ctl/bump\n"
    "  $ echo 'demo/n 1 2' >ctl/cas            # replace 1 with 2\n"
    "  $ exec 3<>ctl/bump; echo 'demo/n +5' >&3; cat <&3; exec 3>&-\n"
    "  $ rm -r keys/demo blobs/demo events/demo\n"
    "\n"
    "Root can take a backup:\n"
    "\n"
    "  $ echo demo >backups/new && ls backups\n"
    "\n"
    "Errors:\n"
    "    EROFS           no quorum, or a past state; nothing was written\n"
    "    ETIMEDOUT       the write may or may not have been applied\n"
    "    ECANCELED       a comparison failed\n"
    "    ENOLCK          a lock was lost; see ctl/last_error\n"
    "    EAGAIN          temporarily unreadable; try again\n"
    "    EFBIG           the value is too large; use blobs/\n"
    "    EDQUOT, ENOSPC  the quota is exceeded, or the store is full\n"
    "    EBUSY           too many requests\n"
    "\n"
    "Files:\n";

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
	while (*at < tree_row_count) {
		const struct tree_row *row = &tree_rows[(*at)++];

		if (tree_is_in(row, dir))
			return row;
	}
	return NULL;
}

static bool tree_is_moving_point(const char *name)
{
	struct point_spec spec;

	return point_parse(name, &spec) &&
	       (spec.kind == POINT_AGO || spec.kind == POINT_BACKUP);
}

/* Backup IDs have the form 20261121T113200Z-000001. */
static bool tree_is_backup_id(const char *name)
{
	int len = 0;

	(void)sscanf(name, "%*8[0-9]T%*6[0-9]Z-%*6[0-9]%n", &len);
	return len && !name[len];
}

const struct tree_row *tree_child(const struct tree_row *dir, const char *name)
{
	const struct tree_row *any = NULL, *label = NULL, *row;
	size_t at = 0;

	while ((row = tree_next(dir, &at))) {
		if (tree_is_any(row))
			any = row;
		else if (row->render == TREE_LABEL)
			label = row;
		else if (row->kind == TREE_POINT_LINK
			     ? tree_is_moving_point(name)
			     : strcmp(tree_name(row), name) == 0)
			return row;
	}
	return label && !tree_is_backup_id(name) ? label : any;
}

unsigned tree_number(const struct tree_row *row)
{
	return row ? (unsigned)(row - tree_rows) + 1 : 0;
}

const struct tree_row *tree_numbered(unsigned number)
{
	return number && number <= tree_row_count ? &tree_rows[number - 1]
						  : NULL;
}

uint64_t tree_stamp(void)
{
	uint64_t h = UINT64_C(0xcbf29ce484222325);

	for (size_t i = 0; i < tree_row_count; i++)
		for (const char *p = tree_rows[i].path;; p++) {
			h = (h ^ (unsigned char)*p) * UINT64_C(0x100000001b3);
			if (!*p)
				break;
		}
	return h;
}

uint64_t tree_id(const struct tree_row *row)
{
	/* The root has FUSE_ROOT_ID, and the daemon never sets the top bit. */
	if (row == tree_root())
		return 1;
	return (UINT64_C(1) << 63) + (uint64_t)(row - tree_rows);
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
	case TREE_HISTORY:
	case TREE_POINT:
	case TREE_PAST_ROOT:
	case TREE_PAST_ENTRY:
	case TREE_WATCHES:
		return true;
	case TREE_FILE:
	case TREE_LINK:
	case TREE_POINT_LINK:
	case TREE_CTL:
	case TREE_DATA:
	case TREE_LOG:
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

bool tree_spans_tenants(const struct tree_row *row)
{
	return row->kind == TREE_API_KEYS || row->kind == TREE_DATA ||
	       row->kind == TREE_LOG || tree_is_slow(row) ||
	       strcmp(row->path, "auth/tenants.json") == 0;
}

void tree_readme(struct tally_buf *out)
{
	tally_buf_str(out, tree_intro);
	for (size_t i = 1; i < tree_row_count; i++) {
		const struct tree_row *row = &tree_rows[i];

		if (row->help)
			tally_buf_printf(out, "  %-33s%s %s\n", row->path,
			    tree_is_dir(row) ? "/" : " ", row->help);
	}
}
