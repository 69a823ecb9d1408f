// SPDX-License-Identifier: Apache-2.0
/*
 * `tally doctor`: check a data directory or a running cluster.
 */
#include <config.h>

#include "cli/dir.h"

#include <dirent.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/mem.h"

enum {
	DOCTOR_MIN_FREE = 256 << 20,
	DOCTOR_LOW_PERCENT = 10,
	DOCTOR_MIN_FILES = 1024,
	DOCTOR_CLOCK_MS = 500,
	DOCTOR_TEXT_MAX = 8192,
};

enum doctor_level { DOCTOR_OK, DOCTOR_WARN, DOCTOR_FAIL };

struct doctor {
	struct cli *c;
	struct cli_dir d;
	char anew[PATH_MAX + 200]; /* advice for a corrupt directory */
	bool is_failed;
	cJSON *checks; /* with --json */
};

static void doctor_say(struct doctor *x, enum doctor_level level,
    const char *fmt, ...) __attribute__((format(printf, 3, 4)));

static void doctor_say(
    struct doctor *x, enum doctor_level level, const char *fmt, ...)
{
	static const char *const levels[] = {"OK", "WARN", "FAIL"};
	char text[DOCTOR_TEXT_MAX];
	va_list ap;
	cJSON *row;

	va_start(ap, fmt);
	(void)vsnprintf(text, sizeof(text), fmt, ap);
	va_end(ap);
	x->is_failed |= level == DOCTOR_FAIL;
	if (!x->c->given[CLI_JSON]) {
		(void)printf("%-4s %s\n", levels[level], text);
		return;
	}
	row = cJSON_CreateObject();
	(void)cJSON_AddStringToObject(row, "level", levels[level]);
	(void)cJSON_AddStringToObject(row, "text", text);
	(void)cJSON_AddItemToArray(x->checks, row);
}

/* --- the directory */

static void doctor_modes(struct doctor *x)
{
	char path[PATH_MAX];
	DIR *dir = opendir(x->d.path);
	const struct dirent *e;
	struct stat st;
	bool is_good = true;

	if (dir && fstat(dirfd(dir), &st) == 0 && st.st_mode & 077) {
		doctor_say(x, DOCTOR_WARN,
		    "%s is accessible to other users: chmod 700", x->d.path);
		is_good = false;
	}
	while (dir && (e = readdir(dir))) {
		dir_path(&x->d, e->d_name, path);
		if (lstat(path, &st) < 0 || !S_ISREG(st.st_mode) ||
		    !(st.st_mode & 077) || strcmp(e->d_name, "LOCK") == 0)
			continue;
		doctor_say(x, DOCTOR_WARN,
		    "%s is accessible to other users: chmod 600", path);
		is_good = false;
	}
	if (dir)
		(void)closedir(dir);
	if (is_good)
		doctor_say(x, DOCTOR_OK, "%s is accessible only to its owner",
		    x->d.path);
}

static void doctor_space(struct doctor *x)
{
	struct statvfs v;
	uint64_t left, all;

	if (statvfs(x->d.path, &v) < 0) {
		doctor_say(x, DOCTOR_FAIL, "%s cannot be read", x->d.path);
		return;
	}
	left = (uint64_t)v.f_bavail * v.f_frsize;
	all = (uint64_t)v.f_blocks * v.f_frsize;
	if (left < DOCTOR_MIN_FREE)
		doctor_say(x, DOCTOR_FAIL,
		    "only %" PRIu64
		    " MiB are free; free disk space before writes are refused",
		    left >> 20);
	else if (left < all / 100 * DOCTOR_LOW_PERCENT)
		doctor_say(x, DOCTOR_WARN,
		    "%" PRIu64 " MiB are free, less than %d %%", left >> 20,
		    DOCTOR_LOW_PERCENT);
	else
		doctor_say(
		    x, DOCTOR_OK, "%" PRIu64 " MiB are free", left >> 20);
}

static bool doctor_has(struct doctor *x, const char *name)
{
	char path[PATH_MAX];

	dir_path(&x->d, name, path);
	return access(path, F_OK) == 0;
}

