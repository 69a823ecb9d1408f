// SPDX-License-Identifier: Apache-2.0
/* The watch and events commands. */
#include <config.h>

#include "cli/cli.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "wire/api/json.h"
#include "wire/path.h"

enum { WATCH_EVENT_MAX = 16 << 20, WATCH_PAGE = 1000 };

struct watch_state {
	struct cli *c;
	struct tally_follow f;
	uint64_t left;            /* lines to print */
	struct tally_errmsg lost; /* reason given in a "lost" notice */
	int status;               /* of the pages so far */
};

static void watch_print_name(
    const struct cli *c, const cJSON *event, const char *name)
{
	struct tally_buf text = tally_buf(2 * TALLY_PATH_MAX);

	(void)cli_json_name(event, name, c->space, &text);
	cli_print_name(tally_buf_bytes(&text));
	tally_buf_fini(&text);
}

static void watch_print(
    struct watch_state *w, const struct tally_line *line, const cJSON *event)
{
	if (w->c->given[CLI_JSON]) {
		(void)fwrite(line->text.p, 1, line->text.len, stdout);
	} else {
		(void)printf(
		    "%.0f %s ", cli_number(event, "revision"), line->op);
		watch_print_name(w->c, event, "key");
		if (cJSON_HasObjectItem(event, "from") ||
		    cJSON_HasObjectItem(event, "from_base64")) {
			(void)fputs(" from ", stdout);
			watch_print_name(w->c, event, "from");
		}
	}
	(void)putchar('\n');
}

/* Print the payload, which is the last member. Strings are unquoted; other JSON
 * is copied verbatim to preserve large numbers. */
static void watch_print_event(
    struct watch_state *w, const struct tally_line *line, const cJSON *event)
{
	static const char data[] = "\"data\":";
	const struct tally_bytes v = line->text;
	const uint8_t *at = memmem(v.p, v.len, data, sizeof(data) - 1);
	const cJSON *item = cJSON_GetObjectItemCaseSensitive(event, "data");
	struct tally_buf text = tally_buf(WATCH_EVENT_MAX);

	if (w->c->given[CLI_JSON])
		(void)fwrite(v.p, 1, v.len, stdout);
	else if (at && (!event || (item && !cJSON_IsString(item))))
		(void)fwrite(at + sizeof(data) - 1, 1,
		    (size_t)(v.p + v.len - at) - sizeof(data), stdout);
	else if (cli_json_member(event, "data", &text))
		(void)fwrite(text.p, 1, text.len, stdout);
	(void)putchar('\n');
	tally_buf_fini(&text);
}

/* Handle a "progress", "lost" or "ended" notice. */
static void watch_notice(
    struct watch_state *w, const struct tally_line *line, const cJSON *event)
{
	const char *error = json_get_str(event, "error");
	bool is_progress = strcmp(line->op, "progress") == 0;

	if (is_progress)
		return;
	if (w->f.topic)
		(void)fprintf(stderr, "tally: %s: %s\n", w->c->args[0],
		    error ? error : line->op);
	else
		(void)tally_fail(&w->lost, TALLY_ERANGE, "%s",
		    error ? error : "changes were lost");
}

/* Print one line. Return TALLY_EINTR when --limit is reached. */
static int on_line(const struct tally_line *line, void *arg)
{
	struct watch_state *w = arg;
	cJSON *event =
	    cJSON_ParseWithLength((const char *)line->text.p, line->text.len);
	bool is_notice = line->op && (strcmp(line->op, "progress") == 0 ||
					 strcmp(line->op, "lost") == 0 ||
					 strcmp(line->op, "ended") == 0);

	if (is_notice)
		watch_notice(w, line, event);
	else if (w->f.topic)
		watch_print_event(w, line, event);
	else
		watch_print(w, line, event);
	cJSON_Delete(event);
	if (fflush(stdout) != 0)
		return TALLY_EIO;
	return !is_notice && --w->left == 0 ? TALLY_EINTR : 0;
}

static void on_outage(const char *reason, void *arg)
{
	(void)arg;
	(void)fprintf(stderr, "tally: reconnecting: %s\n", reason);
}

