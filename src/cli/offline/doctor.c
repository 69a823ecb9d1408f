// SPDX-License-Identifier: Apache-2.0
/*
 * `tally doctor`: check a data directory or a running cluster.
 */
#include <config.h>

#include "cli/offline/dir.h"

#include <dirent.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "base/owner.h"

enum {
	DOCTOR_MIN_FREE = 256 << 20,
	DOCTOR_LOW_PERCENT = 10,
	DOCTOR_MIN_FILES = 1024,
	DOCTOR_CLOCK_MS = 500,
	DOCTOR_TEXT_MAX = 8192,
	DOCTOR_BLOBS_MAX = 20,
};

/* In increasing severity. DOCTOR_UNKNOWN is a check that was refused. */
enum doctor_level { DOCTOR_OK, DOCTOR_WARN, DOCTOR_UNKNOWN, DOCTOR_FAIL };

struct doctor {
	struct cli *c;
	struct cli_dir d;
	enum doctor_level worst;
	struct tally_buf text; /* the checks, for --json */
	struct json_writer checks;
};

static void doctor_report(struct doctor *x, enum doctor_level level,
    const char *fmt, ...) __attribute__((format(printf, 3, 4)));

static void doctor_report(
    struct doctor *x, enum doctor_level level, const char *fmt, ...)
{
	static const char *const levels[] = {"OK", "WARN", "WARN", "FAIL"};
	char text[DOCTOR_TEXT_MAX];
	va_list ap;

	va_start(ap, fmt);
	(void)vsnprintf(text, sizeof(text), fmt, ap);
	va_end(ap);
	if (level > x->worst)
		x->worst = level;
	if (!x->c->given[CLI_JSON]) {
		(void)printf("%-4s %s\n", levels[level], text);
		return;
	}
	json_object(&x->checks, NULL);
	json_str(&x->checks, "level", levels[level]);
	json_str(&x->checks, "text", text);
	json_end(&x->checks);
}

/* --- the directory */

static void doctor_modes(struct doctor *x)
{
	DIR *dir = opendir(x->d.path);
	const struct dirent *e;
	struct tally_errmsg msg;
	struct stat st;
	bool is_good = true;

	if (owner_check_files(x->d.path, owner_of_data_dir(x->d.path), &msg))
		doctor_report(x, DOCTOR_WARN, "%s", msg.text);
	if (dir && fstat(dirfd(dir), &st) == 0 && st.st_mode & 077) {
		doctor_report(x, DOCTOR_WARN,
		    "%s is accessible to other users: chmod 700", x->d.path);
		is_good = false;
	}
	while (dir && (e = readdir(dir))) {
		const struct tally_path path = dir_path(&x->d, e->d_name);

		if (lstat(path.s, &st) < 0 || !S_ISREG(st.st_mode) ||
		    !(st.st_mode & 077) || strcmp(e->d_name, "LOCK") == 0)
			continue;
		doctor_report(x, DOCTOR_WARN,
		    "%s is accessible to other users: chmod 600", path.s);
		is_good = false;
	}
	if (dir)
		(void)closedir(dir);
	if (is_good)
		doctor_report(x, DOCTOR_OK,
		    "%s is accessible only to its owner", x->d.path);
}

static void doctor_space(struct doctor *x)
{
	struct tally_disk disk;
	uint64_t left;

	if (tally_file_space(x->d.path, &disk, NULL)) {
		doctor_report(x, DOCTOR_FAIL, "%s cannot be read", x->d.path);
		return;
	}
	left = disk.free_bytes;
	if (left < DOCTOR_MIN_FREE)
		doctor_report(x, DOCTOR_FAIL,
		    "only %" PRIu64
		    " MiB are free; free disk space before writes are refused",
		    left >> 20);
	else if (left < disk.total_bytes / 100 * DOCTOR_LOW_PERCENT)
		doctor_report(x, DOCTOR_WARN,
		    "%" PRIu64 " MiB are free, less than %d %%", left >> 20,
		    DOCTOR_LOW_PERCENT);
	else
		doctor_report(
		    x, DOCTOR_OK, "%" PRIu64 " MiB are free", left >> 20);
}

