// SPDX-License-Identifier: Apache-2.0
/* The table of virtual paths, and the README files. */
#include <config.h>

#include "fs/util/tree.h"

#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/file.h"
#include "wire/api/op.h"
#include "wire/api/point.h"

#define API "/db/api/v1/"

enum { TREE_METRICS_MS = 1000, TREE_STATE_MS = 200, TREE_FOREVER = 0x7fffffff };

#define DIR(p, k)                                                              \
	{                                                                      \
		p, k, 0755, TREE_NOTHING, NULL, NULL, 0                        \
	}
#define METRIC(p, r)                                                           \
	{                                                                      \
		p, TREE_FILE, 0444, TREE_ROUTE, r, NULL, TREE_METRICS_MS       \
	}
#define STATE(p, how, r, a)                                                    \
	{                                                                      \
		p, TREE_FILE, 0444, how, r, a, TREE_STATE_MS                   \
	}
#define LINK(p, how, a)                                                        \
	{                                                                      \
		p, TREE_LINK, 0777, how, NULL, a, TREE_STATE_MS                \
	}
#define README(dir, text)                                                      \
	{                                                                      \
		dir "README", TREE_FILE, 0444, TREE_README, NULL, text,        \
		    TREE_FOREVER                                               \
	}
#define MEMBER(field)                                                          \
	STATE("cluster/members/*/" field, TREE_MEMBER, NULL, field)
#define API_KEY(field) STATE("auth/keys/*/" field, TREE_API_KEY, NULL, field)
#define PAST(p) DIR(p, TREE_PAST_ROOT), DIR(p "/*", TREE_PAST_ENTRY)
#define LOG(name)                                                              \
	{                                                                      \
		"logs/" name, TREE_LOG, 0444, TREE_NOTHING, API "logs/{name}", \
		    NULL, 0                                                    \
	}
#define OPS(category)                                                          \
	METRIC("metrics/ops/" category, API "metrics/ops?category=" category)

/* tests/fs/readme.sh executes the lines that start with "$". */
// clang-format off
static const char tree_readme_text[] =
    "This is a TallyFS mount: a replicated key-value, blob and event store.\n"
    "Run these examples here. tallyfs(8) describes every file.\n"
    "\n"
    "Each file in keys/ is one key. A write is atomic, and durable when it returns.\n"
    "\n"
    "  $ mkdir -p keys/demo\n"
    "  $ echo blue >keys/demo/color              # set a value\n"
    "  $ cat keys/demo/color\n"
    "  $ echo started >>keys/demo/log            # append atomically\n"
    "  $ ls | sort >keys/demo/new && mv keys/demo/new keys/demo/list  # all or none\n"
    "  $ setfattr -n user.tally.ttl -v 60 keys/demo/log      # expire in 60 s\n"
    "  $ getfattr -n user.tally.revision keys/demo/log       # also .version, .hash\n"
    "  $ flock keys/demo/lock echo locked        # on one host at a time\n"
    "  $ sync .                                  # see all writes of other hosts\n"
    "\n"
    "Each line written to a file in ctl/ is a command, in the words of tally(1) or\n"
    "as JSON. If the command fails, the write fails. Commands name keys/a as a, and\n"
    "the other entries as /blobs/a and /cache/a.\n"
    "\n"
    "  $ echo 'demo/color blue green' >ctl/cas && echo swapped   # compare and swap\n"
    "  $ echo 'demo/n +2' >ctl/bump              # add to a counter\n"
    "  $ exec 3<>ctl/bump; echo 'demo/n +5' >&3; cat <&3; exec 3>&-  # read result\n"
    "  $ cat ctl/txn                             # each file shows its usage\n"
    "  $ cat ctl/last_error                      # why your last operation failed\n"
    "\n"
    "  $ cp README blobs/demo                    # large files; durable when closed\n"
    "  $ echo deployed >>events/demo             # publish; subscribe with tail -f\n"
    "  $ cat cluster/verdict                     # healthy, degraded or unavailable\n"
    "  $ cat cluster/leader/name                 # which node leads\n"
    "  $ rm -r keys/demo blobs/demo events/demo\n"
    "\n"
    "Root can back up, copy backups/latest/data, and on a node read backups/ID/tree:\n"
    "  $ echo nightly >backups/new && ls backups\n"
    "\n"
    "Errors:\n"
    "  ECANCELED  a comparison failed     EROFS      no quorum; nothing was written\n"
    "  EFBIG      too large; use blobs/   ETIMEDOUT  it may have been written or not\n"
    "  ENOLCK     a lock was lost         EDQUOT     the quota is exceeded\n"
    "\n"
    "Files:\n"
    "  keys/ blobs/ events/ ctl/ backups/   see above\n"
    "  cache/                               values that expire and may be evicted\n"
    "  watch/                               wait for changes: cat watch/app%2Fhost\n"
    "  history/                             the past: ls history/10m-ago/keys/\n"
    "  cluster/                             health, leader/, members/NAME/\n"
    "  dashboard status.json metrics/       the state of this node\n"
    "  config limits.json locks.json        settings, quotas and lock holders\n"
    "  logs/ auth/ debug/                   for administrators\n";

