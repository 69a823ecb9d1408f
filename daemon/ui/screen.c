// SPDX-License-Identifier: Apache-2.0
/* Draws the dashboard as bands of one to three panels. */
#include <config.h>

#include "daemon/ui/screen.h"

#include <cjson/cJSON.h>
#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "wire/units.h"

enum {
	WIDTH = 79,
	ROWS_MAX = 6,
	CELL_MAX = 400, /* bytes, before clipping */
	BAR_WIDTH = 10,
	REASONS_MAX = 2,
};

struct screen {
	struct tally_buf *out;
	bool is_ascii;
	const cJSON *doc, *node;
	int above; /* panels in the previous band; 0 at the top */
};

struct panel {
	const char *title;
	char rows[ROWS_MAX][CELL_MAX];
	int n;
};

/* --- the document */

static const cJSON *get(const cJSON *object, const char *name)
{
	return cJSON_GetObjectItemCaseSensitive(object, name);
}

static double number(const cJSON *object, const char *name)
{
	const cJSON *item = get(object, name);

	return cJSON_IsNumber(item) ? item->valuedouble : 0;
}

static const char *text(const cJSON *object, const char *name)
{
	const char *value = cJSON_GetStringValue(get(object, name));

	return value ? value : "";
}

static const char *text_or(const cJSON *object, const char *a, const char *b)
{
	return *text(object, a) ? text(object, a) : text(object, b);
}

#define COUNT(object, name) units_count(number(object, name)).text
#define BYTES(object, name) units_bytes(number(object, name)).text
#define MS(object, name) units_ms(number(object, name)).text

/* --- drawing */

static void put_glyph(
    const struct screen *s, const char *unicode, const char *ascii)
{
	tally_buf_str(s->out, s->is_ascii ? ascii : unicode);
}

/* Append at most width characters of UTF-8, and return their number. */
static int put_clipped(const struct screen *s, const char *line, int width)
{
	int total = 0, n = 0;

	for (const char *p = line; *p; p++)
		total += (*p & 0xc0) != 0x80;
	for (const char *p = line; *p; p++) {
		if ((*p & 0xc0) != 0x80 && total > width && n == width - 3) {
			tally_buf_str(s->out, "...");
			return width;
		}
		n += (*p & 0xc0) != 0x80;
		tally_buf_u8(
		    s->out, (uint8_t)*p < ' ' ? (uint8_t)'?' : (uint8_t)*p);
	}
	return n;
}

TALLY_PRINTF(2, 3)
static void put_line(const struct screen *s, const char *fmt, ...)
{
	char line[CELL_MAX];
	va_list ap;

	va_start(ap, fmt);
	(void)vsnprintf(line, sizeof(line), fmt, ap);
	va_end(ap);
	(void)put_clipped(s, line, WIDTH);
	tally_buf_u8(s->out, '\n');
}

TALLY_PRINTF(2, 3)
static void row(struct panel *p, const char *fmt, ...)
{
	va_list ap;

	tally_assert(p->n < ROWS_MAX);
	va_start(ap, fmt);
	(void)vsnprintf(p->rows[p->n++], CELL_MAX, fmt, ap);
	va_end(ap);
}

struct bar {
	char text[3 * BAR_WIDTH + 1];
};

static struct bar bar(const struct screen *s, double percent)
{
	static const char *const glyphs[2][2] = {{"░", "█"}, {".", "#"}};
	struct bar b = {""};
	char *end = b.text;

	for (int i = 0; i < BAR_WIDTH; i++)
		end = stpcpy(end,
		    glyphs[s->is_ascii][percent * BAR_WIDTH / 100 >= i + 0.5]);
	return b;
}

static bool is_edge(int panels, int column)
{
	return panels && column % ((WIDTH - 1) / panels) == 0;
}

/* Draw the line above n panels, or the bottom line if n is 0. */
static void put_rule(struct screen *s, const struct panel *panels, int n)
{
	/* By position, and by whether a border continues up and down. */
	static const char *const joints[3][4] = {
	    {"", "┌", "└", "├"}, {"─", "┬", "┴", "┼"}, {"", "┐", "┘", "┤"}};

	for (int x = 0, next = 0; x < WIDTH; x++) {
		const int joint = 2 * is_edge(s->above, x) + is_edge(n, x);

		put_glyph(s, joints[(x > 0) + (x == WIDTH - 1)][joint],
		    joint ? "+" : "-");
		if (!panels || !is_edge(n, x) || next == n)
			continue;
		put_glyph(s, "─", "-");
		tally_buf_printf(s->out, " %s ", panels[next].title);
		x += 3 + (int)strlen(panels[next++].title);
	}
	tally_buf_u8(s->out, '\n');
	s->above = n;
}

