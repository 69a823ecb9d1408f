// SPDX-License-Identifier: Apache-2.0
/* `tally rollout`: the state of the mirrors of a prefix, and its control. */
#include <config.h>

#include "cli/columns.h"
#include "cli/tree/bulk.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>

#include "base/duration.h"
#include "mirror/fetch.h"
#include "wire/record/rollout.h"

enum {
	WAIT_DEFAULT_S = 600,
	FIRST_REPORT_MS = 15000, /* longer than the interval of reports */
	POLL_MS = 250,
	POLL_PER_HOST_MS = 2,
};

struct target {
	enum tally_space space;
	char *prefix; /* the caller frees it */
};

/* The state of a rollout with respect to the prefix's present version. */
struct rollout_progress {
	cJSON *json; /* the response, extended by classify_hosts */
	char version[17];
	int err; /* the version is unknown or halted, or a host has an error */
	struct tally_errmsg msg;
	unsigned hosts, current, pending, stale;
	bool is_settled; /* --wait has its result */
};

static bool is_current(const struct rollout_progress *s, const cJSON *host)
{
	return cli_field_is(host, "version", s->version) &&
	       cli_field_is(host, "state", "idle") &&
	       !*cli_field(host, "error");
}

static const char *host_status(
    const struct rollout_progress *s, const cJSON *host, const char *state)
{
	if (cli_flag(host, "stale"))
		return "stale";
	if (cli_flag(host, "stopped") && strcmp(state, "failed") != 0)
		return *cli_field(host, "error") ? "error" : "stopped";
	if (strcmp(state, "idle") != 0)
		return state;
	if (is_current(s, host))
		return "current";
	return *cli_field(host, "error") ? "error" : "behind";
}

/* With --wait, an error is final if the host has rejected this version or has
 * exited. Others may be about to end, as after a revert, so they count as
 * pending while is_early is set. */
static void classify_hosts(struct rollout_progress *s, bool is_early)
{
	const cJSON *failed = NULL;
	bool is_rejected = false;
	cJSON *item;

	cJSON_ArrayForEach(item, cJSON_GetObjectItem(s->json, "hosts"))
	{
		const char *state = cli_field(item, "state");
		const bool has_error = *cli_field(item, "error");
		const bool is_stale = cli_flag(item, "stale");
		const bool is_busy =
		    !strcmp(state, "waiting") || !strcmp(state, "trying");
		const bool rejects =
		    !is_stale && !strcmp(state, "failed") &&
		    cli_field_is(item, "candidate", s->version);
		const bool may_still_succeed =
		    !has_error || is_busy || is_early;

		s->hosts++;
		s->stale += is_stale;
		s->current += !is_stale && is_current(s, item);
		s->pending += !is_stale && !cli_flag(item, "stopped") &&
			      !is_current(s, item) && may_still_succeed;
		if (rejects || (has_error && !is_rejected))
			failed = item;
		is_rejected |= rejects;
		(void)cJSON_AddStringToObject(
		    item, "status", host_status(s, item, state));
	}
	s->is_settled =
	    s->err ? s->err != TALLY_EBUSY
		   : is_rejected || (!s->pending && (s->current || failed));
	if (failed && !s->err)
		s->err = tally_fail(&s->msg, TALLY_EPRECOND, "%s:%s: %s%s",
		    cli_field(failed, "host"), cli_field(failed, "directory"),
		    cli_field(failed, "error"),
		    cli_flag(failed, "stale") || cli_flag(failed, "stopped")
			? "; if that mirror is retired, run `tally rollout forget`"
			: "");
}

static void find_halts(struct rollout_progress *s, const struct target *t)
{
	bool is_halted = false;
	const cJSON *item;

	cJSON_ArrayForEach(item, cJSON_GetObjectItem(s->json, "halts"))
	{
		if (!cli_field_is(item, "version", s->version))
			continue;
		is_halted = true;
		s->err = tally_fail(&s->msg, TALLY_EPRECOND,
		    "halted by %s at %s (%s); apply another version, or run `tally rollout resume %s%s`",
		    cli_field(item, "host"), cli_field(item, "time"),
		    cli_field(item, "error"),
		    tally_name_prefix(t->space, tally_bytes_str(t->prefix)),
		    t->prefix);
	}
	(void)cJSON_AddBoolToObject(s->json, "halted", is_halted);
	if (*s->version)
		(void)cJSON_AddStringToObject(s->json, "version", s->version);
}

static void read_version(
    struct cli *c, const struct target *t, struct rollout_progress *s)
{
	struct fetch f = {
	    .client = c->t, .space = t->space, .prefix = t->prefix};

	s->err = fetch_read(&f, &s->msg);
	*s->version = '\0';
	if (!s->err)
		(void)snprintf(s->version, sizeof(s->version),
		    ROLLOUT_VERSION_FORMAT, f.version);
	fetch_fini(&f);
}

static int request_state(struct cli *c, const struct target *t)
{
	cli_begin(c, "rollout");
	call_put_text(&c->call, "prefix", t->prefix);
	cli_put_space(c, t->space);
	return cli_send(c, NULL);
}

/* Replace *s. The version is read again only if the store has changed. */
static int read_progress(struct cli *c, const struct target *t, bool is_early,
    struct rollout_progress *s)
{
	const uint64_t revision = c->response.revision;
	const int status = request_state(c, t);

	if (status)
		return status;
	s->err = 0;
	if (!*s->version || c->response.revision != revision)
		read_version(c, t, s);
	cJSON_Delete(s->json);
	s->json = cJSON_Duplicate(cli_json(c), true);
	if (!s->json)
		return cli_fail(c, c->name, TALLY_EIO, "invalid response");
	s->hosts = s->current = s->pending = s->stale = 0;
	find_halts(s, t);
	classify_hosts(s, is_early);
	return CLI_DONE;
}

