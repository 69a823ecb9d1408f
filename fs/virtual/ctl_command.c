// SPDX-License-Identifier: Apache-2.0
/* Translation of the lines written to control files into API requests. */
#include <config.h>

#include "fs/virtual/ctl_command.h"

#include <cjson/cJSON.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>

#include "base/backoff.h"
#include "base/json_reader.h"
#include "base/json_writer.h"
#include "base/redact.h"
#include "client/call.h"
#include "fs/rpc/remote.h"
#include "fs/util/line.h"
#include "fs/virtual/render.h"
#include "wire/record/api_key.h"
#include "wire/replication/cmd.h"
#include "wire/api/json.h"

enum { CTL_WORDS_MAX = 64, CTL_POLL_MS = 20, CTL_POLL_MAX_MS = 500 };
enum { CTL_KEYS_PAGE = 1000, KEY_ID_DIGITS = 2 * APIKEY_ID_LEN };

/* The common arguments that tally(1) has options for. */
static const char ctl_common[] = "id|perm|consistency";

/* --- syntax */

static const char *ctl_file_name(const struct op *op)
{
	return strrchr(op->ctl, '/') + 1;
}

/* Return the word that every command must begin with, or NULL. The operation
 * of `tally leader transfer` is written as `transfer` to ctl/leader. */
static const char *ctl_keyword(const struct op *op)
{
	size_t len = strlen(ctl_file_name(op));

	if (op->cli && strncmp(op->cli, ctl_file_name(op), len) == 0 &&
	    op->cli[len] == ' ')
		return op->cli + len + 1;
	return NULL;
}

static bool ctl_is_backup(const struct op *op)
{
	return strcmp(op->name, "backup_new") == 0;
}

bool ctl_command_may_be_empty(const struct op *op)
{
	const struct op_schema *schema = op->schema();

	for (size_t i = 0; i < schema->count; i++)
		if (schema->args[i].flags & ARG_REQUIRED)
			return false;
	return !call_needs_document(op) && !ctl_keyword(op);
}

static bool ctl_word_is(struct tally_bytes word, const char *text)
{
	return tally_bytes_eq(word, tally_bytes_str(text));
}

/* Split line into words, which point into text. */
static int ctl_split(struct tally_bytes line, struct tally_buf *text,
    struct tally_bytes words[CTL_WORDS_MAX], size_t *out_count,
    struct tally_errmsg *msg)
{
	/* Unquoting never adds bytes, so the words will not move. */
	const uint8_t *base = tally_buf_reserve(text, line.len + 1);

	for (*out_count = 0; base; (*out_count)++) {
		size_t start = text->len;
		int err = line_word(&line, text);

		if (err == TALLY_ENOTFOUND)
			return 0;
		if (err)
			return tally_fail(msg, err, "unterminated quote");
		if (*out_count == CTL_WORDS_MAX)
			return tally_fail(msg, TALLY_EINVAL,
			    "command has more than %d words", CTL_WORDS_MAX);
		words[*out_count] =
		    tally_bytes(base + start, text->len - start);
	}
	return text->err;
}

/* Take the operands of backups/new, where echo has removed the quotes around a
 * label of several words. A word such as -t was not meant as part of one. */
static int ctl_parse_label(struct call *call, const struct tally_bytes *words,
    size_t count, struct tally_errmsg *msg)
{
	struct tally_buf label = tally_buf(SIZE_MAX);
	int err = 0;

	for (size_t i = 0; i < count; i++) {
		if (words[i].len > 1 && *words[i].p == '-' && count > 1)
			err =
			    tally_fail(msg, TALLY_EINVAL, "unknown option %.*s",
				(int)words[i].len, (const char *)words[i].p);
		tally_buf_put(&label, " ", i > 0);
		tally_buf_put(&label, words[i].p, words[i].len);
	}
	call_put(call, "label", tally_buf_bytes(&label));
	err = err ? err : label.err;
	tally_buf_fini(&label);
	return err;
}

