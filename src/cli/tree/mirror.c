// SPDX-License-Identifier: Apache-2.0
/* `tally mirror`. */
#include <config.h>

#include "cli/tree/bulk.h"

#include <stdlib.h>
#include <unistd.h>
#include <string.h>

#include "base/libc.h"
#include "mirror/mirror.h"

enum {
	COMMAND_DEFAULT_S = 30,
	SOAK_DEFAULT_S = 1,
	LEASE_DEFAULT_S = 15,
	LEASE_MAX_S = 300,
	STEP_MAX_S = 600, /* so that a whole turn fits in ROLLOUT_TURN_MAX_MS */
	BLOB_IDLE_MS = 60000, /* a chunk may have to be fetched from a peer */
};

static void on_event(int err, uint64_t version, const char *text, void *arg)
{
	const struct cli *c = arg;
	struct json_writer w;

	if (err) {
		(void)bulk_fail(c, tally_bytes_str(c->name), err, text);
	} else if (c->given[CLI_JSON]) {
		cli_document_begin(&w);
		json_str(&w, "event", text);
		json_strf(&w, "version", ROLLOUT_VERSION_FORMAT, version);
		(void)cli_document_print(c, &w);
	} else {
		(void)printf("%s " ROLLOUT_VERSION_FORMAT "\n", text, version);
	}
	(void)fflush(stdout);
}

static void on_change(
    const char *verb, const char *path, struct tally_bytes detail, void *arg)
{
	const struct cli *c = arg;
	const bool is_diff = c->given[CLI_DRY_RUN];
	const bool is_saved = !is_diff && detail.len;
	struct json_writer w;

	if (c->given[CLI_JSON]) {
		cli_document_begin(&w);
		json_str(&w, "event", verb);
		json_str(&w, "path", path);
		json_bytes(&w, is_diff ? "diff" : "saved", detail);
		(void)cli_document_print(c, &w);
	} else {
		(void)printf("%s ", verb);
		cli_print_name(tally_bytes_str(path));
		(void)fputs(is_saved ? " (saved as " : "\n", stdout);
		cli_print_patch(detail);
		(void)fputs(is_saved ? ")\n" : "", stdout);
	}
	(void)fflush(stdout);
}

static int take_owner(const struct cli *c, struct mirror_opts *opts)
{
	const char *owner = c->given[CLI_OWNER];
	uint64_t uid = geteuid(), gid = getegid();
	const int status =
	    owner ? cli_parse_owner(c, owner, &uid, &gid) : CLI_DONE;

	opts->retains_owners = !owner;
	opts->uid = (uint32_t)uid;
	opts->gid = (uint32_t)gid;
	if (status || geteuid() == 0)
		return status;
	if (uid == geteuid() && (gid == getegid() || group_member(opts->gid)))
		return CLI_DONE;
	return cli_misuse(c, owner,
	    "only root can give files to another user, or to a group of which it is not a member");
}

static int check_options(const struct cli *c)
{
	static const struct {
		enum cli_opt_id id;
		uint64_t min, max;
		const char *problem;
	} ranges[] = {
	    {CLI_ROLLOUT, 1, ROLLOUT_TURNS_MAX, "--rollout must be 1 to 256"},
	    {CLI_LEASE, 1, LEASE_MAX_S, "--lease must be 1s to 5m"},
	    {CLI_SOAK, 0, STEP_MAX_S, "--soak must be at most 10m"},
	    {CLI_COMMAND_TIMEOUT, 1, STEP_MAX_S,
		"--command-timeout must be 1s to 10m"},
	};

	for (size_t i = 0; i < sizeof(ranges) / sizeof(*ranges); i++) {
		const uint64_t n = c->number[ranges[i].id];

		if (c->given[ranges[i].id] &&
		    (n < ranges[i].min || n > ranges[i].max))
			return cli_misuse(c, NULL, ranges[i].problem);
	}
	if (c->given[CLI_SOAK] && !c->given[CLI_HEALTH])
		return cli_misuse(c, NULL, "--soak requires --health");
	if (c->given[CLI_CANARY] && c->given[CLI_ONCE])
		return cli_misuse(c, NULL,
		    "--canary conflicts with --once, because other hosts wait only for a running mirror");
	if (c->given[CLI_LEASE] && !c->given[CLI_ROLLOUT] &&
	    !c->given[CLI_CANARY])
		return cli_misuse(c, NULL, "--lease requires --rollout");
	if (c->given[CLI_LOCAL])
		return cli_misuse(
		    c, NULL, "--local does not apply to this command");
	return CLI_DONE;
}

static tally_msec duration_ms(
    const struct cli *c, enum cli_opt_id id, uint64_t default_s)
{
	return (tally_msec)(c->given[id] ? c->number[id] : default_s) *
	       MS_PER_S;
}

int cli_mirror(struct cli *c)
{
	struct mirror_opts opts = {.client = c->t,
	    .directory = c->args[1],
	    .state_dir = c->given[CLI_STATE_DIR],
	    .prepare = c->given[CLI_PREPARE],
	    .check = c->given[CLI_CHECK],
	    .reload = c->given[CLI_RELOAD],
	    .health = c->given[CLI_HEALTH],
	    .limit = (unsigned)c->number[CLI_ROLLOUT],
	    .is_once = c->given[CLI_ONCE],
	    .is_forced = c->given[CLI_FORCE],
	    .is_canary = c->given[CLI_CANARY],
	    .is_dry_run = c->given[CLI_DRY_RUN],
	    .may_adopt = c->given[CLI_ADOPT],
	    .on_event = on_event,
	    .on_change = on_change,
	    .arg = c};
	struct tally_errmsg msg;
	char *prefix;
	int err, status = check_options(c);

	if (status || (status = take_owner(c, &opts)) ||
	    (status = bulk_check_order(c, 1, false)))
		return status;
	if (!(prefix = bulk_directory(c)))
		return CLI_USAGE;
	opts.space = bulk_space(c);
	opts.prefix = prefix;
	if (opts.space == TALLY_SPACE_BLOBS && !c->given[CLI_TIMEOUT])
		opts.idle_ms = BLOB_IDLE_MS;
	if (opts.is_canary && !opts.limit)
		opts.limit = 1;
	opts.command_ms =
	    duration_ms(c, CLI_COMMAND_TIMEOUT, COMMAND_DEFAULT_S);
	opts.soak_ms = duration_ms(c, CLI_SOAK, SOAK_DEFAULT_S);
	opts.lease_ms = duration_ms(c, CLI_LEASE, LEASE_DEFAULT_S);
	err = mirror_run(&opts, &msg);
	free(prefix);
	return err ? bulk_fail(c, tally_bytes_str(c->name), err, msg.text)
		   : CLI_DONE;
}
