// SPDX-License-Identifier: Apache-2.0
/* The reports of mirrors, and the state, control and metrics of rollouts. The
 * rules are in fsm/fsm_rollout.c. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/text.h"

enum {
	LEASE_DEFAULT_S = 15,
	/* Of samples with their own prefix label. Any reader can invent
	 * prefixes, so those that do not exist have a separate limit. */
	METRICS_BYTES_MAX = 256 << 10,
	METRICS_ABSENT_BYTES_MAX = 16 << 10,
};

/* Validate the target, and end it with a slash unless it is the top. */
static int normalize(struct request *r, struct tally_bytes *prefix)
{
	const struct tally_bytes path = tally_path_trim(*prefix);
	uint8_t *copy = arena_alloc(&r->arena, path.len + 1);

	if (r->space == TALLY_SPACE_EVENTS)
		return request_fail(
		    r, TALLY_EINVAL, "topics cannot be mirrored");
	if (!prefix->len)
		return 0;
	if (path.len >= TALLY_PATH_MAX || tally_path_check(path))
		return request_fail(
		    r, TALLY_EINVAL, "prefix is not the path of a directory");
	memcpy(copy, path.p, path.len);
	copy[path.len] = '/';
	*prefix = tally_bytes(copy, path.len + 1);
	return 0;
}

static void put_version(struct json_writer *w, const char *key, uint64_t v)
{
	if (v)
		json_strf(w, key, ROLLOUT_VERSION_FORMAT, v);
}

/* --- Reports and control */

static int parse_version(struct request *r, const char *text, uint64_t *out)
{
	if (text &&
	    (strlen(text) != 16 || strspn(text, "0123456789abcdef") != 16))
		return request_fail(r, TALLY_EINVAL,
		    "a version consists of 16 hexadecimal digits");
	*out = text ? strtoull(text, NULL, 16) : 0;
	return 0;
}

/* The reports of different API keys or users never replace each other. */
static void set_reporter(struct request *r, struct rollout_report *report)
{
	struct cmd_caller author = {0};

	propose_set_author(r, &author);
	report->owner = r->client.has_key ? get_be64(r->client.root_key.bytes)
					  : author.author_uid;
	if (r->client.has_credential)
		report->owner += r->headers.user.uid;
	report->key = r->client.has_key ? get_be64(r->client.key.bytes) : 0;
	rollout_copy_text(
	    report->reporter, sizeof(report->reporter), author.name);
}

static int on_reported(struct request *r, const struct cmd_result *result)
{
	struct tally_reader in = tally_reader(result->data.p, result->data.len);
	struct json_writer *w = reply_begin(r);
	uint64_t good;

	json_text(w, "verdict", op_choice_word(ROLLOUT_VERDICTS, rd_u8(&in)));
	json_u64(w, "interval_ms", rd_le32(&in));
	json_u64(w, "resumed", rd_le64(&in));
	put_version(w, "good", good = rd_le64(&in));
	if (good)
		json_u64(w, "good_at", rd_le64(&in));
	return reply_json(r);
}

int handle_rollout_report(
    struct request *r, const struct rollout_report_args *a)
{
	struct rollout_report report = {.state = a->state,
	    .has_stopped = a->stopped,
	    .is_canary = a->canary,
	    .good_at = a->good_at,
	    .limit = (uint32_t)a->limit};
	struct cmd cmd = {.type = CMD_ROLLOUT_REPORT,
	    .key = a->prefix,
	    .rollout_report.instance = (uint32_t)a->instance,
	    .rollout_report.lease_ms =
		ttl_to_ms(a->lease ? a->lease : LEASE_DEFAULT_S)};
	struct tally_buf value = tally_buf(CMD_ENTRY_MAX);
	int err;

	if ((err = normalize(r, &cmd.key)) ||
	    (err = parse_version(r, a->version, &report.version)) ||
	    (err = parse_version(r, a->candidate, &report.candidate)))
		return err;
	if (report.state != ROLLOUT_IDLE && !report.candidate)
		return request_reject(r, "state", "a candidate");
	if (report.good_at && !report.version)
		return request_reject(r, "good_at", "a version");
	/* Every user of a host has a credential, and could halt a version. */
	if (r->client.has_credential && (report.limit || report.is_canary))
		return request_fail(r, TALLY_EPERM,
		    "a user's credential cannot take part in a staged rollout; "
		    "omit --rollout and --canary, or give the mirror an API key");
	if (r->client.has_credential)
		report.good_at = 0;
	rollout_copy_text(
	    report.host, sizeof(report.host), tally_bytes_str(a->host));
	rollout_copy_text(
	    report.directory, sizeof(report.directory), a->directory);
	rollout_copy_text(report.error, sizeof(report.error), a->error);
	set_reporter(r, &report);
	rollout_report_encode(&report, &value);
	cmd.rollout_report.report = tally_buf_bytes(&value);
	/* Reports are idempotent, so their results need not be stored. */
	r->args.common.has_id = false;
	r->headers.idempotency_key.len = 0;
	err = value.err ? value.err : propose(r, &cmd, on_reported);
	tally_buf_fini(&value);
	return err;
}

