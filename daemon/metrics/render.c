// SPDX-License-Identifier: Apache-2.0
/* Renders metrics as Prometheus text, JSON and CSV. */
#include <config.h>

#include "daemon/metrics/metrics.h"
#include "daemon/metrics/metrics_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/json_writer.h"

enum { RENDER_KEY_MAX = 160, RENDER_ROWS = 60 };

struct render_name {
	const char *family;
	const char *label; /* NULL = none */
	const char *value;
	const char *help;
	enum metrics_type type; /* unused for histograms */
};

static const struct render_name render_names[METRICS_N] = {
#define X(id, type, family, label, value, help)                                \
	{family, label, value, help, METRICS_##type},
#include "daemon/metrics/metrics_table.h"
};

static const struct render_name render_hist_names[METRICS_H_N] = {
#define H(id, buckets, family, label, value, help)                             \
	{family, label, value, help, METRICS_COUNTER},
#include "daemon/metrics/metrics_table.h"
};

/* Escape backslashes and newlines and, in label values, quotes. */
static void render_escaped(struct tally_buf *out, const char *s, bool is_label)
{
	for (; *s; s++) {
		if (*s == '\n') {
			tally_buf_str(out, "\\n");
			continue;
		}
		if (*s == '\\' || (is_label && *s == '"'))
			tally_buf_u8(out, '\\');
		tally_buf_u8(out, (uint8_t)*s);
	}
}

/* Emit HELP and TYPE before the first row of each family. */
static void render_family(struct tally_buf *out, const struct render_name *n,
    const struct render_name *first, const char *type)
{
	if (n > first && strcmp(n[-1].family, n->family) == 0)
		return;
	tally_buf_printf(out, "# HELP %s ", n->family);
	render_escaped(out, n->help, false);
	tally_buf_printf(out, "\n# TYPE %s %s\n", n->family, type);
}

/* family_suffix{label="value",le="..."}; le may be NULL. */
static void render_series(struct tally_buf *out, const struct render_name *n,
    const char *suffix, const char *le)
{
	tally_buf_str(out, n->family);
	tally_buf_str(out, suffix);
	if (n->label || le)
		tally_buf_u8(out, '{');
	if (n->label) {
		tally_buf_printf(out, "%s=\"", n->label);
		render_escaped(out, n->value, true);
		tally_buf_u8(out, '"');
	}
	if (le)
		tally_buf_printf(out, "%sle=\"%s\"", n->label ? "," : "", le);
	if (n->label || le)
		tally_buf_u8(out, '}');
	tally_buf_u8(out, ' ');
}

static void render_number(struct tally_buf *out, uint64_t v, bool is_ns)
{
	if (is_ns)
		tally_buf_printf(
		    out, "%" PRIu64 ".%09" PRIu64, v / NS_PER_S, v % NS_PER_S);
	else
		tally_buf_printf(out, "%" PRIu64, v);
}

static void render_hist(struct tally_buf *out, enum metric_hist h)
{
	const struct metrics_bounds *b = &metrics_hist_bounds[h];
	const struct render_name *n = &render_hist_names[h];
	struct metrics_hist_view v;
	uint64_t upto = 0;
	char le[32];

	metrics_hist_get(h, &v);
	for (size_t i = 0; i < b->n; i++) {
		double bound = (double)b->upto[i];

		upto += v.counts[i];
		(void)snprintf(
		    le, sizeof(le), "%g", b->is_ns ? bound / NS_PER_S : bound);
		render_series(out, n, "_bucket", le);
		tally_buf_printf(out, "%" PRIu64 "\n", upto);
	}
	render_series(out, n, "_bucket", "+Inf");
	tally_buf_printf(out, "%" PRIu64 "\n", v.count);
	render_series(out, n, "_sum", NULL);
	render_number(out, v.sum, b->is_ns);
	tally_buf_u8(out, '\n');
	render_series(out, n, "_count", NULL);
	tally_buf_printf(out, "%" PRIu64 "\n", v.count);
}

static bool render_is_counter(const struct render_name *n)
{
	return n->type == METRICS_COUNTER || n->type == METRICS_COUNTER_NS;
}

static bool render_is_ns(const struct render_name *n)
{
	return n->type == METRICS_COUNTER_NS || n->type == METRICS_GAUGE_NS;
}

void metrics_render_prometheus(struct tally_buf *out)
{
	metrics_refresh_process();
	for (int i = 0; i < METRICS_N; i++) {
		const struct render_name *n = &render_names[i];

		render_family(out, n, render_names,
		    render_is_counter(n) ? "counter" : "gauge");
		render_series(out, n, "", NULL);
		render_number(
		    out, metrics_get((enum metric)i), render_is_ns(n));
		tally_buf_u8(out, '\n');
	}
	for (int i = 0; i < METRICS_H_N; i++) {
		render_family(
		    out, &render_hist_names[i], render_hist_names, "histogram");
		render_hist(out, (enum metric_hist)i);
	}
}

/* Estimate a quantile by linear interpolation within its bucket, capped at the
 * last bound. Integer histograms use the bucket's upper bound. */
double metrics_hist_quantile(
    enum metric_hist h, const struct metrics_hist_view *v, double part)
{
	const struct metrics_bounds *b = &metrics_hist_bounds[h];
	double rank = part * (double)v->count;
	double below = 0, from = 0;

	for (size_t i = 0; i < b->n && v->count; i++) {
		double here = (double)v->counts[i];
		double upto = (double)b->upto[i];

		if (here > 0 && below + here >= rank)
			return b->is_ns ? from + (upto - from) *
						     (rank - below) / here
					: upto;
		below += here;
		from = upto;
	}
	return v->count ? from : 0;
}

static void render_json_number(
    struct json_writer *w, const char *key, uint64_t v, bool is_ns)
{
	if (is_ns)
		json_double(w, key, (double)v / NS_PER_S, 9);
	else
		json_u64(w, key, v);
}

static void render_hist_json(
    struct json_writer *w, const char *key, enum metric_hist h)
{
	static const struct {
		const char *name;
		double part;
	} quantiles[] = {{"p50", 0.5}, {"p90", 0.9}, {"p99", 0.99}};
	const struct metrics_bounds *b = &metrics_hist_bounds[h];
	struct metrics_hist_view v;

	metrics_hist_get(h, &v);
	json_object(w, key);
	json_u64(w, "count", v.count);
	render_json_number(w, "sum", v.sum, b->is_ns);
	for (size_t i = 0; i < sizeof(quantiles) / sizeof(quantiles[0]); i++) {
		double q = metrics_hist_quantile(h, &v, quantiles[i].part);

		json_double(w, quantiles[i].name, b->is_ns ? q / NS_PER_S : q,
		    b->is_ns ? 9 : 3);
	}
	json_end(w);
}

/* Return the key "family_value", or "family" if there is no label. */
static const char *render_key(
    const struct render_name *n, char buf[RENDER_KEY_MAX])
{
	if (!n->label)
		return n->family;
	(void)snprintf(buf, RENDER_KEY_MAX, "%s_%s", n->family, n->value);
	return buf;
}

void metrics_render_json(struct tally_buf *out)
{
	char key[RENDER_KEY_MAX];
	struct json_writer w;

	metrics_refresh_process();
	json_begin(&w, out);
	json_str(&w, "version", PACKAGE_VERSION);
	for (int i = 0; i < METRICS_N; i++) {
		if (i == METRIC_BUILD_INFO)
			continue; /* already emitted as the version */
		json_newline(&w);
		render_json_number(&w, render_key(&render_names[i], key),
		    metrics_get((enum metric)i),
		    render_is_ns(&render_names[i]));
	}
	for (int i = 0; i < METRICS_H_N; i++) {
		json_newline(&w);
		render_hist_json(&w, render_key(&render_hist_names[i], key),
		    (enum metric_hist)i);
	}
	(void)json_finish_line(&w);
}

void metrics_render_rates(struct tally_buf *out)
{
	struct json_writer w;

	json_begin(&w, out);
	for (enum metrics_category c = 0; c < METRICS_CATEGORIES; c++) {
		if (c)
			json_newline(&w);
		json_object(&w, metrics_category_name(c));
		json_double(&w, "1s", metrics_rate(c, 1), 1);
		json_double(&w, "10s", metrics_rate(c, 10), 1);
		json_double(&w, "60s", metrics_rate(c, 60), 1);
		json_end(&w);
	}
	(void)json_finish_line(&w);
}

void metrics_render_admin(struct tally_buf *out)
{
	static const char *const names[METRICS_CATEGORIES] = {"op_vs",
	    "op_cache", "op_events", "op_subscribers", "op_blobs", "op_system"};
	struct json_writer w;

	json_begin(&w, out);
	for (enum metrics_category c = 0; c < METRICS_CATEGORIES; c++)
		json_double(&w, names[c], metrics_rate(c, 10), 1);
	(void)json_finish_line(&w);
}

static void render_row(struct tally_buf *out, const struct metrics_sample *from,
    const struct metrics_sample *to)
{
	tally_msec ms = to->mono_ms - from->mono_ms;
	char when[32];

	tally_clock_rfc3339(to->real_ns, when);
	tally_buf_str(out, when);
	for (int i = 0; i < METRICS_CATEGORIES; i++)
		tally_buf_printf(out, ",%.1f",
		    ms > 0 ? (double)(to->ops[i] - from->ops[i]) * 1000 /
				 (double)ms
			   : 0);
	tally_buf_u8(out, '\n');
}

/* Rows are aligned to multiples of the step, so they are stable between
 * calls. */
void metrics_render_history(struct tally_buf *out, enum metrics_window w)
{
	static const unsigned steps[] = {1, 5, 60};
	uint64_t step = steps[w];
	uint64_t newest = metrics_samples() ? metrics_samples() - 1 : 0;
	uint64_t rows = newest / step;
	uint64_t first;

	if (rows > RENDER_ROWS)
		rows = RENDER_ROWS;
	first = newest / step - rows;
	tally_buf_str(out, "time");
	for (int i = 0; i < METRICS_CATEGORIES; i++)
		tally_buf_printf(out, ",%s",
		    metrics_category_name((enum metrics_category)i));
	tally_buf_u8(out, '\n');
	for (uint64_t i = first; i < first + rows; i++)
		render_row(out, metrics_sample_at(i * step),
		    metrics_sample_at((i + 1) * step));
}

void metrics_render_ops(struct tally_buf *out, enum metrics_category c)
{
	tally_buf_printf(out, "%" PRIu64 "\n",
	    metrics_get((enum metric)(METRIC_OPS_VALUES + (int)c)));
}