static const char tree_history_text[] =
    "history/POINT/keys/ and history/POINT/blobs/ show the store as it was, and are\n"
    "read-only. Every point can be opened by name. None is listed, so that a copy or\n"
    "a search of the mount does not read the store again for each one.\n"
    "\n"
    "  10m-ago  1h30m-ago  2d-ago  now      links that move with the clock\n"
    "  2026-01-31  2026-01-31T14:30         times, in UTC unless one ends like +01:00\n"
    "  4710                                 a revision, as `tally history` lists them\n"
    "  latest  LABEL  ID  backup:LABEL      links to ../backups/ID/tree\n"
    "\n"
    "Run these examples here. To bring a file back, copy it to ../keys or ../blobs.\n"
    "\n"
    "  $ ls now/keys\n"
    "  $ (cd now && ls -R keys blobs)        # enter a link to stay in one state\n"
    "  $ exec 3<>../ctl/history; echo --since 1h >&3; cat <&3; exec 3>&-  # the edits\n"
    "\n"
    "If a point does not exist, ../ctl/last_error says what the history covers.\n";

static const char tree_watch_text[] =
    "Reading watch/PREFIX waits, and prints one line of JSON for each later change of\n"
    "a key that starts with PREFIX. Every prefix can be opened by name. None is\n"
    "listed, because a copy or a search of the mount would wait in it for ever.\n"
    "\n"
    "Write / as %2F, and % as %25. A final * is ignored. Quote it, or the shell may\n"
    "replace it with the name of this file.\n"
    "\n"
    "  cat app%2F                  follow everything below keys/app/\n"
    "  head -n 1 app%2Fhost        wait for one change of keys/app/host\n"
    "  cat '*'                     follow every key\n"
    "  cat 'README*'               follow the keys that start with README\n"
    "\n"
    "A reader that is too slow gets a final line with \"op\":\"lost\".\n";

static const char tree_backup_text[] =
    "This directory is one backup. `rm -r` of it deletes the backup.\n"
    "\n"
    "  status  manifest.json   its state; its label, time and contents\n"
    "  data  sha256sum         the file to copy elsewhere, and its checksum\n"
    "  verify                  reading this checks the whole backup again\n"
    "  tree/keys/ tree/blobs/  its files, for administrators and backup.group\n"
    "\n"
    "tree/ can be opened by name. It is not listed, so that a copy or a search of the\n"
    "mount does not unpack every backup. Nor is backups/LABEL, which links to the\n"
    "newest backup with that label. Run these examples here:\n"
    "\n"
    "  $ cat status\n"
    "  $ ls tree/keys\n";
// clang-format on