static int on_controlled(struct request *r, const struct cmd_result *result)
{
	json_i64(reply_begin(r), "forgotten", result->number);
	return reply_json(r);
}

int handle_rollout_control(
    struct request *r, const struct rollout_control_args *a)
{
	struct cmd cmd = {.type = CMD_ROLLOUT_CONTROL,
	    .key = a->prefix,
	    .rollout_control.verb = a->verb};
	const int err = normalize(r, &cmd.key);

	return err ? err : propose(r, &cmd, on_controlled);
}

/* --- The state */

/* Write everything that precedes the hosts. rollout may be NULL. */
static void put_head(struct request *r, const struct rollout *rollout)
{
	struct json_writer *w = reply_begin(r);

	json_bool(w, "paused",
	    rollout && rollout_is_paused(rollout, r->view.scope.now_ms));
	json_array(w, "halts");
	for (uint32_t i = 0; rollout && i < rollout->n_halts; i++) {
		const struct rollout_halt *h = &rollout->halts[i];

		json_object(w, NULL);
		put_version(w, "version", h->version);
		json_time(w, "time", h->time_ms * NS_PER_MS);
		json_str(w, "host", h->host);
		json_str(w, "error", h->error);
		json_end(w);
	}
	json_end(w);
	json_array(w, "hosts");
}

static int on_listed(const struct rollout *rollout,
    const struct rollout_report *report, void *arg)
{
	struct request *r = arg;
	const int64_t now_ms = r->view.scope.now_ms;
	struct json_writer *w = &r->json;

	if (!report) {
		put_head(r, rollout);
		return 0;
	}
	json_object(w, NULL);
	json_str(w, "host", report->host);
	json_str(w, "directory", report->directory);
	json_str(w, "reporter", report->reporter);
	json_text(w, "state",
	    op_choice_word(ROLLOUT_STATES,
		rollout_state_since(rollout, report->state, report->seen_ms)));
	json_bool(w, "stale", rollout_is_stale(report, now_ms));
	json_bool(w, "stopped", report->has_stopped);
	json_bool(w, "canary", report->is_canary);
	put_version(w, "version", report->version);
	put_version(w, "candidate", report->candidate);
	if (*report->error)
		json_str(w, "error", report->error);
	json_i64(w, "age_seconds", MAX(now_ms - report->seen_ms, 0) / MS_PER_S);
	json_i64(w, "version_age_seconds",
	    MAX(now_ms - report->installed_ms, 0) / MS_PER_S);
	json_end(w);
	return r->out.err;
}

int handle_rollout(struct request *r, const struct rollout_args *a)
{
	struct tally_bytes prefix = a->prefix;
	uint8_t key[ROLLOUT_KEY_LEN];
	int err = normalize(r, &prefix);

	if (!err)
		err = query_rollout_access(r->view.txn, &r->view.scope,
		    &r->client.caller, tally_path_trim(prefix), QUERY_READ);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	rollout_key(key, r->view.scope.tenant, r->space, prefix);
	err = query_rollouts(r->view.txn, tally_bytes(key, sizeof(key)),
	    r->view.scope.now_ms, on_listed, r);
	if (!err && !r->out.len)
		put_head(r, NULL);
	return err ? err : reply_json(r);
}

/* --- Metrics */

enum { CURRENT, UPDATING, HALTED, FAILING, STALE, STOPPED, CONDITIONS };

struct mirror_metrics {
	struct store_txn *txn;
	struct tally_buf *out;
	int64_t now_ms;
	bool has_all_tenants;
	bool has_hidden_names;
	struct tally_buf labels;     /* of the present rollout */
	size_t *bytes_left;          /* the limit that applies to it */
	uint32_t counts[CONDITIONS]; /* of its mirrors */
	uint32_t others[CONDITIONS]; /* of rollouts beyond the limits */
	size_t existing_bytes, absent_bytes;
	size_t hidden_bytes; /* always 0 */
};

static unsigned condition_of(const struct rollout *rollout,
    const struct rollout_report *report, int64_t now_ms)
{
	if (rollout_is_stale(report, now_ms))
		return STALE;
	if (report->has_stopped && report->state != ROLLOUT_FAILED &&
	    !*report->error)
		return STOPPED;
	if (rollout_find_halt(rollout, report->candidate))
		return HALTED;
	if (*report->error)
		return FAILING;
	return report->state == ROLLOUT_IDLE ? CURRENT : UPDATING;
}

