// SPDX-License-Identifier: Apache-2.0
/* The dashboard, the history of rates, and the files of the web interface. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include "daemon/metrics/metrics.h"
#include "daemon/api/read_barrier.h"
#include "daemon/status/copies.h"
#include "daemon/status/relay.h"
#include "daemon/status/trend_file.h"
#include "daemon/ui/asset.h"
#include "daemon/ui/screen.h"

enum { FORMAT_TEXT, FORMAT_ASCII, FORMAT_JSON };

/* Set *out to the ID of the named member, or to 0 if that is this node. */
static int find_other(struct request *r, const char *name, uint64_t *out)
{
	struct peer_info members[MSG_MEMBERS_MAX];
	const size_t n = host_members(r->host, members);
	const int err = host_find_member(r->host, name, out, &r->msg);

	if (err || *out == r->host->opts.node_id) {
		*out = 0;
		return err;
	}
	if (r->host->parts.transport && peer_info_find(members, n, *out))
		return 0;
	return request_fail(r, TALLY_ENOTFOUND,
	    "node %s is not a member; see `tally cluster members`", name);
}

static void finish_relayed(
    struct request *r, int err, struct tally_bytes text, const char *type)
{
	if (err) {
		err = request_fail(r, TALLY_EAGAIN,
		    "that member has not responded: %.*s", (int)text.len,
		    text.len ? (const char *)text.p : "");
	} else {
		tally_buf_put(&r->out, text.p, text.len);
		err = reply_send(r, 200, type);
	}
	request_finish(r, err);
}

static void on_dashboard(int err, struct tally_bytes text, void *request)
{
	finish_relayed(request, err, text, REPLY_JSON);
}

static void on_trend(int err, struct tally_bytes text, void *request)
{
	finish_relayed(request, err, text, "text/csv");
}

static bool is_unreachable(struct host *h, uint64_t id)
{
	struct peer_info members[MSG_MEMBERS_MAX];

	for (size_t n = host_members(h, members); n--;)
		if (members[n].id == id)
			return members[n].state == PEER_UNREACHABLE;
	return false;
}

/* The choices of window are in the order of enum metrics_window. */
int handle_metrics_history(
    struct request *r, const struct metrics_history_args *a)
{
	struct tally_bytes copy = {0};
	uint64_t other = 0;
	int err;

	if (a->has_node && a->window <= METRICS_1H)
		return request_reject(r, "node", "window=30d");
	if (a->has_node && (err = find_other(r, a->node, &other)))
		return err;
	if (other && is_unreachable(r->host, other))
		copy = copies_trend(r->host, other);
	if (other && !copy.len) {
		relay_fetch(r->host, other, NULL, on_trend, request_ref(r));
		return 0;
	}
	if (other)
		tally_buf_put(&r->out, copy.p, copy.len);
	else if (a->window > METRICS_1H)
		trend_file_render(r->host, &r->out);
	else
		metrics_render_history(&r->out, (enum metrics_window)a->window);
	return reply_send(r, 200, "text/csv");
}

static int reply_dashboard(struct request *r, bool is_current)
{
	const struct dashboard_args *a = r->args.own;
	const struct status_extras extras = {.has_activity = a->activity,
	    .has_tenants = request_sees_tenants(r),
	    .history_s = a->history,
	    .copies_of = r->host};
	struct store_txn *t = NULL;
	struct status *s;
	uint64_t other = 0;
	int err;

	if (a->has_history && a->format != FORMAT_JSON)
		return request_reject(r, "history", "format=json");
	if (a->has_node && a->format != FORMAT_JSON)
		return request_reject(r, "node", "format=json");
	if (a->has_node && (err = find_other(r, a->node, &other)))
		return err;
	if (other) {
		relay_fetch(
		    r->host, other, &extras, on_dashboard, request_ref(r));
		return 0;
	}
	err = r->host->parts.node ? host_snapshot(r->host, 0, 0, &t) : 0;
	if (err)
		return err;
	s = status_gather(
	    r->host, STATUS_DASHBOARD, t, request_may_administer(r), &r->arena);
	s->is_current = is_current;
	if (a->format == FORMAT_JSON) {
		status_put_dashboard(s, &extras, &r->out);
		return reply_json(r);
	}
	screen_draw(s, &extras, a->format == FORMAT_ASCII, &r->out);
	return reply_send(r, 200, "text/plain; charset=utf-8");
}

int handle_dashboard(struct request *r, const struct dashboard_args *a)
{
	(void)a;
	return read_barrier_try(r, reply_dashboard);
}

/* The page may load only its own files, connect only to this node, and never
 * turn a string into markup (Trusted Types). */
static const char ui_headers[] =
    "Content-Security-Policy: default-src 'none'; script-src 'self'; "
    "style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'\r\n"
    "X-Content-Type-Options: nosniff\r\n"
    "Referrer-Policy: no-referrer\r\n";

int handle_ui(struct request *r, const struct ui_args *a)
{
	const char *name = a->has_file ? a->file : "index.html";

	/* The location is relative, so that it holds below a proxy's prefix. */
	if (tally_bytes_eq(http_req_path(r->http), tally_bytes_str("/"))) {
		reply_header(r, "Location: ui/");
		tally_buf_str(&r->out, "The web interface is at /ui/.\n");
		return reply_send(r, 303, "text/plain");
	}
	for (const struct asset *f = asset_table; f->name; f++) {
		if (strcmp(f->name, name) != 0)
			continue;
		http_reply(r->http, 200, f->type, ui_headers,
		    tally_bytes(f->data, f->len));
		return 0;
	}
	return request_fail(r, TALLY_ENOTFOUND,
	    "the web interface has no such file; open /ui/");
}