/* tree_build adds the control files that the operation table declares. */
static const struct tree_row tree_fixed[] = {
    DIR("", TREE_DIR),
    README("", tree_readme_text),
    DIR("keys", TREE_KEYS),
    DIR("cache", TREE_CACHE),
    DIR("blobs", TREE_BLOBS),
    DIR("events", TREE_TOPICS),
    {"events/*", TREE_TOPIC, 0644, TREE_NOTHING, NULL, NULL, 0},
    DIR("ctl", TREE_DIR),
    {"ctl/last_error", TREE_FILE, 0444, TREE_LAST_ERROR, NULL, NULL, 0},
    {TALLY_MOUNT_CREDENTIAL, TREE_CREDENTIAL, 0666, TREE_NOTHING, NULL, NULL,
	0},
    DIR("watch", TREE_WATCHES),
    README("watch/", tree_watch_text),
    {"watch/*", TREE_WATCH, 0444, TREE_NOTHING, NULL, NULL, 0},
    DIR("backups", TREE_BACKUPS),
    LINK("backups/latest", TREE_LATEST, NULL),
    LINK("backups/*-label", TREE_LABEL, NULL),
    DIR("backups/*", TREE_BACKUP),
    README("backups/*/", tree_backup_text),
    {"backups/*/manifest.json", TREE_FILE, 0444, TREE_BACKUP_ROUTE, NULL,
	"manifest.json", TREE_STATE_MS},
    STATE("backups/*/sha256sum", TREE_CHECKSUM, NULL, "sha256"),
    {"backups/*/status", TREE_FILE, 0444, TREE_BACKUP_ROUTE, NULL, "status",
	TREE_STATE_MS},
    {"backups/*/verify", TREE_FILE, 0444, TREE_BACKUP_ROUTE, NULL, "verify", 0},
    {"backups/*/data", TREE_DATA, 0440, TREE_NOTHING, NULL, "data",
	TREE_FOREVER},
    DIR("backups/*/tree", TREE_POINT),
    PAST("backups/*/tree/keys"),
    PAST("backups/*/tree/blobs"),
    DIR("history", TREE_HISTORY),
    README("history/", tree_history_text),
    DIR("history/*", TREE_POINT),
    {"history/*-ago", TREE_POINT_LINK, 0777, TREE_NOTHING, NULL, NULL, 0},
    PAST("history/*/keys"),
    PAST("history/*/blobs"),
    DIR("metrics", TREE_DIR),
    METRIC("metrics/prometheus", "/metrics"),
    METRIC("metrics/json", "/stats"),
    METRIC("metrics/rates.json", API "metrics/rates"),
    DIR("metrics/history", TREE_DIR),
    METRIC("metrics/history/1m.csv", API "metrics/history?window=1m"),
    METRIC("metrics/history/5m.csv", API "metrics/history?window=5m"),
    METRIC("metrics/history/1h.csv", API "metrics/history?window=1h"),
    METRIC("metrics/history/30d.csv", API "metrics/history?window=30d"),
    DIR("metrics/ops", TREE_DIR),
    OPS("values"),
    OPS("cache"),
    OPS("events"),
    OPS("subscriptions"),
    OPS("blobs"),
    OPS("system"),
    DIR("cluster", TREE_DIR),
    STATE("cluster/status.json", TREE_ROUTE, "/cluster", NULL),
    LINK("cluster/leader", TREE_MEMBER_LINK, "leader"),
    LINK("cluster/self", TREE_MEMBER_LINK, "self"),
    STATE("cluster/health", TREE_HEALTH, "/healthz", NULL),
    STATE("cluster/ready", TREE_HEALTH, "/readyz", NULL),
    STATE("cluster/alarms", TREE_ALARMS, "/status", NULL),
    {"cluster/archive.json", TREE_FILE, 0440, TREE_ROUTE, API "archive", NULL,
	TREE_STATE_MS},
    {"cluster/lost-blobs.json", TREE_FILE, 0440, TREE_ROUTE,
	API "admin/lost-blobs", NULL, TREE_STATE_MS},
    STATE("cluster/upgrade.json", TREE_ROUTE, "/db/api/v1/admin/upgrade", NULL),
    STATE("cluster/verdict", TREE_STATUS, "/status", "verdict"),
    STATE("cluster/max_lag_ms", TREE_STATUS, "/status", "max_lag_ms"),
    STATE("cluster/dashboard.ascii", TREE_REPORT, "/dashboard?format=ascii",
	NULL),
    STATE(
	"cluster/dashboard.json", TREE_REPORT, "/dashboard?format=json", NULL),
    DIR("cluster/members", TREE_MEMBERS),
    DIR("cluster/members/*", TREE_DIR),
    MEMBER("id"),
    MEMBER("name"),
    MEMBER("address"),
    MEMBER("role"),
    MEMBER("state"),
    MEMBER("match_index"),
    MEMBER("lag_entries"),
    MEMBER("lag_ms"),
    MEMBER("lag_verdict"),
    MEMBER("last_contact_ms"),
    MEMBER("version"),
    {"logs", TREE_DIR, 0700, TREE_NOTHING, NULL, NULL, 0},
    LOG("server"),
    LOG("access"),
    LOG("slow"),
    LOG("security"),
    LOG("audit"),
    {"auth", TREE_DIR, 0700, TREE_NOTHING, NULL, NULL, 0},
    DIR("auth/keys", TREE_API_KEYS),
    DIR("auth/keys/*", TREE_DIR),
    API_KEY("key_name"),
    API_KEY("role"),
    API_KEY("state"),
    API_KEY("last_used"),
    API_KEY("tenant"),
    API_KEY("prefix"),
    API_KEY("owner"),
    API_KEY("backups"),
    API_KEY("created"),
    API_KEY("expires"),
    {"auth/tenants.json", TREE_FILE, 0440, TREE_ROUTE, API "admin/tenant/list",
	NULL, 0},
    {"debug", TREE_DIR, 0700, TREE_NOTHING, NULL, NULL, 0},
    METRIC("debug/threads", "/debug/threads"),
    METRIC("debug/memory", "/debug/memory"),
    METRIC("debug/connections", "/debug/connections"),
    STATE("debug/breakers", TREE_ROUTE, "/admin/circuit-breaker/status", NULL),
    METRIC("debug/usage", "/admin/usage"),
    STATE("limits.json", TREE_ROUTE, API "limits", NULL),
    STATE("locks.json", TREE_ROUTE, "/v1/locks?limit=10000", NULL),
    STATE("dashboard", TREE_REPORT, "/dashboard", NULL),
    STATE("status.json", TREE_REPORT, "/status", NULL),
    STATE("config", TREE_ROUTE, API "config", NULL),
};

