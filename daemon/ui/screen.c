// SPDX-License-Identifier: Apache-2.0
/* Draws the dashboard as bands of one to three panels. */
#include <config.h>

#include "daemon/ui/screen.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/duration.h"
#include "base/text.h"
#include "wire/api/units.h"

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
	int above; /* panels in the previous band; 0 at the top */
};

struct panel {
	const char *title;
	char rows[ROWS_MAX][CELL_MAX];
	int n;
};

#define COUNT(n) units_count((double)(n)).text
#define BYTES(n) units_bytes((double)(n)).text
#define MS(n) units_ms((double)(n)).text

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
	const size_t available = WIDTH - strlen(label);
	const char *end =
	    strlen(action) > available
		? memrchr(action, ';', available - strlen(rest) + 1)
		: NULL;

	if (end)
		put_line(
		    s, "%s%.*s%s", label, (int)(end - action), action, rest);
	else
		put_line(s, "%s%s", label, action);
}

static void put_header(const struct screen *s, const struct status *d)
{
	const int more = (int)d->verdict.n - REASONS_MAX;
	const char *left = "TallyFS " PACKAGE_VERSION;
	char right[CELL_MAX], verdict[16], now[32];

	(void)snprintf(
	    verdict, sizeof(verdict), "%s", verdict_name(&d->verdict));
	for (char *c = verdict; *c; c++)
		*c = (char)toupper((unsigned char)*c);
	tally_clock_rfc3339(d->real_ns, now);
	(void)snprintf(right, sizeof(right), "Uptime: %s (%.10s %.8s UTC)",
	    tally_duration_format((double)d->uptime_s).text, now, now + 11);
	put_line(s, "%s%*s", left, WIDTH - (int)strlen(left), right);
	(void)snprintf(right, sizeof(right), "; %d more %s in `tally status`",
	    more, more == 1 ? "reason" : "reasons");
	put_line(s, "%s  %s, %s%s", verdict, d->self->label, d->role,
	    more > 0 ? right : "");
	for (size_t i = 0; i < d->verdict.n && i < REASONS_MAX; i++) {
		const struct verdict_reason *r = &d->verdict.reasons[i];

		put_line(s, "%s: %s%s%s", verdict_severity_name(r->severity),
		    r->name, *r->name ? ": " : "", r->message);
		put_next_step(s, r->action);
	}
}

static void put_activity(
    struct screen *s, const struct status *d, bool has_tenants)
{
	const struct activity_window *a = &d->recent->window;
	struct panel p[2] = {
	    {.title = "ACTIVITY"}, {.title = "BUSIEST TENANTS"}};

	row(&p[0], "Rate     %s reads/s, %s writes/s", COUNT(a->reads_per_s),
	    COUNT(a->writes_per_s));
	if (a->timed > 0)
		row(&p[0], "Latency  p50 %s, p99 %s", MS(a->p50_ms),
		    MS(a->p99_ms));
	else
		row(&p[0], "Latency  no requests");
	row(&p[0], "Errors   %s/s server, %s/s client",
	    COUNT(a->server_errors_per_s), COUNT(a->client_errors_per_s));
	row(&p[0], "Process  CPU %.0f%%, memory %.0f%%", a->cpu_percent,
	    d->load.memory_percent);
	/* Large rates need the space that the label takes. */
	if (strlen(p[0].rows[0]) > (WIDTH - 1) / 2 - 3)
		memmove(p[0].rows[0], p[0].rows[0] + 9, CELL_MAX - 9);
	for (size_t i = 0;
	     has_tenants && i < d->recent->n_busiest && p[1].n < p[0].n; i++) {
		const struct activity_tenant *t = &d->recent->busiest[i];
		const int len = tally_json_can(tally_bytes(t->name, t->len))
				    ? (int)t->len
				    : 0;

		row(&p[1], "%-22.*s %11s/s", len < 22 ? len : 22,
		    (const char *)t->name, COUNT(t->requests_per_s));
	}
	if (!p[1].n)
		row(&p[1], "%s",
		    has_tenants ? "No recent requests"
				: "Shown only to administrators");
	put_band(s, p, 2);
}

