// SPDX-License-Identifier: Apache-2.0
/* The startup plan, the node's name, address and secrets,
 * and --check-config. */
#include <config.h>

#include "daemon/service/startup.h"

#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/log.h"
#include "base/redact.h"
#include "daemon/util/data_dir.h"
#include "daemon/consensus/node.h"
#include "daemon/service/preflight.h"
#include "daemon/util/node_id.h"
#include "repo/repo.h"

enum { STARTUP_SECRET_WAIT_MS = 10000, STARTUP_SECRET_POLL_MS = 50 };

static const char taken_over_file[] = "TAKEN_OVER";

static bool has_file(const struct conf *c, const char *name)
{
	return access(data_dir_path(c->data_dir, name).s, F_OK) == 0;
}

static int fail_taken_over(const struct conf *c, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EMEMBER,
	    "another node has taken over from this one; "
	    "to rejoin, run `ssh MEMBER sudo tallyd-setup invite | sudo tallyd-setup join --force`; "
	    "if that node and its backups are lost, remove %s/%s",
	    c->data_dir, taken_over_file);
}

void startup_mark_taken_over(const struct conf *c, struct tally_errmsg *msg)
{
	/* After a failure, the next contact with that node repeats this. */
	(void)!tally_file_put(
	    c->data_dir, taken_over_file, tally_bytes_str(""));
	(void)fail_taken_over(c, msg);
}

int startup_plan(const struct conf *c, const struct inspection *inspection,
    const struct peer_saved *saved, enum startup_plan *out,
    struct tally_errmsg *msg)
{
	const char *port = strrchr(c->listen.peer, ':');
	const bool has_secret = *c->instance_secret ||
				*c->instance_secret_file ||
				has_file(c, "secret");
	const struct startup_facts f = {.verdict = inspection->verdict,
	    .has_log_files = inspect_has_log(c->data_dir),
	    .has_state = inspection->has_state,
	    .was_in_cluster = inspection->member.npeers || has_file(c, "peers"),
	    .has_saved_peers = saved->npeers > 0,
	    .has_joined = saved->has_joined,
	    .is_founding = saved->is_founding,
	    .is_admitted = saved->join_index > 0,
	    .has_join_option = *c->join,
	    .awaits_majority = c->bootstrap_expect > 1,
	    .has_peer_port = *c->listen.peer,
	    .has_fixed_port = port && strcmp(port, ":0") != 0,
	    .has_cluster_id = *c->cluster_id,
	    .can_only_join = *c->join && !c->bootstrap_expect && has_secret};

	*out = startup_decide(&f);
	if (has_file(c, taken_over_file))
		return fail_taken_over(c, msg);
	if (*out == STARTUP_REFUSE_LOST_LOG)
		return tally_fail(msg, TALLY_EMEMBER,
		    "%s belonged to a member of a cluster and has lost its log; "
		    "start with a new data directory and --join",
		    c->data_dir);
	if (*out == STARTUP_REFUSE_OWN_DATA)
		return tally_fail(msg, TALLY_EMEMBER,
		    "%s already holds data of its own; "
		    "join with an empty data directory (start a restored directory without --join, as the first node of a new cluster)",
		    c->data_dir);
	if (*out == STARTUP_REFUSE_NO_DATA)
		return tally_fail(msg, TALLY_EMEMBER,
		    "%s lacks the data of cluster %s; mount its volume; "
		    "if that is lost, run `ssh MEMBER sudo tallyd-setup invite | sudo tallyd-setup join`, "
		    "after `sudo tallyd-setup takeover` there if it is the only one left; "
		    "if none is, run `sudo tallyd-setup restore`",
		    c->data_dir, c->cluster_id);
	return 0;
}

int startup_check_cluster(const struct conf *c, struct store *store,
    struct store_ancestry *out, struct tally_errmsg *msg)
{
	const struct repo_cluster_hex own =
	    repo_cluster_hex(store_cluster_id(store));
	struct store_txn *t;
	int err = store_begin_read(store, &t);

	if (!err) {
		err = store_get_ancestry(t, out);
		store_abort(t);
	}
	if (err)
		return tally_fail(
		    msg, err, "cannot read the store: %s", tally_err_text(err));
	if (!*c->cluster_id || strcmp(own.s, c->cluster_id) == 0)
		return 0;
	for (size_t i = 0; i < out->count; i++)
		if (!strcmp(repo_cluster_hex(out->items[i]).s, c->cluster_id))
			return 0;
	return tally_fail(msg, TALLY_EMEMBER,
	    "%s holds cluster %s, but cluster_id is %s; mount the right volume; "
	    "or to continue with this data, remove that setting and run `sudo tallyd-setup init`",
	    c->data_dir, own.s, c->cluster_id);
}

/* Return false if the first host bytes of address are a wildcard. */
static bool is_specific(const char *address, size_t host)
{
	static const char *const any[] = {"0.0.0.0", "[::]", "*"};

	for (size_t i = 0; i < sizeof(any) / sizeof(any[0]); i++)
		if (strlen(any[i]) == host &&
		    strncmp(any[i], address, host) == 0)
			return false;
	return true;
}