/* As in sysfs, "1" triggers an operation that has no operands. So does the name
 * of its file. */
static bool ctl_is_trigger(struct call *call, struct tally_bytes word)
{
	if (call_next_operand(call, NULL))
		return false;
	return ctl_word_is(word, "1") ||
	       ctl_word_is(word, ctl_file_name(call->op));
}

/* Translate or drop a final confirmation, and return the new count. */
static size_t ctl_adapt_last_word(
    struct call *call, struct tally_bytes *words, size_t count)
{
	/* ctl/member also accepts a final "force" without the hyphens. */
	if (count > 2 && ctl_word_is(words[count - 1], "force") &&
	    call_find_option(call, tally_bytes_str("--force")))
		words[count - 1] = tally_bytes_str("--force");
	/* tally clear requires a confirmation that its operation does not. */
	if (count > 1 && ctl_word_is(words[count - 1], "--yes") &&
	    strcmp(ctl_file_name(call->op), "clear") == 0)
		return count - 1;
	return count;
}

static int ctl_parse_words(struct call *call, struct tally_bytes *words,
    size_t count, struct tally_errmsg *msg)
{
	const char *keyword = ctl_keyword(call->op);
	const struct tally_bytes local = tally_bytes_str("--consistency=local");
	size_t at = keyword ? 1 : 0, operands = 0;
	bool has_options = true;
	int err = 0;

	if (keyword && (!count || !ctl_word_is(words[0], keyword)))
		return tally_fail(msg, TALLY_EINVAL,
		    "a command must begin with '%s'", keyword);
	if (!keyword && count == 1 && ctl_is_trigger(call, words[0]))
		count = 0;
	count = ctl_adapt_last_word(call, words, count);
	while (!err && at < count) {
		if (has_options && call_is_option(words[at])) {
			if (ctl_word_is(words[at], "--local") &&
			    call_find_option(call, local))
				words[at] = local;
			err = call_parse_option(call, words, count, &at, msg);
		} else if (has_options && ctl_word_is(words[at], "--")) {
			has_options = false;
			at++;
		} else {
			words[operands++] = words[at++];
		}
	}
	if (!err && ctl_is_backup(call->op))
		return ctl_parse_label(call, words, operands, msg);
	return err ? err : call_parse_operands(call, words, operands, msg);
}

static int ctl_parse(
    struct call *call, struct tally_bytes line, struct tally_errmsg *msg)
{
	struct tally_bytes words[CTL_WORDS_MAX];
	struct tally_errmsg why;
	struct tally_buf text;
	size_t count = 0;
	int err;

	if (line.len && *line.p == '{') {
		call->document = line;
		return 0;
	}
	tally_buf_init(&text, line.len + 1);
	if (call_needs_document(call->op))
		err = tally_fail(&why, TALLY_EINVAL, "expected a JSON object");
	else
		err = ctl_split(line, &text, words, &count, &why);
	if (!err)
		err = ctl_parse_words(call, words, count, &why);
	tally_buf_fini(&text);
	/* As in tally(1), a preview must not pass for the change itself. */
	if (!err && call->op == op_find("revert") &&
	    !call_is_true(call, "yes") && !call_is_true(call, "dry_run"))
		err = tally_fail(&why, TALLY_EINVAL,
		    "add --yes to confirm, or --dry-run to list the changes");
	if (err == TALLY_EINVAL)
		return tally_fail(msg, err, "%s; read %s for its usage",
		    why.text, call->op->ctl);
	return err;
}

/* Append an example of the JSON form, with the required arguments. */
static void ctl_put_example(const struct op *op, struct tally_buf *out)
{
	const struct op_schema *schema = op->schema();
	struct json_writer w;
	unsigned group = 0;

	tally_buf_str(out, "  ");
	json_begin(&w, out);
	for (size_t i = 0; i < schema->count; i++) {
		const struct op_arg *arg = &schema->args[i];

		if ((!(arg->flags & ARG_OPERAND) && arg->type != ARG_LIST) ||
		    (arg->group && arg->group == group))
			continue;
		group = arg->group;
		json_raw(&w, arg->name,
		    tally_bytes_str(arg->type == ARG_LIST ? "[...]" : "..."));
	}
	(void)json_finish_line(&w);
}

