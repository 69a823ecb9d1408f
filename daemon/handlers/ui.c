// SPDX-License-Identifier: Apache-2.0
/* The dashboard and the files of the web interface. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include "daemon/status/status.h"
#include "daemon/ui/asset.h"
#include "daemon/ui/screen.h"

enum { FORMAT_TEXT, FORMAT_ASCII, FORMAT_JSON };

int handle_dashboard(struct request *r, const struct dashboard_args *a)
{
	const struct status_extras extras = {.has_activity = a->activity,
	    .has_tenants = request_sees_tenants(r),
	    .history_s = a->history};
	struct store_txn *t = NULL;
	const struct status *s;
	int err;

	if (a->has_history && a->format != FORMAT_JSON)
		return request_reject(r, "history", "format=json");
	err = r->host->parts.node ? host_snapshot(r->host, 0, 0, &t) : 0;
	if (err)
		return err;
	s = status_gather(r->host, STATUS_DASHBOARD, t, &r->arena);
	if (a->format == FORMAT_JSON) {
		status_put_dashboard(s, &extras, &r->out);
		return reply_json(r);
	}
	screen_draw(s, &extras, a->format == FORMAT_ASCII, &r->out);
	return reply_send(r, 200, "text/plain; charset=utf-8");
}

/* The page may load only its own files, connect only to this node, and never
 * turn a string into markup (Trusted Types). */
static const char ui_headers[] =
    "Content-Security-Policy: default-src 'none'; script-src 'self'; "
    "style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'\r\n"
    "X-Content-Type-Options: nosniff\r\n"
    "Referrer-Policy: no-referrer\r\n"
    "Cache-Control: no-cache\r\n";

int handle_ui(struct request *r, const struct ui_args *a)
{
	const char *name = a->has_file ? a->file : "index.html";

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
