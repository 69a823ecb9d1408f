// SPDX-License-Identifier: Apache-2.0
/* Formats the lines of the audit trail. */
#include <config.h>

#include "daemon/api/audit.h"

#include <sodium.h>
#include <sys/param.h>

#include "daemon/api/auth.h"
#include "daemon/api/request_log.h"
#include "daemon/service/audit_node.h"
#include "wire/api/name.h"

enum {
	SEEN_MAX = 4096, /* remembered uses of keys, and downloads */
	DOWNLOAD_S = 60, /* the ranges of one download count once per period */
	ROUTE_MAX = 200,
	/* Further refusals are only counted, except a client's first. */
	REFUSALS_PER_S = 10,
	FIRST_REFUSALS_PER_S = 40,
};

struct auditor {
	uint64_t seen[SEEN_MAX]; /* hashes; a collision evicts */
	int64_t second;
	unsigned refusals;   /* recorded within that second */
	unsigned suppressed; /* since the last recorded refusal */
};

static struct auditor *auditor(const struct request *r)
{
	return host_state(r->host, &audit_service);
}

static struct audit *trail(const struct request *r)
{
	return audit_node_trail(r->host);
}

static void add_nonempty(
    struct json_writer *line, const char *name, struct tally_bytes value)
{
	if (value.len)
		json_bytes(line, name, value);
}

static bool get_named_user(const struct request *r, uint64_t *out)
{
	struct tally_bytes text =
	    r->headers.caller.p ? r->headers.caller : r->headers.reader;

	return args_parse_u64(tally_bytes_cut(&text, ':'), 10, out);
}

uint32_t audit_user(const struct request *r)
{
	uint64_t named;

	return r->client.has_user && get_named_user(r, &named) &&
		       auth_is_administrator(r, http_req_peer(r->http)->uid)
		   ? (uint32_t)named
		   : r->client.user;
}

static void add_users(const struct request *r, struct json_writer *line)
{
	const struct client *c = &r->client;
	const uint32_t peer = http_req_peer(r->http)->uid;
	const struct history_claim *claim = &r->headers.user;
	const uint32_t user = audit_user(r);
	uint64_t named;
	const bool is_named = get_named_user(r, &named);

	if (c->has_user) {
		/* Existing scripts read the field by its original name. */
		json_u64(line, "uid", user);
		json_u64(line, "user_id", user);
	}
	if (c->has_user && user != peer)
		json_u64(line, "via_uid", peer);
	if (is_named && (!c->has_user || named != user))
		json_u64(line, "claimed_uid", named);
	else if (claim->is_set && (!c->has_user || claim->uid != user))
		json_u64(line, "claimed_uid", claim->uid);
	add_nonempty(line, "claimed_user", claim->name);
	add_nonempty(line, "sudo_user", r->headers.sudo_user);
}

/* Begin a line with the identity of the client. */
static struct json_writer *begin_line(
    const struct request *r, const char *event)
{
	struct json_writer *line = audit_begin(trail(r), event);
	const struct client *c = &r->client;
	char address[NET_TEXT_MAX];
	struct key_name name;

	if (c->has_key)
		json_bytes(line, "key", key_name(c->key, &name));
	if (c->has_key && memcmp(&c->key, &c->root_key, sizeof(c->key)) != 0)
		json_bytes(line, "alias_of", key_name(c->root_key, &name));
	add_users(r, line);
	json_str(line, "role", conf_role_name(c->role));
	if (!sodium_is_zero(c->address, NET_LEN)) {
		net_text(c->address, address);
		json_str(line, "ip_address", address);
	}
	add_nonempty(line, "request_id", tally_bytes_str(r->id));
	return line;
}

struct json_writer *audit_event_begin(
    const struct request *r, const char *event)
{
	return trail(r) ? begin_line(r, event) : NULL;
}

void audit_event_end(const struct request *r)
{
	audit_overrun_charge(r, audit_end(trail(r)));
}

static void add_arguments(const struct request *r, struct json_writer *line)
{
	struct tally_buf args = tally_buf(AUDIT_LINE_MAX);

	audit_describe_arguments(r, &args);
	if (!args.err && args.len > strlen("{}")) {
		json_raw(line, "args", tally_buf_bytes(&args));
		/* Existing scripts search this field. */
		if (r->op->role == OP_ADMIN && http_req_body(r->http).len)
			json_bytes(line, "body", tally_buf_bytes(&args));
	}
	tally_buf_fini(&args);
}