static void doctor_leftovers(struct doctor *x)
{
	bool is_good = true;

	if (dir_has(&x->d, "state.tmp")) {
		doctor_report(x, DOCTOR_FAIL,
		    "a restore did not finish: remove %s/state.tmp and run it again",
		    x->d.path);
		is_good = false;
	}
	if (dir_has(&x->d, DIR_RECOVERING)) {
		doctor_report(x, DOCTOR_FAIL,
		    "a recover did not finish: run `tally recover -D %s --yes` again",
		    x->d.path);
		is_good = false;
	}
	if (is_good)
		doctor_report(
		    x, DOCTOR_OK, "no interrupted restore or recovery");
}

/* Report a failed check, and return true if it passed. */
static bool doctor_passed(struct doctor *x, const struct dir_check *check)
{
	if (check->err == TALLY_ECORRUPT)
		doctor_report(x, DOCTOR_FAIL, "%s", check->msg.text);
	else if (check->err == TALLY_EAGAIN)
		doctor_report(x, DOCTOR_WARN,
		    "%s; this is normal after an interrupted snapshot transfer",
		    check->msg.text);
	else if (check->err)
		doctor_report(x, DOCTOR_FAIL,
		    "%s; the data was not checked and may be intact",
		    check->msg.text);
	return !check->err;
}

static void doctor_log(struct doctor *x)
{
	const struct raftdir *log = &x->d.raft;

	if (log->state == RAFTDIR_TORN)
		doctor_report(x, DOCTOR_OK,
		    "the log ends at %" PRIu64
		    "; its last write is incomplete, which is normal after a crash",
		    log->last_index);
	else
		doctor_report(x, DOCTOR_OK,
		    "the log is intact: %" PRIu64 " to %" PRIu64
		    ", term %" PRIu64,
		    log->first_index, log->last_index, log->term);
}

static void doctor_data(struct doctor *x)
{
	const struct cli_dir *d = &x->d;

	if (doctor_passed(x, &d->log_check))
		doctor_log(x);
	if (doctor_passed(x, &d->store_check))
		doctor_report(x, DOCTOR_OK,
		    "the store is intact: %" PRIu64 " entries, revision "
		    "%" PRIu64
		    ", state hash %s; blob chunks were not read (see `tally scrub`)",
		    d->store.state.entries, d->store.state.revision,
		    d->store.state_hash);
	(void)doctor_passed(x, &d->match_check);
	if (*d->defect.text)
		doctor_report(x, DOCTOR_FAIL,
		    "the directory needs repair: %s`tally recover -D %s` shows what can be salvaged",
		    dir_has_peers(d)
			? "start tallyd, which repairs itself while a majority of the cluster is healthy; otherwise "
			: "",
		    d->path);
}

static void doctor_command(struct doctor *x)
{
	char *text = dir_read_file(&x->d, DIR_FAILED), *refuse;
	struct failed_command f;

	dir_parse_failed(text, &f);
	refuse = tally_format(
	    "stop all nodes and run `tally recover -D %s --refuse %s`",
	    x->d.path, f.name);
	if (f.index && !*x->d.defect.text)
		doctor_report(x, DOCTOR_FAIL,
		    "committed command %s failed (%s); start tallyd again. "
		    "If only this node fails while others accept writes, give it a new data directory and --join. "
		    "If every node fails, this is a bug: install a release that fixes it, or %s",
		    f.name, f.what, f.position ? refuse : "restore a backup");
	free(refuse);
	free(text);
}

/* A restore leaves only the store and the chunks; tallyd adds the rest. */
static bool doctor_is_restored(const struct cli_dir *d)
{
	return dir_has(d, DIR_STORE_FILE) && !dir_has(d, "LOCK") &&
	       !dir_has(d, "node.json") && !dir_has(d, "raft");
}