static void doctor_leftovers(struct doctor *x)
{
	bool is_good = true;

	if (doctor_has(x, "state.tmp")) {
		doctor_say(x, DOCTOR_FAIL,
		    "a restore did not finish: remove %s/state.tmp and run it "
		    "again",
		    x->d.path);
		is_good = false;
	}
	if (doctor_has(x, "RECOVERING")) {
		doctor_say(x, DOCTOR_FAIL,
		    "a recover did not finish: run `tally recover -D %s "
		    "--yes` again",
		    x->d.path);
		is_good = false;
	}
	if (is_good)
		doctor_say(x, DOCTOR_OK, "no interrupted restore or recovery");
}

static void doctor_log(struct doctor *x)
{
	struct raftdir *r = &x->d.raft;
	struct tally_errmsg msg = {""};
	char path[PATH_MAX];

	dir_path(&x->d, "raft", path);
	if (raftdir_scan(path, NULL, NULL, r, &msg)) {
		doctor_say(x, DOCTOR_FAIL, "%s; %s", msg.text, x->anew);
		return;
	}
	if (r->state == RAFTDIR_DAMAGED)
		doctor_say(x, DOCTOR_FAIL,
		    "the log is corrupt: %s, byte %" PRIu64 ": %s; %s", r->file,
		    r->offset, r->why, x->anew);
	else if (r->state == RAFTDIR_TORN)
		doctor_say(x, DOCTOR_OK,
		    "the log ends at %" PRIu64
		    "; its last write is incomplete, which is normal after a "
		    "crash",
		    r->last_index);
	else
		doctor_say(x, DOCTOR_OK,
		    "the log is intact: %" PRIu64 " to %" PRIu64
		    ", term %" PRIu64,
		    r->first_index, r->last_index, r->term);
}

static void doctor_store(struct doctor *x)
{
	const struct raftdir *r = &x->d.raft;
	struct peek *p = &x->d.store;
	struct tally_errmsg msg = {""};
	char path[PATH_MAX];

	dir_path(&x->d, "state", path);
	if (peek_store(path, true, p, &msg)) {
		doctor_say(x, DOCTOR_FAIL, "%s; %s", msg.text, x->anew);
		return;
	}
	if (!p->hash_is_right || !p->count_is_right)
		doctor_say(x, DOCTOR_FAIL,
		    "the store's contents do not match its %s; %s",
		    p->hash_is_right ? "count" : "state hash", x->anew);
	else
		doctor_say(x, DOCTOR_OK,
		    "the store is intact: %" PRIu64 " entries, revision "
		    "%" PRIu64 ", state hash %s",
		    p->state.entries, p->state.revision, p->state_hash);
	if (p->state.applied_index > r->last_index ||
	    p->state.applied_index < r->snapshot.index)
		doctor_say(x, DOCTOR_FAIL,
		    "store (%" PRIu64 ") and log (%" PRIu64 " to %" PRIu64
		    ") do not belong together; %s",
		    p->state.applied_index, r->snapshot.index, r->last_index,
		    x->anew);
}

static void doctor_plan(struct doctor *x)
{
	(void)snprintf(x->anew, sizeof(x->anew),
	    "with other nodes there `tally member remove %" PRIu64
	    "` at one of them, remove %.*s and start tallyd with --join; "
	    "without, restore a backup into a new directory (tally restore)",
	    x->d.node_id, PATH_MAX - 1, x->d.path);
}

static void doctor_dir(struct doctor *x)
{
	struct tally_errmsg msg = {""};
	int err;

	err = dir_lock(&x->d, &msg);
	if (err && err != TALLY_EBUSY) {
		doctor_say(x, DOCTOR_FAIL, "%s", msg.text);
		return;
	}
	doctor_modes(x);
	doctor_space(x);
	doctor_leftovers(x);
	if (dir_read_id(&x->d, &msg))
		doctor_say(x, DOCTOR_FAIL, "%s", msg.text);
	else
		doctor_say(x, DOCTOR_OK, "this is node %" PRIu64, x->d.node_id);
	if (err) {
		doctor_say(x, DOCTOR_OK,
		    "tallyd is using the directory; stop it to check the log "
		    "and store");
		return;
	}
	doctor_plan(x);
	doctor_log(x);
	doctor_store(x);
	dir_close(&x->d);
}

/* --- the daemon */

static int doctor_get(struct doctor *x, const char *target)
{
	return tally_do(x->c->t,
	    &(struct tally_request){
		.method = "GET", .target = target, .once = true},
	    &x->c->a);
}