void ctl_command_usage(const struct op *op, struct tally_buf *out)
{
	const char *keyword = ctl_keyword(op);
	struct call call;

	call_init(&call, op);
	call.offer = ctl_common;
	tally_buf_printf(
	    out, "%s: %s\n\nWrite one command per line:\n", op->ctl, op->help);
	if (!call_needs_document(op)) {
		tally_buf_printf(
		    out, keyword ? "  %s" : " %s", keyword ? keyword : "");
		call_put_synopsis(&call, out);
		if (!keyword && !call_next_operand(&call, NULL))
			tally_buf_str(out, " 1");
		tally_buf_str(out,
		    call_next_option(&call, NULL) ? " [OPTION...]\n" : "\n");
	}
	if (call_accepts_document(op))
		ctl_put_example(op, out);
	if (op->schema()->count)
		tally_buf_u8(out, '\n');
	call_put_help(&call, out);
	call_put_paragraph(op->details, out);
	if (ctl_is_backup(op))
		call_put_paragraph(
		    "The write returns once the backup is verified. "
		    "Interrupting the write does not stop the backup.",
		    out);
	if (op->returns_secret)
		tally_buf_printf(out,
		    "\nThe response can be read only from the descriptor that you wrote to:\n"
		    "  exec 3<>%s; echo ... >&3; cat <&3; exec 3>&-\n",
		    op->ctl);
	else
		tally_buf_printf(out,
		    "\nRead responses from the descriptor that you wrote to. Your last %d follow.\n",
		    CTL_HISTORY);
	call_fini(&call);
}

/* --- execution */

static cJSON *ctl_parse_json(struct tally_bytes text)
{
	return cJSON_ParseWithLength((const char *)text.p, text.len);
}

/* Return the error of a command whose wait has ended early. After a signal it
 * is not TALLY_EINTR, because the caller would repeat the command. */
static int ctl_abandoned(const struct caller *c)
{
	return caller_is_interrupted(c) ? TALLY_EINTR : TALLY_EUNKNOWN;
}

/* Administration must reach a node that has no quorum, and is not safe to
 * repeat after a long time. */
static bool ctl_waits_out_outages(const struct op *op)
{
	return op->kind != OP_SYSTEM && op->role != OP_ADMIN;
}

/* Send the call and replace the contents of response. */
static int ctl_send(struct fs *fs, struct caller *c, struct call *call,
    struct tally_buf *response)
{
	cJSON *document = call->document.p && call->op->kind == OP_WRITE
			      ? ctl_parse_json(call->document)
			      : NULL;
	const char *id =
	    call_find_option(call, tally_bytes_str("--id")) && !document
		? call_get(call, "id")
		: json_get_str(document, "id");
	struct tally_request request = {
	    /* Otherwise the mount would add an idempotency key of its own. */
	    .idempotency = id && *id && strlen(id) <= CMD_IDEM_MAX ? id : NULL,
	    .deadline_ms = call->op->slow ? REMOTE_LONG_MS : 0,
	};
	struct remote *waits_for = c->waits_for;
	int err = call_encode(call, &request, &c->msg);
	char header[32];
	mode_t mask;

	if (call->op->kind == OP_WRITE && c->get_umask &&
	    c->get_umask(c->arg, &mask)) {
		(void)snprintf(header, sizeof(header),
		    "X-Tally-Umask: %03o\r\n", (unsigned)mask);
		request.headers = header;
	}
	tally_buf_reset(response);
	if (!ctl_waits_out_outages(call->op))
		c->waits_for = NULL;
	if (!err)
		err = remote_send(fs->remote, c, &request, response);
	c->waits_for = waits_for;
	if (err == TALLY_EINTR)
		err = tally_fail(&c->msg, ctl_abandoned(c),
		    "interrupted; the command may still take effect, or stop partway as a large revert does, "
		    "so check before you repeat it");
	cJSON_Delete(document);
	return err;
}