static void doctor_restored(struct doctor *x)
{
	char hash[STATE_HASH_HEX_LEN];
	struct store_info info;
	struct dir_check check;

	doctor_modes(x);
	doctor_space(x);
	doctor_leftovers(x);
	check.err = store_verify(
	    dir_path(&x->d, DIR_STORE_FILE).s, true, &info, &check.msg);
	if (!check.err && info.state.applied_index)
		check.err = tally_fail(&check.msg, TALLY_ECORRUPT,
		    "%s has the store of a used node, but not its log",
		    x->d.path);
	if (!doctor_passed(x, &check))
		return;
	state_hash_hex(&info.state.hash, hash);
	doctor_report(x, DOCTOR_OK,
	    "the restored store is intact: %" PRIu64
	    " entries, revision %" PRIu64 ", state hash %s; start tallyd on it",
	    info.state.entries, info.state.revision, hash);
}

static void doctor_dir(struct doctor *x)
{
	struct tally_errmsg msg = {""};
	int err;

	if (dir_check_links(x->d.path, &msg)) {
		doctor_report(x, DOCTOR_FAIL, "%s", msg.text);
		return;
	}
	if (doctor_is_restored(&x->d)) {
		doctor_restored(x);
		return;
	}
	err = dir_lock(&x->d, &msg);
	if (err && err != TALLY_EBUSY) {
		doctor_report(x, DOCTOR_FAIL, "%s", msg.text);
		return;
	}
	doctor_modes(x);
	doctor_space(x);
	doctor_leftovers(x);
	if (err)
		dir_read_id(&x->d);
	else
		dir_inspect(&x->d, true);
	if (doctor_passed(x, &x->d.id_check))
		doctor_report(
		    x, DOCTOR_OK, "this is node %" PRIu64, x->d.node_id);
	if (err)
		doctor_report(x, DOCTOR_OK,
		    "tallyd is using the directory; stop it to check the log and store");
	else
		doctor_data(x);
	doctor_command(x);
	dir_close(&x->d);
}

/* --- the daemon */

static int doctor_get(struct doctor *x, const char *target)
{
	return tally_do(x->c->t,
	    &(struct tally_request){.method = "GET",
		.target = target,
		.is_read = true,
		.once = true},
	    &x->c->response);
}

/* Return the level of the last request, which failed with err. */
static enum doctor_level doctor_level_of(const struct doctor *x, int err)
{
	return cli_nagios_status(err, x->c->response.error.text) ==
		       NAGIOS_UNKNOWN
		   ? DOCTOR_UNKNOWN
		   : DOCTOR_FAIL;
}

/* Fetch a JSON document, which the caller frees, or report and return NULL. */
static cJSON *doctor_fetch(struct doctor *x, const char *target)
{
	const struct tally_response *a = &x->c->response;
	int err = doctor_get(x, target);
	cJSON *json = err ? NULL : json_parse(&a->body);

	if (!json)
		doctor_report(x, err ? doctor_level_of(x, err) : DOCTOR_UNKNOWN,
		    "cannot read %s: %s", target,
		    err ? a->error.text : "invalid JSON");
	return json;
}

static void doctor_version(struct doctor *x, const cJSON *status)
{
	const char *version = cli_field(status, "version");

	if (strcmp(version, PACKAGE_VERSION) != 0)
		doctor_report(x, DOCTOR_WARN,
		    "the daemon is version %s, this is %s: restart it after an upgrade",
		    version, PACKAGE_VERSION);
	else
		doctor_report(
		    x, DOCTOR_OK, "the daemon is version %s", version);
}

static void doctor_certificate(struct doctor *x, const cJSON *status)
{
	if (cli_flag(status, "certificate_omits_node"))
		doctor_report(x, DOCTOR_WARN,
		    "the TLS certificate of node %s does not name its host, "
		    "so clients that connect by that name refuse it; "
		    "with the cluster's private CA, run `tallyd-setup renew` there; "
		    "otherwise replace tls.cert and run `tally reload`",
		    cli_field(status, "name"));
}