static void add_age(struct columns *t, const cJSON *host, const char *name)
{
	columns_addf(
	    t, "%s", tally_duration_format(cli_number(host, name)).text);
}

static void print_table(const struct rollout_progress *s)
{
	const cJSON *host;
	struct columns t;

	columns_begin(&t, "host|directory|status|version|age|reported|error");
	cJSON_ArrayForEach(host, cJSON_GetObjectItem(s->json, "hosts"))
	{
		columns_add_members(&t, host, "host|directory");
		columns_addf(&t, "%s%s", cli_field(host, "status"),
		    cli_flag(host, "canary") ? " (canary)" : "");
		columns_add_members(&t, host, "version");
		add_age(&t, host, "version_age_seconds");
		add_age(&t, host, "age_seconds");
		columns_add_members(&t, host, "error");
	}
	columns_end(&t);
	(void)printf("version %s is on %u of %u mirrors%s%s\n",
	    *s->version ? s->version : "unknown", s->current, s->hosts,
	    cli_flag(s->json, "halted") ? ", halted" : "",
	    cli_flag(s->json, "paused") ? ", paused" : "");
}

static int print_progress(const struct cli *c, const struct rollout_progress *s)
{
	if (c->given[CLI_JSON])
		cli_print_json(s->json);
	else
		print_table(s);
	(void)fflush(stdout);
	if (s->stale && !c->given[CLI_JSON])
		(void)fprintf(stderr,
		    "tally: warning: stale mirrors (%u) may have any version\n",
		    s->stale);
	return s->err
		   ? bulk_fail(c, tally_bytes_str(c->name), s->err, s->msg.text)
		   : CLI_DONE;
}

static int show(struct cli *c, const struct target *t)
{
	const tally_msec start_ms = tally_clock_mono_ms();
	const int64_t wait_s = c->given[CLI_TIMEOUT]
				   ? (int64_t)c->number[CLI_TIMEOUT]
				   : WAIT_DEFAULT_S;
	tally_msec waited_ms = 0;
	struct rollout_progress s = {0};
	int status;

	while (
	    !(status = read_progress(c, t, waited_ms < FIRST_REPORT_MS, &s)) &&
	    c->given[CLI_WAIT_FLAG] && !s.is_settled) {
		waited_ms = tally_clock_mono_ms() - start_ms;
		if (waited_ms >= wait_s * MS_PER_S ||
		    (!s.hosts && waited_ms >= FIRST_REPORT_MS)) {
			s.err = tally_fail(&s.msg, TALLY_ETIMEDOUT, "%s",
			    s.hosts ? "the rollout has not finished in time"
				    : "no mirror has reported");
			break;
		}
		(void)poll(NULL, 0, POLL_MS + POLL_PER_HOST_MS * (int)s.hosts);
	}
	if (!status)
		status = print_progress(c, &s);
	cJSON_Delete(s.json);
	return status;
}

/* A pause of a misspelt prefix would leave the real rollout running. */
static int check_known(struct cli *c, const struct target *t)
{
	struct rollout_progress s = {0};
	const int status = request_state(c, t);

	if (status ||
	    cJSON_GetArraySize(cJSON_GetObjectItem(cli_json(c), "hosts")))
		return status;
	read_version(c, t, &s);
	if (s.err != TALLY_ENOTFOUND)
		return CLI_DONE;
	return cli_fail(c, c->name, s.err,
	    "this prefix has no files and no mirrors, so nothing was paused; check its spelling");
}

/* A prefix that no mirror uses, such as its parent, controls nothing. */
static void warn_if_unused(struct cli *c, const struct target *t)
{
	if (!request_state(c, t) &&
	    !cJSON_GetArraySize(cJSON_GetObjectItem(cli_json(c), "hosts")))
		(void)fprintf(stderr,
		    "tally: warning: no mirror of exactly this prefix has reported\n");
}

static bool is_verb(const char *word)
{
	return op_choice("pause|resume|forget", tally_bytes_str(word)) >= 0;
}

static int control(struct cli *c, const struct target *t, const char *verb)
{
	int status;

	if (c->given[CLI_WAIT_FLAG] || c->given[CLI_LOCAL])
		return cli_misuse(c, verb, "--wait and --local do not apply");
	if (!is_verb(verb))
		return cli_misuse(c, verb, "expected pause, resume or forget");
	if (strcmp(verb, "pause") == 0 && (status = check_known(c, t)))
		return status;
	cli_begin(c, "rollout_control");
	call_put_text(&c->call, "verb", verb);
	call_put_text(&c->call, "prefix", t->prefix);
	cli_put_space(c, t->space);
	if ((status = cli_send(c, NULL)))
		return status;
	if (c->given[CLI_JSON] || strcmp(verb, "forget") == 0)
		return cli_print_response(c);
	warn_if_unused(c, t);
	return CLI_DONE;
}

int cli_rollout(struct cli *c)
{
	const char *verb = NULL;
	struct tally_errmsg msg;
	struct target target;
	int status;

	/* The verb may also follow the prefix. */
	if (is_verb(c->args[0]) && c->n_args == 1)
		return cli_misuse(c, c->args[0], "PREFIX is missing");
	if (c->n_args > 1) {
		const unsigned at = is_verb(c->args[0]) ? 0 : 1;

		verb = c->args[at];
		c->args[0] = c->args[!at];
	}
	if (cli_take_name(c, c->args[0], &msg))
		return cli_misuse(c, NULL, msg.text);
	target = (struct target){bulk_space(c), bulk_directory(c)};
	if (!target.prefix)
		return CLI_USAGE;
	status = verb ? control(c, &target, verb) : show(c, &target);
	free(target.prefix);
	return status;
}
