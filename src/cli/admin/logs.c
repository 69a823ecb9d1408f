// SPDX-License-Identifier: Apache-2.0
/* The logs command. */
#include <config.h>

#include "cli/cli.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "wire/api/log_page.h"

enum { POLL_MS = 250 };

/* Append a value, in quotes unless it is a single word. */
static void put_value(const char *text, struct tally_buf *out)
{
	const bool is_quoted = !*text || strpbrk(text, " \"=");

	tally_buf_str(out, is_quoted ? "\"" : "");
	for (; *text; text++) {
		if (is_quoted && (*text == '"' || *text == '\\'))
			tally_buf_u8(out, '\\');
		tally_buf_u8(out, (uint8_t)*text);
	}
	tally_buf_str(out, is_quoted ? "\"" : "");
}

/* Append " NAME=VALUE" for each scalar, joining nested names with dots. */
static void put_fields(
    const cJSON *item, const char *outer, struct tally_buf *out)
{
	char *name =
	    tally_format("%s%s%s", outer, *outer && item->string ? "." : "",
		item->string ? item->string : "");
	char buf[CLI_FIELD_MAX];
	const cJSON *inner;

	cJSON_ArrayForEach(inner, item) put_fields(inner, name, out);
	if (!cJSON_IsObject(item) && !cJSON_IsArray(item)) {
		tally_buf_printf(out, " %s=", name);
		put_value(cli_scalar(item, buf, sizeof(buf)), out);
	}
	free(name);
}

/* Append a record in the manner of the daemon's text format. Those of the audit
 * trail have an event in place of a level and a message. */
static void put_record(cJSON *record, struct tally_buf *out)
{
	const bool is_audit = cJSON_HasObjectItem(record, "chain");
	const char *const *name =
	    is_audit
		? (const char *const[]){"timestamp", "event", NULL}
		: (const char *const[]){"timestamp", "level", "message", NULL};

	for (; *name; name++) {
		tally_buf_printf(
		    out, "%s%s", out->len ? " " : "", cli_field(record, *name));
		cJSON_DeleteItemFromObject(record, *name);
	}
	cJSON_DeleteItemFromObject(record, is_audit ? "chain" : "target");
	put_fields(record, "", out);
}

/* Control characters are escaped, so that a client cannot forge a line. */
static void print_line(struct tally_bytes line)
{
	cJSON *record = cli_parse_json(line);
	struct tally_buf text = tally_buf(SIZE_MAX);
	struct tally_buf escaped = tally_buf(SIZE_MAX);

	if (cJSON_IsObject(record))
		put_record(record, &text);
	cli_escape(text.len ? tally_buf_bytes(&text) : line, &escaped);
	tally_buf_u8(&escaped, '\n');
	(void)fwrite(escaped.p, 1, escaped.len, stdout);
	tally_buf_fini(&escaped);
	tally_buf_fini(&text);
	cJSON_Delete(record);
}

/* Print the lines in the last response, and store their positions. */
static int print_page(struct cli *c, struct log_page *page)
{
	struct tally_bytes text = tally_buf_bytes(&c->response.body);

	if (!log_page_take(&text, page))
		return cli_fail(
		    c, NULL, TALLY_EIO, "the response is malformed");
	while (text.len && !c->given[CLI_JSON])
		print_line(tally_bytes_cut(&text, '\n'));
	if (text.len)
		(void)fwrite(text.p, 1, text.len, stdout);
	if (fflush(stdout) != 0 || ferror(stdout))
		return cli_fail(
		    c, NULL, TALLY_EIO, "cannot write to standard output");
	return CLI_DONE;
}

/* Print further lines until the process is interrupted or refused. */
static int follow(struct cli *c, struct log_page *page)
{
	bool is_away = false;
	int status = CLI_DONE;

	while (!status) {
		const uint64_t from = page->end;
		int err;

		if (is_away || page->end == page->newest)
			(void)poll(NULL, 0, POLL_MS);
		call_put_number(&c->call, "from", from);
		err = cli_request(c, &(struct tally_request){.raw = true});
		if (err && cli_status(err) != CLI_UNREACHED &&
		    cli_status(err) != CLI_UNKNOWN)
			return cli_fail(c, NULL, err, c->response.error.text);
		if (err && !is_away)
			(void)fprintf(stderr, "tally: %s; retrying\n",
			    c->response.error.text);
		is_away = err;
		if (err)
			continue;
		status = print_page(c, page);
		if (!status && page->start != from)
			(void)fputs(
			    "tally: lines may be missing: the node has restarted or has discarded them\n",
			    stderr);
	}
	return status;
}

int cli_logs(struct cli *c)
{
	const char *given_level = call_get(&c->call, "level");
	char *name = tally_strdup(call_get(&c->call, "name"));
	char *level = given_level ? tally_strdup(given_level) : NULL;
	struct log_page page = {0};
	int status = cli_send(c, &(struct tally_request){.raw = true});

	if (!status)
		status = print_page(c, &page);
	if (!status && c->given[CLI_FOLLOW]) {
		cli_begin(c, "logs"); /* without "lines" */
		call_put_text(&c->call, "name", name);
		if (level)
			call_put_text(&c->call, "level", level);
		status = follow(c, &page);
	}
	free(name);
	free(level);
	return status;
}
