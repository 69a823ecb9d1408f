// SPDX-License-Identifier: Apache-2.0
/* Counters by operation, by error code and by API key. */
#include <config.h>

#include "daemon/metrics/usage.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/err.h"

enum { USAGE_OPS_MAX = 512, USAGE_KEYS = USAGE_KEY_SETS * USAGE_KEY_WAYS };

struct usage_op {
	uint64_t requests, client_errors, server_errors;
	uint64_t observed, duration_ns;
};

static const int usage_codes[] = {
#define X(name, code, sys, http, text) name,
#include "base/err_table.h"
#undef X
};

enum { USAGE_CODES = sizeof(usage_codes) / sizeof(*usage_codes) };

static struct usage_op usage_ops[USAGE_OPS_MAX];
static uint64_t usage_errors[USAGE_CODES];
static struct usage_key usage_keys[USAGE_KEYS];
static uint64_t usage_sequence;

static struct usage_op *usage_of(const struct op *op)
{
	tally_assert(op - op_table < USAGE_OPS_MAX);
	return &usage_ops[op - op_table];
}

void usage_count_request(const struct op *op)
{
	usage_of(op)->requests++;
}

void usage_count_failure(const struct op *op, int err)
{
	if (tally_err_http(err) >= 500)
		usage_of(op)->server_errors++;
	else
		usage_of(op)->client_errors++;
}

void usage_observe(const struct op *op, uint64_t duration_ns)
{
	usage_of(op)->observed++;
	usage_of(op)->duration_ns += duration_ns;
}

void usage_count_error(int err)
{
	for (size_t i = 0; i < USAGE_CODES; i++)
		usage_errors[i] += usage_codes[i] == err;
}

/* Correct programs get these results all the time: a mount looks up a name
 * before it creates it, and a lock or a comparison exists in order to fail.
 * contrib/grafana/tallyfs.json has the same list. */
static bool is_ordinary(int err)
{
	switch (err) {
	case TALLY_ENOTFOUND:
	case TALLY_ENODATA:
	case TALLY_ESTALE:
	case TALLY_EEXIST:
	case TALLY_ECOMPARE:
	case TALLY_ENOKEY:
	case TALLY_EPRECOND:
	case TALLY_ELOCKED:
	case TALLY_ENOTDIR:
	case TALLY_EISDIR:
	case TALLY_ENOTEMPTY:
	case TALLY_EXDEV:
		return true;
	default:
		return false;
	}
}

uint64_t usage_client_errors(void)
{
	uint64_t n = 0;

	for (size_t i = 0; i < USAGE_CODES; i++)
		if (tally_err_http(usage_codes[i]) < 500 &&
		    !is_ordinary(usage_codes[i]))
			n += usage_errors[i];
	return n;
}

/* --- API keys: a set-associative table. Key IDs are random. */

struct usage_key *usage_key_get(
    const uint8_t id[APIKEY_ID_LEN], struct tally_bytes tenant)
{
	struct usage_key *set =
	    &usage_keys[(size_t)id[0] % USAGE_KEY_SETS * USAGE_KEY_WAYS];
	struct usage_key *found = NULL, *oldest = NULL;

	for (struct usage_key *k = set; !found && k < set + USAGE_KEY_WAYS;
	     k++) {
		if (k->last_use && memcmp(k->id, id, APIKEY_ID_LEN) == 0)
			found = k;
		else if (!k->refs &&
			 (!oldest || k->last_use < oldest->last_use))
			oldest = k;
	}
	if (!found && !oldest)
		return NULL;
	if (!found) {
		found = oldest;
		*found = (struct usage_key){0};
		memcpy(found->id, id, APIKEY_ID_LEN);
		(void)snprintf(found->tenant, sizeof(found->tenant), "%.*s",
		    (int)tenant.len, (const char *)tenant.p);
	}
	found->last_use = ++usage_sequence;
	found->refs++;
	return found;
}

void usage_key_put(struct usage_key *k)
{
	k->refs--;
}

const struct usage_key *usage_key_next(const struct usage_key *previous)
{
	for (const struct usage_key *k = previous ? previous + 1 : usage_keys;
	     k < usage_keys + USAGE_KEYS; k++)
		if (k->last_use)
			return k;
	return NULL;
}

/* --- Rendering */

static void put_requests(
    struct tally_buf *out, const char *name, const struct usage_op *u)
{
	tally_buf_printf(out,
	    "tally_endpoint_requests_total{endpoint=\"%s\"} %" PRIu64 "\n",
	    name, u->requests);
}

static void put_failures(
    struct tally_buf *out, const char *name, const struct usage_op *u)
{
	tally_buf_printf(out,
	    "tally_endpoint_errors_total{endpoint=\"%s\",code=\"4xx\"} %" PRIu64
	    "\n"
	    "tally_endpoint_errors_total{endpoint=\"%s\",code=\"5xx\"} %" PRIu64
	    "\n",
	    name, u->client_errors, name, u->server_errors);
}

static void put_duration(
    struct tally_buf *out, const char *name, const struct usage_op *u)
{
	tally_buf_printf(out,
	    "tally_endpoint_duration_seconds_sum{endpoint=\"%s\"} %.9f\n"
	    "tally_endpoint_duration_seconds_count{endpoint=\"%s\"} %" PRIu64
	    "\n",
	    name, (double)u->duration_ns / NS_PER_S, name, u->observed);
}

void usage_render_prometheus(struct tally_buf *out)
{
	static const struct {
		const char *name, *type, *help;
		void (*put)(struct tally_buf *out, const char *name,
		    const struct usage_op *u);
	} families[] = {
	    {"tally_endpoint_requests_total", "counter",
		"Requests, by operation.", put_requests},
	    {"tally_endpoint_errors_total", "counter",
		"Error responses, by operation and status class.",
		put_failures},
	    {"tally_endpoint_duration_seconds", "summary",
		"Time to serve a request, by operation.", put_duration},
	};

	for (size_t f = 0; f < sizeof(families) / sizeof(*families); f++) {
		tally_buf_printf(out, "# HELP %s %s\n# TYPE %s %s\n",
		    families[f].name, families[f].help, families[f].name,
		    families[f].type);
		for (size_t i = 0; i < op_count; i++)
			if (usage_of(&op_table[i])->requests)
				families[f].put(
				    out, op_table[i].name, &usage_ops[i]);
	}
	tally_buf_str(out,
	    "# HELP tally_errors_total Error responses, by error code.\n"
	    "# TYPE tally_errors_total counter\n");
	for (size_t i = 0; i < USAGE_CODES; i++)
		tally_buf_printf(out,
		    "tally_errors_total{type=\"%s\",code=\"%dxx\"} %" PRIu64
		    "\n",
		    tally_err_name(usage_codes[i]),
		    tally_err_http(usage_codes[i]) / 100, usage_errors[i]);
}