int cli_watch(struct cli *c)
{
	bool is_topic = c->call.op->space == TALLY_SPACE_EVENTS;
	const char *what = is_topic ? c->args[0] : c->path;
	struct watch_state w = {
	    .c = c,
	    .f = {.topic = is_topic ? what : NULL,
		.prefix = tally_bytes_str(what),
		.space = c->space ? tally_space_name(c->space) : NULL,
		.from = c->number[CLI_FROM],
		.has_from = c->given[CLI_FROM],
		.on_line = on_line,
		.on_outage = on_outage},
	    .left = c->given[CLI_LIMIT] ? c->number[CLI_LIMIT] : UINT64_MAX,
	};
	int err;

	if (w.left == 0)
		return CLI_DONE;
	w.f.arg = &w;
	err = tally_follow(c->t, &w.f, &c->response);
	if (w.left == 0)
		return CLI_DONE;
	if (*w.lost.text)
		(void)tally_fail(&c->response.error, err, "%s", w.lost.text);
	return cli_fail(c, c->n_args ? c->subject : NULL, err,
	    *c->response.error.text ? c->response.error.text
				    : tally_err_text(err));
}

/* Report the events that are lost before those of a page, and make c->call
 * continue after them. head is the response up to its array. */
static void events_report_lost(struct watch_state *w, struct tally_bytes head)
{
	static const char name[] = "\"lost\":";
	const char *at = memmem(head.p, head.len, name, strlen(name));
	const char *error;
	cJSON *lost;

	if (!at)
		return;
	at += strlen(name);
	lost = cli_parse_json(tally_bytes(
	    at, (size_t)((const char *)head.p + head.len - at) - strlen(",")));
	error = json_get_str(lost, "error");
	(void)fflush(stdout);
	w->status = cli_fail(w->c, w->c->args[0], TALLY_ERANGE,
	    error ? error : "events were missed");
	call_put_number(
	    &w->c->call, "from", strtoull(cli_field(lost, "oldest"), NULL, 10));
	cJSON_Delete(lost);
}

/* Print the events in the last response, and make c->call continue after them.
 * Returns true if there are more. The text of each event is passed on as it is,
 * because cJSON would round its numbers. */
static bool events_print_page(struct watch_state *w)
{
	static const char array[] = "\"events\":[";
	struct tally_bytes rest = tally_buf_bytes(&w->c->response.body);
	const uint8_t *at = memmem(rest.p, rest.len, array, strlen(array));

	if (!at)
		return false;
	events_report_lost(w, tally_bytes(rest.p, (size_t)(at - rest.p)));
	at += strlen(array);
	rest = tally_bytes(at, rest.len - (size_t)(at - rest.p));
	while (w->left && rest.len && *rest.p == '{') {
		struct tally_line line = {.text = rest};
		cJSON *event;

		if (!tally_json_take(&rest, NULL))
			return false;
		line.text.len -= rest.len;
		event = cJSON_ParseWithLength(
		    (const char *)line.text.p, line.text.len);
		watch_print_event(w, &line, event);
		cJSON_Delete(event);
		w->left--;
		at = memmem(line.text.p, line.text.len,
		    "\"sequence\":", strlen("\"sequence\":"));
		if (at)
			call_put_number(&w->c->call, "from",
			    strtoull(
				strchr((const char *)at, ':') + 1, NULL, 10));
		if (rest.len && *rest.p == ',')
			rest = tally_bytes(rest.p + 1, rest.len - 1);
	}
	return w->left &&
	       tally_bytes_starts(rest, tally_bytes_str("],\"more\":true"));
}

int cli_events(struct cli *c)
{
	struct watch_state w = {.c = c,
	    .left = c->given[CLI_LIMIT] ? c->number[CLI_LIMIT] : UINT64_MAX};
	int status;

	if (c->given[CLI_FOLLOW])
		return cli_watch(c);
	call_put_text(&c->call, "topic", c->args[0]);
	call_put_number(&c->call, "limit", MIN(MAX(w.left, 1), WATCH_PAGE));
	if (c->given[CLI_FROM])
		call_put_number(&c->call, "from", c->number[CLI_FROM]);
	do
		status = cli_send(c, NULL);
	while (!status && events_print_page(&w));
	return status ? status : w.status;
}