/* --- API keys by name, as in tally(1). The daemon receives the ID. */

/* Return the operand that may be the name of an existing API key, or NULL. */
static const char *ctl_key_name(const struct call *call)
{
	const char *word;

	if (call->document.p || call->op->returns_secret ||
	    strncmp(call->op->ctl, "ctl/key/", 8) != 0)
		return NULL;
	word = call_get(call, call->op->schema()->args[0].name);
	return tally_has_secret(word) ||
		       (strlen(word) == KEY_ID_DIGITS &&
			   strspn(word, "0123456789abcdefABCDEF") ==
			       KEY_ID_DIGITS)
		   ? NULL
		   : word;
}

/* If the operand is the name of an API key, replace it with the key's ID. */
static int ctl_resolve_key(struct fs *fs, struct caller *c, struct call *call,
    struct tally_buf *scratch)
{
	const char *name = ctl_key_name(call);
	char id[KEY_ID_DIGITS + 1];
	size_t offset = 0, seen = 0, matches = 0;
	struct call list;
	int err = 0;

	if (!name)
		return 0;
	call_init(&list, op_find("key_list"));
	call_put_number(&list, "limit", CTL_KEYS_PAGE);
	for (; !err && seen == offset; offset += CTL_KEYS_PAGE) {
		const cJSON *key;
		cJSON *json;

		call_put_number(&list, "offset", offset);
		err = ctl_send(fs, c, &list, scratch);
		json = ctl_parse_json(tally_buf_bytes(scratch));
		cJSON_ArrayForEach(key, cJSON_GetObjectItem(json, "keys"))
		{
			const char *other = json_get_str(key, "key_name");

			seen++;
			if (other && render_id(key) && !strcmp(other, name)) {
				matches++;
				(void)snprintf(
				    id, sizeof(id), "%s", render_id(key));
			}
		}
		cJSON_Delete(json);
	}
	call_fini(&list);
	tally_buf_reset(scratch);
	if (err || (!matches && strcmp(name, "all") == 0))
		return err;
	if (!matches)
		return tally_fail(&c->msg, TALLY_ENOTFOUND,
		    "no such API key; see `tally key list`");
	if (matches > 1 || strcmp(name, "all") == 0)
		return tally_fail(&c->msg, TALLY_EINVAL,
		    "this name is ambiguous; use an ID from `tally key list`");
	call_put_text(call, call->op->schema()->args[0].name, id);
	return 0;
}

/* --- backups/new
 *
 * The backup is started asynchronously and then polled, so that the write can
 * be interrupted and survives a lost connection. */

static int ctl_backup_get(struct fs *fs, struct caller *c, const char *op_name,
    const char *id, struct tally_buf *response)
{
	struct call call;
	int err;

	call_init(&call, op_find(op_name));
	call_put_text(&call, "id", id);
	err = ctl_send(fs, c, &call, response);
	call_fini(&call);
	return err;
}

/* Return 0 if the backup is complete, or TALLY_EAGAIN while it is running. */
static int ctl_backup_poll(
    struct fs *fs, struct caller *c, const char *id, struct tally_buf *scratch)
{
	int err = ctl_backup_get(fs, c, "backup_status", id, scratch);
	const char *state, *reason;
	cJSON *json;