static void doctor_version(struct doctor *x)
{
	const char *version = NULL;
	cJSON *json = NULL;
	int status;

	if (doctor_get(x, "/status") == 0)
		json = cli_answer_json(x->c, &status);
	if (json)
		version = cJSON_GetStringValue(
		    cJSON_GetObjectItemCaseSensitive(json, "version"));
	if (!version)
		doctor_say(
		    x, DOCTOR_WARN, "the daemon did not report its version");
	else if (strcmp(version, PACKAGE_VERSION) != 0)
		doctor_say(x, DOCTOR_WARN,
		    "the daemon is version %s, this is %s: restart it after "
		    "an upgrade",
		    version, PACKAGE_VERSION);
	else
		doctor_say(x, DOCTOR_OK, "the daemon is version %s", version);
	cJSON_Delete(json);
}

/* Report clock offsets relative to the queried node. Returns the number of
 * known clocks, including that node's. */
static unsigned doctor_compare_clocks(
    struct doctor *x, const cJSON *cluster, bool *out_good)
{
	const cJSON *m;
	unsigned known = 0;

	*out_good = true;
	cJSON_ArrayForEach(m, cJSON_GetObjectItem(cluster, "members"))
	{
		const cJSON *clock = cJSON_GetObjectItem(m, "clock_ms");
		const char *id =
		    cJSON_GetStringValue(cJSON_GetObjectItem(m, "id"));
		double ms = cJSON_GetNumberValue(clock);

		if (!cJSON_IsNumber(clock) || !id)
			continue;
		known++;
		if (ms > -DOCTOR_CLOCK_MS && ms < DOCTOR_CLOCK_MS)
			continue;
		*out_good = false;
		doctor_say(x, DOCTOR_WARN,
		    "the clock of member %s is %.0f ms %s that of the queried "
		    "node; synchronize both with NTP",
		    id, ms < 0 ? -ms : ms, ms < 0 ? "behind" : "ahead of");
	}
	return known;
}

static void doctor_clocks(struct doctor *x)
{
	cJSON *json = NULL;
	bool is_good;
	int status;

	if (doctor_get(x, "/cluster") == 0)
		json = cli_answer_json(x->c, &status);
	if (json && doctor_compare_clocks(x, json, &is_good) > 1 && is_good)
		doctor_say(x, DOCTOR_OK,
		    "the members' clocks agree within %d ms", DOCTOR_CLOCK_MS);
	cJSON_Delete(json);
}

static void doctor_daemon(struct doctor *x)
{
	int err = doctor_get(x, "/readyz");

	if (err && x->c->a.status < 500) {
		doctor_say(x, DOCTOR_FAIL, "no daemon can be reached: %s",
		    x->c->a.error.text);
		return;
	}
	if (err)
		doctor_say(x, DOCTOR_FAIL,
		    "the daemon is not ready: %s (see `tally cluster`)",
		    x->c->a.error.text);
	else
		doctor_say(x, DOCTOR_OK, "the daemon is ready");
	doctor_version(x);
	doctor_clocks(x);
}

static void doctor_limits(struct doctor *x)
{
	struct rlimit r;

	if (getrlimit(RLIMIT_NOFILE, &r) == 0 && r.rlim_max < DOCTOR_MIN_FILES)
		doctor_say(x, DOCTOR_WARN,
		    "a process may open %" PRIu64
		    " files only: raise `ulimit -Hn` (LimitNOFILE=)",
		    (uint64_t)r.rlim_max);
	else
		doctor_say(x, DOCTOR_OK, "a process may open enough files");
}

int cli_doctor(struct cli *c)
{
	struct doctor *x = tally_new(struct doctor);
	const char *dir = c->given[CLI_DATA_DIR];
	bool is_failed;
	cJSON *json;

	x->c = c;
	x->checks = cJSON_CreateArray();
	x->d.path = dir;
	x->d.lock_fd = -1;
	if (dir)
		doctor_dir(x);
	if (!dir || c->given[CLI_SOCKET] || c->given[CLI_URL])
		doctor_daemon(x);
	doctor_limits(x);
	is_failed = x->is_failed;
	json = x->checks;
	if (c->given[CLI_JSON]) {
		char *text = cJSON_PrintUnformatted(json);

		(void)puts(text ? text : "[]");
		free(text);
	}
	cJSON_Delete(json);
	dir_close(&x->d);
	free(x);
	return is_failed ? CLI_REFUSED : CLI_DONE;
}