/* A label must be valid UTF-8, and differ for different prefixes, or Prometheus
 * rejects the whole page. Other bytes are therefore percent-encoded. */
static void put_labels(const struct rollout *rollout, struct tally_buf *out)
{
	tally_buf_printf(out, "tenant=\"%s\",space=\"%s\",prefix=\"",
	    rollout->tenant, tally_space_name(rollout->space));
	for (const char *p = rollout->prefix, *end = p + strlen(p); p < end;) {
		const uint8_t byte = (uint8_t)*p;
		const size_t len =
		    byte < ' ' || strchr("\"%\\", byte)
			? 0
			: tally_utf8_len((const uint8_t *)p, (size_t)(end - p));

		if (len)
			tally_buf_put(out, p, len);
		else
			tally_buf_printf(out, "%%%02X", byte);
		p += MAX(len, 1);
	}
	tally_buf_str(out, "\",");
}

static void put_samples(struct tally_buf *out, struct tally_bytes labels,
    const uint32_t counts[CONDITIONS])
{
	static const char *const names[CONDITIONS] = {
	    "current", "updating", "halted", "failing", "stale", "stopped"};

	for (unsigned i = 0; i < CONDITIONS; i++)
		if (counts[i])
			tally_buf_printf(out,
			    "tally_mirrors{%.*sstate=\"%s\"} %" PRIu32 "\n",
			    (int)labels.len, (const char *)labels.p, names[i],
			    counts[i]);
}

static void end_rollout(struct mirror_metrics *c)
{
	const size_t start = c->out->len;

	if (*c->bytes_left && !c->labels.err)
		put_samples(c->out, tally_buf_bytes(&c->labels), c->counts);
	else
		for (unsigned i = 0; i < CONDITIONS; i++)
			c->others[i] += c->counts[i];
	*c->bytes_left -= MIN(*c->bytes_left, c->out->len - start);
	memset(c->counts, 0, sizeof(c->counts));
	tally_buf_reset(&c->labels);
}

static int on_counted(const struct rollout *rollout,
    const struct rollout_report *report, void *arg)
{
	static const struct cmd_caller anyone = {.uid = UINT32_MAX,
	    .gid = UINT32_MAX,
	    .flags = CMD_CALLER_CHECK_MODES};
	const struct tally_bytes path =
	    tally_path_trim(tally_bytes_str(rollout->prefix));
	struct mirror_metrics *c = arg;
	struct query_scope scope;
	struct tally_attr unused;
	int err;

	if (!c->has_all_tenants &&
	    !tally_tenant_is_default(tally_bytes_str(rollout->tenant)))
		return 0;
	if (report) {
		c->counts[condition_of(rollout, report, c->now_ms)]++;
		return 0;
	}
	end_rollout(c);
	err = query_scope(
	    c->txn, rollout->space, tally_bytes_str(rollout->tenant), &scope);
	if (!err)
		err = query_stat(c->txn, &scope, path, &unused);
	c->bytes_left = err ? &c->absent_bytes : &c->existing_bytes;
	if (!c->has_hidden_names &&
	    query_access_listed(c->txn, &scope, &anyone, path, 0))
		c->bytes_left = &c->hidden_bytes;
	if (*c->bytes_left)
		put_labels(rollout, &c->labels);
	return 0;
}

void rollout_put_metrics(struct request *r, struct store_txn *t)
{
	static const uint8_t tag = ROLLOUT_TAG;
	struct tally_buf *out = &r->out;
	struct mirror_metrics c = {.txn = t,
	    .has_all_tenants = request_sees_tenants(r),
	    .has_hidden_names = r->client.is_on_metrics_port,
	    .out = out,
	    .now_ms = tally_clock_real_ns() / NS_PER_MS,
	    .bytes_left = &c.existing_bytes,
	    .existing_bytes = METRICS_BYTES_MAX,
	    .absent_bytes = METRICS_ABSENT_BYTES_MAX};

	tally_buf_init(&c.labels, METRICS_BYTES_MAX);
	tally_buf_str(out,
	    "# HELP tally_mirrors Mirrors that have reported within a day.\n"
	    "# TYPE tally_mirrors gauge\n");
	if (query_rollouts(t, tally_bytes(&tag, 1), c.now_ms, on_counted, &c))
		tally_buf_str(out, "# Further rollouts are omitted.\n");
	end_rollout(&c);
	put_samples(out, tally_bytes_str(""), c.others);
	tally_buf_fini(&c.labels);
}