static void put_capacity(struct screen *s, const struct status *d)
{
	const struct verdict_load *l = &d->load;
	const double percent =
	    (double)l->connections * 100 / (double)l->max_connections;
	struct panel p[2] = {{.title = "STORE"}, {.title = "CONNECTIONS"}};

	row(&p[0], "Entries  %s", COUNT(d->store.entries));
	row(&p[0], "Size     %s of %s", BYTES(d->store.bytes),
	    BYTES(d->conf->max_store_bytes));
	row(&p[0], "Blobs    %s", BYTES(d->blob_bytes));
	row(&p[0], "Disk     %s %s free", bar(s, l->disk_percent).text,
	    BYTES(d->node.disk_free));
	row(&p[1], "Open     %s of %s", COUNT(l->connections),
	    COUNT(l->max_connections));
	row(&p[1], "Active   %s (%s idle)", COUNT(d->connections.active),
	    COUNT(d->connections.idle));
	row(&p[1], "Readers  %s in LMDB, %s watching",
	    COUNT(d->connections.store_readers), COUNT(d->connections.watches));
	row(&p[1], "In use   %s %.0f%% %s", bar(s, percent).text, percent,
	    d->connections.rating);
	put_band(s, p, 2);
}

static void member_row(struct panel *p, const struct status_member *m)
{
	const bool is_leader = strcmp(m->state, "leader") == 0;
	char lag[CELL_MAX] = "";

	if (strcmp(m->lag_verdict, "unknown") != 0)
		(void)snprintf(lag, sizeof(lag), "lag %s (%s)",
		    MS(m->info.lag_ms), m->lag_verdict);
	else if (m->info.lag_ms && !m->info.is_lag_unknown)
		(void)snprintf(lag, sizeof(lag), "lag %s", MS(m->info.lag_ms));
	row(p, "%-20.20s %-8s %-13s %s", m->label,
	    is_leader ? "leader" : m->role, m->status, lag);
}

static void put_replication(struct screen *s, const struct status *d)
{
	const size_t n = d->n_members, shown = n < ROWS_MAX ? n : ROWS_MAX - 2;
	struct panel p = {.title = "REPLICATION"};

	if (d->is_standalone) {
		row(&p, "Revision %s on a standalone node",
		    d->is_current ? COUNT(d->revision) : "unknown");
		put_band(s, &p, 1);
		return;
	}
	row(&p, "Revision %s, log %s, max lag %s, tolerates %u failure%s",
	    d->is_current ? COUNT(d->revision) : "unknown",
	    BYTES(d->node.log_bytes), MS(d->max_lag_ms), d->failures_tolerated,
	    d->failures_tolerated == 1 ? "" : "s");
	for (size_t i = 0; i < shown; i++)
		member_row(&p, &d->members[i]);
	if (n > shown)
		row(&p, "and %zu more; see `tally cluster members`", n - shown);
	put_band(s, &p, 1);
}

static void put_services(struct screen *s, const struct status *d)
{
	struct panel p[3] = {{.title = "AUTHENTICATION"},
	    {.title = "TRANSACTIONS"}, {.title = "BACKUPS"}};

	row(&p[0], "Admin keys  %s", COUNT(d->keys.admin));
	row(&p[0], "Read-write  %s%s", COUNT(d->keys.readwrite),
	    d->keys.is_partial ? "+" : "");
	row(&p[0], "Read-only   %s", COUNT(d->keys.readonly));
	row(&p[0], "Sessions    %s", COUNT(d->load.sessions));
	row(&p[1], "Active    %s (%s)", COUNT(d->load.active_writes),
	    d->writes.rating);
	row(&p[1], "Committed %s", COUNT(d->writes.committed));
	row(&p[1], "Aborted   %s", COUNT(d->writes.aborted));
	row(&p[1], "Locks     %s", COUNT(d->writes.locks));
	if (d->backups.has_last) {
		row(&p[2], "Last     %s ago",
		    tally_duration_format((double)d->backups.last_age_s).text);
		row(&p[2], "Size     %s", BYTES(d->backups.last_bytes));
	} else {
		row(&p[2], "Last     none known");
	}
	row(&p[2], "Schedule %s",
	    *d->conf->backup.schedule ? d->conf->backup.schedule : "none");
	row(&p[2], "Archive  %s", d->backups.archive);
	put_band(s, p, 3);
}

void screen_draw(const struct status *doc, const struct status_extras *extras,
    bool is_ascii, struct tally_buf *out)
{
	struct screen s = {.out = out, .is_ascii = is_ascii};

	put_header(&s, doc);
	if (!doc->is_started)
		return;
	if (extras->has_activity)
		put_activity(&s, doc, extras->has_tenants);
	put_capacity(&s, doc);
	put_replication(&s, doc);
	put_services(&s, doc);
	put_rule(&s, NULL, 0);
}