static void put_band(struct screen *s, const struct panel *panels, int n)
{
	const int width = (WIDTH - 1) / n - 3;
	int rows = 0;

	put_rule(s, panels, n);
	for (int i = 0; i < n; i++)
		rows = panels[i].n > rows ? panels[i].n : rows;
	for (int y = 0; y < rows; y++) {
		for (int i = 0; i < n; i++) {
			int used;

			put_glyph(s, "│ ", "| ");
			used = put_clipped(s, panels[i].rows[y], width);
			tally_buf_printf(s->out, "%*s", width - used + 1, "");
		}
		put_glyph(s, "│\n", "|\n");
	}
}

/* --- the sections */

/* Fit an action on one line. Of a long one, show the clauses that fit. */
static void put_next_step(const struct screen *s, const char *action)
{
	static const char label[] = "  Next step: ",
			  rest[] = " (see `tally status`)";
	const size_t room = WIDTH - strlen(label);
	const char *end = strlen(action) > room
			      ? memrchr(action, ';', room - strlen(rest) + 1)
			      : NULL;

	if (end)
		put_line(
		    s, "%s%.*s%s", label, (int)(end - action), action, rest);
	else
		put_line(s, "%s%s", label, action);
}

static void put_header(const struct screen *s)
{
	const cJSON *r, *reasons = get(s->node, "reasons");
	const char *now = text(s->node, "timestamp");
	const int more = cJSON_GetArraySize(reasons) - REASONS_MAX;
	char left[CELL_MAX], right[CELL_MAX], verdict[16];
	int shown = 0;

	(void)snprintf(
	    verdict, sizeof(verdict), "%s", text(s->node, "verdict"));
	for (char *c = verdict; *c; c++)
		*c = (char)toupper((unsigned char)*c);
	(void)snprintf(
	    left, sizeof(left), "TallyFS %s", text(s->node, "version"));
	(void)snprintf(right, sizeof(right), "Uptime: %s (%.10s %.8s UTC)",
	    units_duration(number(s->node, "uptime_s")).text, now,
	    strlen(now) > 11 ? now + 11 : "");
	put_line(s, "%s%*s", left, WIDTH - (int)strlen(left), right);
	(void)snprintf(right, sizeof(right), "; %d more %s in `tally status`",
	    more, more == 1 ? "reason" : "reasons");
	put_line(s, "%s  %s, %s%s", verdict,
	    text_or(s->node, "name", "node_id"), text(s->node, "role"),
	    more > 0 ? right : "");
	cJSON_ArrayForEach(r, reasons)
	{
		if (shown++ == REASONS_MAX)
			break;
		put_line(s, "%s: %s%s%s", text(r, "severity"), text(r, "name"),
		    *text(r, "name") ? ": " : "", text(r, "message"));
		put_next_step(s, text(r, "action"));
	}
}

static void put_activity(struct screen *s)
{
	const cJSON *t, *a = get(s->doc, "activity");
	struct panel p[2] = {
	    {.title = "ACTIVITY"}, {.title = "BUSIEST TENANTS"}};

	row(&p[0], "Rate     %s reads/s, %s writes/s", COUNT(a, "reads_per_s"),
	    COUNT(a, "writes_per_s"));
	if (get(a, "p50_ms"))
		row(&p[0], "Latency  p50 %s, p99 %s", MS(a, "p50_ms"),
		    MS(a, "p99_ms"));
	else
		row(&p[0], "Latency  no requests");
	row(&p[0], "Errors   %s/s server, %s/s client",
	    COUNT(a, "server_errors_per_s"), COUNT(a, "client_errors_per_s"));
	row(&p[0], "Process  CPU %.0f%%, memory %.0f%%",
	    number(a, "cpu_percent"), number(a, "memory_percent"));
	/* Large rates need the space that the label takes. */
	if (strlen(p[0].rows[0]) > (WIDTH - 1) / 2 - 3)
		memmove(p[0].rows[0], p[0].rows[0] + 9, CELL_MAX - 9);
	cJSON_ArrayForEach(t, get(a, "tenants"))
	{
		if (p[1].n < p[0].n)
			row(&p[1], "%-22.22s %11s/s", text(t, "tenant"),
			    COUNT(t, "requests_per_s"));
	}
	if (!p[1].n)
		row(&p[1], "%s",
		    get(a, "tenants") ? "No recent requests"
				      : "Shown only to administrators");
	put_band(s, p, 2);
}