/* Add what a request refers to. at is the inode that path is relative to. */
static void add_target(const struct request *r, struct json_writer *line,
    uint64_t at, struct tally_bytes path)
{

	json_str(line, "op", r->op->name);
	if (!(r->op->flags & OP_TENANT))
		return;
	if (r->space <= TALLY_SPACE_EVENTS)
		json_str(line, "space", tally_space_name(r->space));
	add_nonempty(line, "tenant_id", r->client.tenant);
	if (at)
		json_u64_str(line, "at", at);
	add_nonempty(
	    line, "path", tally_bytes(path.p, MIN(path.len, TALLY_PATH_MAX)));
}

/* --- Reads */

static bool audits_reads(const struct request *r)
{
	return r->host->opts.conf->audit.reads && trail(r);
}

static void record_read(
    const struct request *r, uint64_t at, struct tally_bytes path)
{
	struct json_writer *line = begin_line(r, "read");

	add_target(r, line, at, path);
	if (r->args.common.ino)
		json_u64_str(line, "ino", r->args.common.ino);
	add_arguments(r, line);
	audit_event_end(r);
}

static bool is_read(const struct request *r)
{
	if (!audits_reads(r))
		return false;
	/* The hashes of its results reveal the chunk that it starts from. */
	if (strcmp(r->op->name, "blob_patch") == 0)
		return true;
	if (r->op->kind == OP_WRITE || r->op->is_download)
		return false;
	/* Chunks are data too, although they count as system requests. */
	return r->op->kind != OP_SYSTEM || r->op->space == TALLY_SPACE_BLOBS;
}

/* Report whether only the view of the read can tell its path. */
static bool awaits_path(const struct request *r)
{
	return r->args.common.at && r->op->barrier && !r->args.common.point;
}

void audit_resolved(const struct request *r)
{
	if (awaits_path(r) && is_read(r))
		record_read(r, r->args.common.at, r->view.path);
}

/* A write that compares or returns a value reveals it, even if it fails. */
static void record_command_read(const struct request *r, const struct cmd *cmd)
{
	if (cmd->type == CMD_GET || cmd->type == CMD_COMPARE ||
	    cmd->type == CMD_BUMP ||
	    cmd->flags & (CMD_F_OLD_VALUE | CMD_F_OLD_HASH))
		record_read(r, cmd->at, cmd->key);
}

/* Record the reads of both branches, before either is taken. */
static void record_txn_reads(const struct request *r, const struct cmd *cmd)
{
	struct cmd_txn txn;
	struct cmd step;

	if (cmd_txn_decode(cmd->txn.steps, &txn))
		return;
	while (txn.ops.left && !cmd_txn_next(&txn.ops, &step))
		record_command_read(r, &step);
}

/* --- Changes */

static bool is_audited(const struct request *r, const struct cmd *cmd)
{
	if (!trail(r) || cmd->type == CMD_SLOTS)
		return false;
	return cmd->space == TALLY_SPACE_AUTH ||
	       (r->host->opts.conf->audit.changes &&
		   (cmd->space == TALLY_SPACE_KEYS ||
		       cmd->space == TALLY_SPACE_BLOBS));
}

void audit_summarize(struct request *r, const struct cmd *cmd, struct cmd *out)
{
	*out = (struct cmd){.type = cmd->type, .space = cmd->space};
	if (cmd->space != TALLY_SPACE_AUTH && audits_reads(r)) {
		if (cmd->type == CMD_TXN)
			record_txn_reads(r, cmd);
		else if (cmd_has(cmd->type, CMD_T_PATH))
			record_command_read(r, cmd);
	}
	if (!is_audited(r, cmd))
		return;
	out->at = cmd->at;
	out->tenant = arena_copy(&r->arena, cmd->tenant);
	out->key = arena_copy(&r->arena, cmd->key);
	if (cmd_has(cmd->type, CMD_T_TARGET))
		out->to = (struct cmd_target){
		    .key = arena_copy(&r->arena, cmd->to.key),
		    .at = cmd->to.at};
	if (cmd->type == CMD_TXN)
		out->txn.steps = arena_copy(&r->arena, cmd->txn.steps);
}