/* Only an administrator may list them; the alarm informs other clients. */
static void doctor_lost_blobs(struct doctor *x)
{
	const struct tally_response *a = &x->c->response;
	unsigned n = 0;
	const cJSON *b;
	cJSON *json;

	if (doctor_get(x, "/db/api/v1/admin/lost-blobs"))
		return;
	json = json_parse(&a->body);
	cJSON_ArrayForEach(b, cJSON_GetObjectItem(json, "blobs"))
	{
		if (n++ < DOCTOR_BLOBS_MAX)
			doctor_report(x, DOCTOR_FAIL,
			    "blob %s of tenant %s cannot be read",
			    cli_field(
				b, *cli_field(b, "key") ? "key" : "key_base64"),
			    cli_field(b, "tenant"));
	}
	cJSON_Delete(json);
}

/* Dead, stuck and unreachable members all appear as alarms. */
static void doctor_alarms(struct doctor *x, const cJSON *status)
{
	const cJSON *alarms = cJSON_GetObjectItem(status, "alarm_details"), *a;
	bool has_lost = false;

	cJSON_ArrayForEach(a, alarms)
	{
		const bool is_lost = cli_field_is(a, "kind", "chunk_lost");
		const bool is_held = cli_field_is(a, "kind", "lost_writes");
		char *action =
		    cli_complete_advice(x->c, cli_field(a, "action"));

		has_lost |= is_lost;
		doctor_report(x, is_lost || is_held ? DOCTOR_FAIL : DOCTOR_WARN,
		    "alarm %s on %s%s(id %s): %s; %s", cli_field(a, "kind"),
		    cli_field(a, "name"), *cli_field(a, "name") ? " " : "",
		    cli_field(a, "node_id"), cli_field(a, "message"), action);
		free(action);
	}
	if (has_lost)
		doctor_lost_blobs(x);
	if (cJSON_IsArray(alarms) && !cJSON_GetArraySize(alarms))
		doctor_report(x, DOCTOR_OK, "no alarm is active");
}

static bool has_alarm(const cJSON *status, const char *kind)
{
	const cJSON *a;

	cJSON_ArrayForEach(a, cJSON_GetObjectItem(status, "alarm_details"))
	{
		if (cli_field_is(a, "kind", kind))
			return true;
	}
	return false;
}

/* Report the verdict, and those of its causes that are not alarms. */
static void doctor_verdict(struct doctor *x, const cJSON *status)
{
	const char *verdict = cli_field(status, "verdict");
	const cJSON *r;

	if (!*verdict)
		doctor_report(x, DOCTOR_UNKNOWN,
		    "the cluster was not checked: an API key of one tenant or prefix receives no verdict; "
		    "use the socket or another key");
	else if (!strcmp(verdict, "healthy"))
		doctor_report(x, DOCTOR_OK, "the status is healthy");
	else if (!strcmp(verdict, "unavailable"))
		doctor_report(x, DOCTOR_FAIL, "the status is unavailable");
	else
		doctor_report(x, DOCTOR_WARN, "the status is %s", verdict);
	cJSON_ArrayForEach(r, cJSON_GetObjectItem(status, "reasons"))
	{
		if (cli_field_is(r, "severity", "warning") &&
		    !has_alarm(status, cli_field(r, "kind")))
			doctor_report(x, DOCTOR_WARN, "%s%s%s: %s; %s",
			    cli_field(r, "kind"),
			    *cli_field(r, "name") ? " on " : "",
			    cli_field(r, "name"), cli_field(r, "message"),
			    cli_field(r, "action"));
	}
}

static void doctor_voters(struct doctor *x, const cJSON *status)
{
	double voters = cli_number(status, "voters");
	double healthy = cli_number(status, "healthy_voters");

	if (voters > 1 && 2 * healthy <= voters)
		doctor_report(x, DOCTOR_WARN,
		    "%.0f of %.0f voters are healthy, which is not a majority",
		    healthy, voters);
	else if (voters > 1)
		doctor_report(x, healthy < voters ? DOCTOR_WARN : DOCTOR_OK,
		    "%.0f of %.0f voters are healthy; the cluster tolerates the failure of %.0f more",
		    healthy, voters, cli_number(status, "failures_tolerated"));
}