static void put_capacity(struct screen *s)
{
	const cJSON *store = get(s->node, "store"),
		    *disk = get(s->node, "disk");
	const cJSON *c = get(s->doc, "connections");
	const double percent = number(c, "open") * 100 / number(c, "max");
	struct panel p[2] = {{.title = "STORE"}, {.title = "CONNECTIONS"}};

	row(&p[0], "Entries  %s", COUNT(store, "entries"));
	row(&p[0], "Size     %s of %s", BYTES(store, "bytes"),
	    BYTES(store, "max_bytes"));
	row(&p[0], "Blobs    %s", BYTES(get(s->node, "blobs"), "bytes"));
	row(&p[0], "Disk     %s %s free",
	    bar(s, number(disk, "used_percent")).text,
	    BYTES(disk, "free_bytes"));
	row(&p[1], "Open     %s of %s", COUNT(c, "open"), COUNT(c, "max"));
	row(&p[1], "Active   %s (%s idle)", COUNT(c, "active"),
	    COUNT(c, "idle"));
	row(&p[1], "Readers  %s in LMDB, %s watching",
	    COUNT(c, "store_readers"), COUNT(c, "watches"));
	row(&p[1], "In use   %s %.0f%% %s", bar(s, percent).text, percent,
	    text(c, "rating"));
	put_band(s, p, 2);
}

static void member_row(struct panel *p, const cJSON *m)
{
	const bool is_leader = strcmp(text(m, "state"), "leader") == 0;
	char lag[CELL_MAX] = "";

	if (strcmp(text(m, "lag_verdict"), "unknown") != 0)
		(void)snprintf(lag, sizeof(lag), "lag %s (%s)", MS(m, "lag_ms"),
		    text(m, "lag_verdict"));
	row(p, "%-20.20s %-8s %-13s %s", text_or(m, "name", "id"),
	    is_leader ? "leader" : text(m, "role"), text(m, "status"), lag);
}

static void put_replication(struct screen *s)
{
	const cJSON *m, *members = get(get(s->doc, "cluster"), "members");
	const int n = cJSON_GetArraySize(members);
	const int shown = n < ROWS_MAX ? n : ROWS_MAX - 2;
	const double tolerated = number(s->node, "failures_tolerated");
	struct panel p = {.title = "REPLICATION"};

	if (cJSON_IsTrue(get(s->doc, "standalone"))) {
		row(&p, "Revision %s on a standalone node",
		    COUNT(s->node, "revision"));
		put_band(s, &p, 1);
		return;
	}
	row(&p, "Revision %s, log %s, max lag %s, tolerates %.0f failure%s",
	    COUNT(s->node, "revision"),
	    BYTES(get(s->node, "store"), "log_bytes"),
	    MS(s->node, "max_lag_ms"), tolerated, tolerated == 1 ? "" : "s");
	cJSON_ArrayForEach(m, members)
	{
		if (p.n <= shown)
			member_row(&p, m);
	}
	if (n > shown)
		row(&p, "and %d more; see `tally member list`", n - shown);
	put_band(s, &p, 1);
}

static void put_services(struct screen *s)
{
	const cJSON *a = get(s->doc, "authentication");
	const cJSON *t = get(s->doc, "transactions");
	const cJSON *b = get(s->doc, "backups");
	struct panel p[3] = {{.title = "AUTHENTICATION"},
	    {.title = "TRANSACTIONS"}, {.title = "BACKUPS"}};

	row(&p[0], "Admin keys  %s", COUNT(a, "admin"));
	row(&p[0], "Read-write  %s%s", COUNT(a, "readwrite"),
	    cJSON_IsTrue(get(a, "partial")) ? "+" : "");
	row(&p[0], "Read-only   %s", COUNT(a, "readonly"));
	row(&p[0], "Sessions    %s", COUNT(a, "sessions"));
	row(&p[1], "Active    %s (%s)", COUNT(t, "active"), text(t, "rating"));
	row(&p[1], "Committed %s", COUNT(t, "committed"));
	row(&p[1], "Aborted   %s", COUNT(t, "aborted"));
	row(&p[1], "Locks     %s", COUNT(t, "locks"));
	if (get(b, "last_age_s")) {
		row(&p[2], "Last     %s ago",
		    units_duration(number(b, "last_age_s")).text);
		row(&p[2], "Size     %s", BYTES(b, "last_bytes"));
	} else {
		row(&p[2], "Last     none known");
	}
	row(&p[2], "Schedule %s",
	    *text(b, "schedule") ? text(b, "schedule") : "none");
	row(&p[2], "Archive  %s", text(b, "archive"));
	put_band(s, p, 3);
}

int screen_draw(
    struct tally_bytes document, bool is_ascii, struct tally_buf *out)
{
	cJSON *doc =
	    cJSON_ParseWithLength((const char *)document.p, document.len);
	struct screen s = {.out = out,
	    .is_ascii = is_ascii,
	    .doc = doc,
	    .node = get(doc, "node")};

	if (!doc)
		return TALLY_ENOMEM;
	put_header(&s);
	/* A node that is still joining has no figures. */
	if (get(doc, "cluster")) {
		if (get(doc, "activity"))
			put_activity(&s);
		put_capacity(&s);
		put_replication(&s);
		put_services(&s);
		put_rule(&s, NULL, 0);
	}
	cJSON_Delete(doc);
	return out->err;
}