void startup_advertise(
    const struct conf *c, unsigned port, char out[TRANSPORT_ADDRESS_MAX])
{
	const char *listen = c->listen.peer;
	const char *colon = strrchr(listen, ':');
	int host = colon ? (int)(colon - listen) : 0;

	(void)snprintf(
	    out, TRANSPORT_ADDRESS_MAX, "%.*s:%u", host, listen, port);
	tally_log(TALLY_LOG_INFO, "peer link listening", F_STR("address", out),
	    F_END);
	if (*c->advertise)
		(void)snprintf(out, TRANSPORT_ADDRESS_MAX, "%s", c->advertise);
	else if (!is_specific(listen, (size_t)host))
		(void)snprintf(out, TRANSPORT_ADDRESS_MAX, ":%u", port);
}

void startup_name(
    const struct conf *c, unsigned port, char out[MSG_NAME_MAX + 1])
{
	char host[HOST_NAME_MAX + 1] = "";
	int len = 0;

	(void)gethostname(host, sizeof(host) - 1);
	host[strcspn(host, ".")] = '\0';
	if (*c->name)
		(void)snprintf(out, MSG_NAME_MAX + 1, "%s", c->name);
	else
		len = snprintf(out, MSG_NAME_MAX + 1, "%.57s",
		    msg_name_is_valid(host) ? host : "node");
	if (len && port)
		(void)snprintf(
		    out + len, (size_t)(MSG_NAME_MAX + 1 - len), "-%u", port);
}

void startup_wait_for_secret(const char *file)
{
	int64_t deadline_ms = tally_clock_mono_ms() + STARTUP_SECRET_WAIT_MS;

	if (access(file, F_OK) == 0 || errno != ENOENT)
		return;
	tally_log(TALLY_LOG_INFO, "waiting for the secret file to appear",
	    F_STR("file", tally_redact_file_name(file)),
	    F_U64("timeout_ms", STARTUP_SECRET_WAIT_MS), F_END);
	while (access(file, F_OK) < 0 && tally_clock_mono_ms() < deadline_ms)
		(void)poll(NULL, 0, STARTUP_SECRET_POLL_MS);
}

int startup_load_secrets(struct conf *c, const struct peer_saved *member,
    bool check_only, struct keyring **out, struct tally_errmsg *msg)
{
	const struct secret_opts opts = {.text = c->instance_secret,
	    .file = c->instance_secret_file,
	    .data_dir = c->data_dir,
	    .check_only = check_only,
	    .may_create = !*c->join && !member->has_joined && !member->npeers};
	int err = keyring_load(&opts, out, msg);

	conf_forget_secret(c);
	return err;
}

int startup_check(struct conf *c, struct tally_errmsg *msg)
{
	const struct restart none = {0};
	struct inspection inspection = {0};
	enum startup_plan plan = STARTUP_RESUME;
	struct keyring *keyring = NULL;
	struct peer_saved saved;
	uint64_t id;
	int err = data_dir_try_lock(c->data_dir, msg);
	bool is_running = err == TALLY_EBUSY;

	peer_file_read(c->data_dir, &saved);
	inspection.member = saved;
	if (!err || is_running)
		err = preflight_check(c, is_running, msg);
	if (!err)
		err = preflight_check_backups(c, msg);
	if (!err)
		err = is_running
			  ? node_id_check(c->data_dir, c->node_id,
				inspect_has_log(c->data_dir), &id, msg)
			  : inspect_data_dir(c, &none, false, &inspection, msg);
	if (!err)
		err = startup_plan(c, &inspection, &saved, &plan, msg);
	if (!err && plan == STARTUP_BOOTSTRAP)
		err = node_check_not_joining(c->data_dir, msg);
	if (!err && *c->listen.peer)
		err = startup_load_secrets(
		    c, &inspection.member, true, &keyring, msg);
	keyring_free(keyring);
	if (err)
		return err;
	conf_print(c);
	if (inspection.verdict != INSPECT_INTACT)
		(void)printf("# warning: %s\n", inspection.reason.text);
	if (is_running)
		(void)puts(
		    "# not checked while tallyd is running: store, Raft log, addresses in use");
	if (fflush(stdout) != 0 || ferror(stdout))
		return tally_fail(
		    msg, TALLY_EIO, "cannot write to standard output");
	return 0;
}

static void run_nothing(uv_work_t *work)
{
	(void)work;
}

void startup_size_thread_pool(unsigned threads)
{
	char text[16];

	(void)snprintf(text, sizeof(text), "%u", threads);
	(void)setenv("UV_THREADPOOL_SIZE", text, 1);
}

/* The first job creates the threads, which inherit the name of its caller. */
void startup_thread_pool(uv_loop_t *loop)
{
	static uv_work_t work;
	char name[16] = "";

	(void)prctl(PR_GET_NAME, name);
	(void)prctl(PR_SET_NAME, "libuv-worker");
	(void)uv_queue_work(loop, &work, run_nothing, NULL);
	(void)prctl(PR_SET_NAME, name);
}