/* Report spares, and clock offsets relative to the queried node. */
static void doctor_members(struct doctor *x, const cJSON *cluster)
{
	unsigned clocks = 0, skewed = 0;
	const cJSON *m;

	cJSON_ArrayForEach(m, cJSON_GetObjectItem(cluster, "members"))
	{
		const char *name =
		    cli_field(m, *cli_field(m, "name") ? "name" : "id");
		double ms = cli_number(m, "clock_ms");

		if (cli_field_is(m, "role", "spare"))
			doctor_report(x, DOCTOR_WARN,
			    "member %s is a spare and receives no data; unless it is joining, promote or remove it",
			    name);
		clocks += !cJSON_IsNull(cJSON_GetObjectItem(m, "clock_ms"));
		if (ms > -DOCTOR_CLOCK_MS && ms < DOCTOR_CLOCK_MS)
			continue;
		skewed++;
		doctor_report(x, DOCTOR_WARN,
		    "the clock of member %s is %.0f ms %s that of the queried node; synchronize both with NTP",
		    name, ms < 0 ? -ms : ms, ms < 0 ? "behind" : "ahead of");
	}
	if (clocks > 1 && !skewed)
		doctor_report(x, DOCTOR_OK,
		    "the members' clocks agree within %d ms", DOCTOR_CLOCK_MS);
}

static void doctor_cluster(struct doctor *x)
{
	cJSON *status = doctor_fetch(x, "/status"), *cluster = NULL;

	if (!status)
		return;
	doctor_version(x, status);
	doctor_verdict(x, status);
	doctor_alarms(x, status);
	doctor_certificate(x, status);
	doctor_voters(x, status);
	if (cli_number(status, "members") > 1)
		cluster = doctor_fetch(x, "/cluster");
	doctor_members(x, cluster);
	cJSON_Delete(cluster);
	cJSON_Delete(status);
}

static void doctor_daemon(struct doctor *x)
{
	int err = doctor_get(x, "/readyz");

	if (err && x->c->response.status < 500) {
		doctor_report(x, doctor_level_of(x, err),
		    "no daemon can be reached: %s", x->c->response.error.text);
		return;
	}
	if (err)
		doctor_report(x, DOCTOR_FAIL,
		    "the daemon is not ready: %s (see `tally cluster`)",
		    x->c->response.error.text);
	else
		doctor_report(x, DOCTOR_OK, "the daemon is ready");
	doctor_cluster(x);
}

static void doctor_limits(struct doctor *x)
{
	struct rlimit r;

	if (getrlimit(RLIMIT_NOFILE, &r) == 0 && r.rlim_max < DOCTOR_MIN_FILES)
		doctor_report(x, DOCTOR_WARN,
		    "a process may open %" PRIu64
		    " files only: raise `ulimit -Hn` (LimitNOFILE=)",
		    (uint64_t)r.rlim_max);
	else
		doctor_report(x, DOCTOR_OK, "a process may open enough files");
}

int cli_doctor(struct cli *c)
{
	static const enum cli_nagios statuses[] = {[DOCTOR_OK] = NAGIOS_OK,
	    [DOCTOR_WARN] = NAGIOS_WARNING,
	    [DOCTOR_UNKNOWN] = NAGIOS_UNKNOWN,
	    [DOCTOR_FAIL] = NAGIOS_CRITICAL};
	struct doctor *x = tally_new(struct doctor);
	const char *dir = c->given[CLI_DATA_DIR];
	enum cli_nagios status;

	x->c = c;
	tally_buf_init(&x->text, SIZE_MAX);
	json_init(&x->checks, &x->text);
	json_array(&x->checks, NULL);
	x->d.path = dir;
	x->d.lock_fd = -1;
	if (dir)
		doctor_dir(x);
	if (!dir || c->given[CLI_SOCKET] || c->given[CLI_URL])
		doctor_daemon(x);
	doctor_limits(x);
	status =
	    json_finish_line(&x->checks) ? NAGIOS_UNKNOWN : statuses[x->worst];
	if (c->given[CLI_JSON] && !x->text.err)
		(void)fwrite(x->text.p, 1, x->text.len, stdout);
	tally_buf_fini(&x->text);
	dir_close(&x->d);
	free(x);
	return (int)status;
}