	if (err == TALLY_EAGAIN)
		return tally_fail(&c->msg, TALLY_EUNKNOWN,
		    "lost contact with the daemon; see backups/%s/status", id);
	if (err)
		return err;
	json = ctl_parse_json(tally_buf_bytes(scratch));
	state = json_get_str(json, "state");
	reason = json_get_str(json, "error");
	if (state && strcmp(state, "running") == 0)
		err = TALLY_EAGAIN;
	else if (!state || strcmp(state, "complete") != 0)
		err = tally_fail(&c->msg, TALLY_EIO, "backup %s failed: %s", id,
		    reason ? reason : "the daemon gave no reason");
	cJSON_Delete(json);
	return err;
}

/* Wait for the backup named in response, and replace response with its
 * manifest. */
static int ctl_backup_wait(
    struct fs *fs, struct caller *c, struct tally_buf *response)
{
	cJSON *json = ctl_parse_json(tally_buf_bytes(response));
	const char *id = render_id(json);
	struct tally_backoff backoff = {
	    .first_ms = CTL_POLL_MS, .max_ms = CTL_POLL_MAX_MS};
	int err = id ? ctl_backup_poll(fs, c, id, response)
		     : tally_fail(&c->msg, TALLY_EIO,
			   "the response contains no backup ID");

	while (err == TALLY_EAGAIN) {
		(void)poll(NULL, 0, (int)tally_backoff_next(&backoff, 0));
		err = caller_is_signalled(c) || caller_is_interrupted(c)
			  ? TALLY_EINTR
			  : ctl_backup_poll(fs, c, id, response);
	}
	if (err == TALLY_EINTR)
		err = tally_fail(&c->msg, ctl_abandoned(c),
		    "interrupted; the backup continues, see backups/%s/status",
		    id);
	cJSON_Delete(json);
	/* The ID changes if another cluster in the location has taken it. */
	json = ctl_parse_json(tally_buf_bytes(response));
	if (err)
		tally_buf_reset(response);
	else if (render_id(json))
		err = ctl_backup_get(
		    fs, c, "backup_show", render_id(json), response);
	remote_changed(fs->remote);
	cJSON_Delete(json);
	return err;
}

static int ctl_backup(struct fs *fs, struct caller *c, struct call *call,
    struct tally_buf *response)
{
	const struct tally_bytes line = call->document;
	const char *async = call_get(call, "async");
	cJSON *json = NULL;
	char *document = NULL;
	bool waits = !async || strcmp(async, "true") != 0;
	int err;

	if (line.p) {
		/* All other members are left for the daemon to validate. */
		struct tally_bytes rest = line;

		if (tally_json_take(&rest, NULL) && !rest.len)
			json = ctl_parse_json(line);
		if (cJSON_IsFalse(
			cJSON_GetObjectItemCaseSensitive(json, "async")))
			cJSON_DeleteItemFromObjectCaseSensitive(json, "async");
		waits =
		    json && !cJSON_GetObjectItemCaseSensitive(json, "async");
		if (waits && cJSON_AddTrueToObject(json, "async"))
			document = cJSON_PrintUnformatted(json);
		call->document = document ? tally_bytes_str(document) : line;
	} else {
		call_put_text(call, "async", "true");
	}
	err = ctl_send(fs, c, call, response);
	if (!err && waits)
		err = ctl_backup_wait(fs, c, response);
	cJSON_free(document);
	cJSON_Delete(json);
	return err;
}

int ctl_command_run(struct fs *fs, struct caller *c, const struct op *op,
    struct tally_bytes line, struct tally_buf *response)
{
	bool is_slow = op->slow || ctl_is_backup(op);
	struct call call;
	int err;

	if (is_slow && !remote_park(fs->remote, c))
		return TALLY_EBUSY;
	call_init(&call, op);
	call.offer = ctl_common;
	err = ctl_parse(&call, line, &c->msg);
	if (!err)
		err = ctl_resolve_key(fs, c, &call, response);
	if (!err)
		err = ctl_is_backup(op) ? ctl_backup(fs, c, &call, response)
					: ctl_send(fs, c, &call, response);
	call_fini(&call);
	if (is_slow)
		remote_unpark(fs->remote);
	return err;
}