static bool is_audited_change(const struct cmd *cmd)
{
	if (cmd_has(cmd->type, CMD_T_IN_TXN))
		return true;
	if (cmd->type == CMD_TENANT_CREATE || cmd->type == CMD_TENANT_DELETE)
		return true;
	return cmd->type == CMD_CLEAR || cmd->type == CMD_LOCK ||
	       cmd->type == CMD_TREE_COMMIT;
}

/* Record cmd, which is top or one step of it. In "from" and "to", revision 0
 * means that the entry did not exist. */
static void record_change(const struct request *r, const struct cmd *top,
    const struct cmd *cmd, const struct cmd_result *result, uint64_t revision)
{
	static const char *const spaces[] = {[TALLY_SPACE_KEYS] = "keys",
	    [TALLY_SPACE_BLOBS] = "blobs",
	    [TALLY_SPACE_AUTH] = "auth"};
	struct tally_bytes path = cmd->key, to = {NULL, 0};
	struct json_writer *line;

	if (!result->changed || !is_audited_change(cmd))
		return;
	/* The result has the resolved paths. */
	if (cmd_is_relative(cmd) && cmd->type != CMD_LOCK) {
		to = tally_buf_bytes(&result->data);
		path = tally_bytes_cut(&to, '\0');
	} else if (cmd_has(cmd->type, CMD_T_TARGET)) {
		to = cmd->to.key;
	}
	line = begin_line(r, "change");
	json_str(line, "op", cmd_name(cmd->type));
	json_str(line, "space", spaces[top->space]);
	add_nonempty(line, "tenant_id", top->tenant);
	add_nonempty(line, "path", path);
	add_nonempty(line, "to_path", to);
	if (result->time_ns)
		json_u64(line, "from", result->was_revision);
	json_u64(line, "to",
	    cmd->type == CMD_DELETE || cmd->type == CMD_RMDIR ? 0 : revision);
	json_u64(line, "revision", revision);
	audit_event_end(r);
}

/* Record the steps of the branch that was taken. */
static void record_txn(const struct request *r, const struct cmd *top,
    const struct cmd_result *result)
{
	struct tally_reader results =
	    tally_reader(result->data.p, result->data.len);
	struct cmd_result one;
	struct cmd_txn txn;
	struct cmd step;
	int err = cmd_txn_decode(top->txn.steps, &txn);

	if (err)
		return;
	for (uint32_t n = txn.ncompare + (result->succeeded ? 0 : txn.nthen);
	     !err && n; n--)
		err = cmd_txn_next(&txn.ops, &step);
	cmd_result_init(&one);
	while (!err && results.left && !cmd_result_decode(&results, &one) &&
	       !cmd_txn_next(&txn.ops, &step))
		record_change(r, top, &step, &one, result->revision);
	cmd_result_fini(&one);
}

void audit_change(struct request *r, const struct cmd *summary,
    const struct cmd_result *result)
{
	if (!summary->tenant.len || !result->changed)
		return;
	if (summary->type == CMD_TXN)
		record_txn(r, summary, result);
	else
		record_change(r, summary, summary, result, result->revision);
}

/* --- Requests */

static struct json_writer *begin_request_line(
    const struct request *r, const char *event)
{
	struct json_writer *line = begin_line(r, event);
	struct tally_bytes path = http_req_path(r->http);

	json_str(line, "method", http_method_name(http_req_method(r->http)));
	json_bytes(
	    line, "route", tally_bytes(path.p, MIN(path.len, ROUTE_MAX)));
	return line;
}

/* Return true unless this client has recently caused the same event, which
 * subject and period identify. */
static bool is_news(
    const struct request *r, struct tally_bytes subject, int64_t period)
{
	uint8_t who[APIKEY_ID_LEN + NET_LEN + 4],
	    digest[crypto_shorthash_BYTES];
	uint8_t key[crypto_shorthash_KEYBYTES] = {0};
	uint64_t hash, *slot;

	memcpy(who, r->client.key.bytes, APIKEY_ID_LEN);
	memcpy(who + APIKEY_ID_LEN, r->client.address, NET_LEN);
	put_le32(who + APIKEY_ID_LEN + NET_LEN, audit_user(r));
	put_le64(key, (uint64_t)period);
	(void)crypto_shorthash(digest, who,
	    subject.len ? sizeof(who) : APIKEY_ID_LEN + NET_LEN, key);
	memcpy(key + 8, digest, sizeof(digest));
	if (subject.len)
		(void)crypto_shorthash(digest, subject.p, subject.len, key);
	hash = get_le64(digest) | 1;
	slot = &auditor(r)->seen[hash / 2 % SEEN_MAX];
	if (*slot == hash)
		return false;
	*slot = hash;
	return true;
}