/* The first prefix that matches a row's path selects its hint. */
static const struct {
	const char *prefix, *text;
} tree_hints[] = {
    {"ctl",
	"ctl/ has a fixed set of commands; see `ls ctl` and `cat ctl/NAME`. "
	"Count with `echo KEY >ctl/bump`, set with `echo VALUE >keys/KEY`, delete with `rm keys/KEY`, "
	"expire with `echo KEY 60 >ctl/ttl`, lock with `flock keys/KEY COMMAND`, back up with `echo LABEL >backups/new`"},
    {"backups",
	"take a backup with `echo LABEL >backups/new`, delete one with `rm -r backups/ID`, "
	"and restore one with `echo ID >ctl/restore` or `tally restore --from FILE`"},
    {"events", "events/ has one file per topic and no directories; "
	       "publish with `echo TEXT >>events/TOPIC`"},
    {"watch",
	"a watch can only be read: `cat watch/app%2Fhost` reports the changes of keys/app/host"},
    {"history",
	"the past can only be read; bring a key back with `cp history/10m-ago/keys/KEY keys/KEY`"},
    {"cluster",
	"cluster/ only shows the state; "
	"change it with `echo transfer NAME >ctl/leader`, `echo remove NAME >ctl/member` or `echo 1 >ctl/drain`"},
    {"auth",
	"auth/ only shows the state; "
	"change it with `tally key create NAME`, `echo NAME >ctl/key/revoke` or `echo NAME >ctl/tenant/create`"},
    {"config",
	"this file only shows the settings; change one with `echo NAME VALUE >ctl/config`"},
    {"limits",
	"this file only shows the limits; change one with `tally limits NAME=NUMBER`"},
    {"logs",
	"logs/ can only be read; choose the detail with `echo debug >ctl/log-level`"},
    {"", "only keys/, cache/, blobs/ and events/ store data, "
	 "as in `echo VALUE >keys/KEY`, and commands go to ctl/; see README"},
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
			tree_add((struct tree_row)DIR(path, TREE_DIR));
		}
		tree_add((struct tree_row){.path = op->ctl,
		    .kind = TREE_CTL,
		    .mode = 0666,
		    .render = TREE_USAGE,
		    .arg = op->name});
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
bool tree_is_backup_id(const char *name)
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
	case TREE_CREDENTIAL:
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

const char *tree_hint(const struct tree_row *row)
{
	size_t i = 0;

	while (!tally_bytes_starts(
	    tally_bytes_str(row->path), tally_bytes_str(tree_hints[i].prefix)))
		i++;
	return tree_hints[i].text;
}
