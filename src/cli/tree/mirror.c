// SPDX-License-Identifier: Apache-2.0
/* `tally mirror`. */
#include <config.h>

#include "cli/tree/bulk.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "mirror/fetch.h"
#include "mirror/mirror.h"

enum {
	COMMAND_DEFAULT_S = 30,
	SOAK_DEFAULT_S = 1,
	LEASE_DEFAULT_S = 15,
	LEASE_MAX_S = 300,
	STEP_MAX_S = 600, /* so that a whole turn fits in ROLLOUT_TURN_MAX_MS */
	BLOB_IDLE_MS = 60000, /* a chunk may have to be fetched from a peer */
};

struct target {
	enum tally_space space;
	char *prefix; /* the caller frees it */
};

static int parse_target(const struct cli *c, struct target *out)
{
	*out = (struct target){bulk_space(c), bulk_directory(c)};
	return out->prefix ? CLI_DONE : CLI_USAGE;
}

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
	if (c->given[CLI_LEASE] && !c->given[CLI_ROLLOUT])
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
	    .check = c->given[CLI_CHECK],
	    .reload = c->given[CLI_RELOAD],
	    .health = c->given[CLI_HEALTH],
	    .limit = (unsigned)c->number[CLI_ROLLOUT],
	    .is_once = c->given[CLI_ONCE],
	    .is_forced = c->given[CLI_FORCE],
	    .on_event = on_event,
	    .arg = c};
	struct tally_errmsg msg;
	struct target target;
	int err, status = check_options(c);

	if (status || (status = bulk_check_order(c, 1, false)) ||
	    (status = parse_target(c, &target)))
		return status;
	opts.space = target.space;
	opts.prefix = target.prefix;
	if (target.space == TALLY_SPACE_BLOBS && !c->given[CLI_TIMEOUT])
		opts.idle_ms = BLOB_IDLE_MS;
	opts.command_ms =
	    duration_ms(c, CLI_COMMAND_TIMEOUT, COMMAND_DEFAULT_S);
	opts.soak_ms = duration_ms(c, CLI_SOAK, SOAK_DEFAULT_S);
	opts.lease_ms = duration_ms(c, CLI_LEASE, LEASE_DEFAULT_S);
	err = mirror_run(&opts, &msg);
	free(target.prefix);
	return err ? bulk_fail(c, tally_bytes_str(c->name), err, msg.text)
		   : CLI_DONE;
}