/* A mount reads a backup in many ranges. */
static void record_download(struct request *r)
{
	struct json_writer *line;

	if (r->headers.range.p && !is_news(r, http_req_path(r->http),
				      r->start_ns / NS_PER_S / DOWNLOAD_S))
		return;
	line = begin_request_line(r, "download");
	add_target(r, line, 0, r->args.path);
	add_arguments(r, line);
	audit_event_end(r);
}

static void record_key_use(struct request *r)
{
	if (!is_news(r, tally_bytes(NULL, 0), 0))
		return;
	request_log_security(r, TALLY_LOG_INFO, "key_new_address",
	    "API key used from a new address");
	if (trail(r)) {
		(void)begin_line(r, "new_address");
		audit_event_end(r);
	}
}

/* For compatibility, join is a GET although it adds a member. The control of a
 * rollout has no revision, and so would otherwise leave no trace. */
static bool is_admin_action(const struct request *r)
{
	const enum http_method method = http_req_method(r->http);

	if (strcmp(r->op->name, "rollout_control") == 0)
		return true;
	return r->op->role == OP_ADMIN &&
	       ((method != HTTP_M_GET && method != HTTP_M_HEAD) ||
		   strcmp(r->op->name, "join") == 0);
}

void audit_request(struct request *r)
{
	struct json_writer *line;

	if (r->client.has_key && !http_req_peer(r->http)->is_unix)
		record_key_use(r);
	if (!trail(r))
		return;
	if (r->op->is_download && http_req_method(r->http) != HTTP_M_HEAD)
		record_download(r);
	if (is_read(r) && !awaits_path(r))
		record_read(r, r->args.common.at, r->args.path);
	if (!is_admin_action(r))
		return;
	r->is_admin_action = true;
	line = begin_request_line(r, "admin_action");
	add_target(r, line, 0, tally_bytes(NULL, 0));
	add_arguments(r, line);
	audit_event_end(r);
}

void audit_failure(const struct request *r, int err)
{
	struct json_writer *line;

	if (!r->is_admin_action)
		return;
	line = begin_line(r, "admin_failure");
	add_target(r, line, 0, tally_bytes(NULL, 0));
	add_arguments(r, line);
	json_str(line, "code", tally_err_name(err));
	audit_event_end(r);
}

/* Refusals are rate-limited, so that guessing keys cannot flood the trail. One
 * client's refusals must not hide those of another. */
void audit_refusal(struct request *r, int err)
{
	const int64_t second = tally_clock_mono_ns() / NS_PER_S;
	struct auditor *a = auditor(r);
	struct json_writer *line;

	if (second != a->second)
		a->refusals = 0;
	a->second = second;
	if (a->refusals >= REFUSALS_PER_S &&
	    (a->refusals >= REFUSALS_PER_S + FIRST_REFUSALS_PER_S ||
		!is_news(r, tally_bytes_str("refused"), second))) {
		a->suppressed++;
		return;
	}
	a->refusals++;
	if (trail(r)) {
		line = begin_request_line(r, "refused");
		add_target(r, line, r->args.common.at, r->args.path);
		json_str(line, "code", tally_err_name(err));
		if (a->suppressed)
			json_u64(line, "more", a->suppressed);
		audit_event_end(r);
	}
	a->suppressed = 0;
}

/* Record the count if no further refusal has carried it. */
static void record_suppressed(struct host *h, void *state)
{
	struct auditor *a = state;
	struct audit *t = a->suppressed ? audit_node_trail(h) : NULL;

	if (!t)
		return;
	json_u64(audit_begin(t, "refused"), "more", a->suppressed);
	audit_end(t);
	a->suppressed = 0;
}

const struct service audit_service = {
    .size = sizeof(struct auditor),
    .on = {[SERVICE_SECOND] = record_suppressed,
	[SERVICE_CLOSE] = record_suppressed},
};
