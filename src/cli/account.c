// SPDX-License-Identifier: Apache-2.0
/* The commands for API keys and tenant limits. */
#include <config.h>

#include "cli/columns.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/redact.h"
#include "wire/api_key.h"

enum { KEY_ID_DIGITS = 2 * APIKEY_ID_LEN, KEYS_PAGE = 10000 };

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))

/* --- limits */

static const struct {
	const char *api, *name;
} limits[] = {
    {"bytes_on_disk", "bytes"},
    {"entries", "entries"},
    {"bytes_in_memory", "cache"},
    {"events_emitted", "events"},
    {"subscribers", "subscribers"},
    {"rate_per_second_data_limit", "rate"},
    {"rate_per_second_event_limit", "event-rate"},
};

void cli_print_limits(const cJSON *json)
{
	const cJSON *usage = cJSON_GetObjectItem(json, "usage");
	const cJSON *maximum = cJSON_GetObjectItem(json, "max_limits");
	struct columns t;

	columns_begin(&t, "name|>used|>limit");
	for (size_t i = 0; i < COUNT(limits); i++) {
		const char *max = cli_field(maximum, limits[i].api);

		columns_addf(&t, "%s", limits[i].name);
		columns_add_members(&t, usage, limits[i].api);
		columns_addf(
		    &t, "%s", *max && strcmp(max, "0") != 0 ? max : "none");
	}
	columns_end(&t);
}

/* Append the operands, each NAME=NUMBER, as a JSON object. */
static int limits_parse(const struct cli *c, struct tally_buf *out)
{
	bool is_given[COUNT(limits)] = {false};
	struct json_writer w;

	json_begin(&w, out);
	for (unsigned i = 0; i < c->n_args; i++) {
		const char *word = c->args[i], *equals = strchrnul(word, '=');
		struct tally_bytes name =
		    tally_bytes(word, (size_t)(equals - word));
		size_t k = 0;
		uint64_t n;

		while (k < COUNT(limits) &&
		       !tally_bytes_eq(name, tally_bytes_str(limits[k].name)))
			k++;
		if (k == COUNT(limits) || !*equals ||
		    !cli_to_number(equals + 1, &n))
			return cli_misuse(c, word,
			    "expected NAME=NUMBER, with a name that 'tally "
			    "limits' lists");
		if (is_given[k])
			return cli_misuse(
			    c, word, "this limit is given more than once");
		is_given[k] = true;
		json_u64(&w, limits[k].api, n);
	}
	json_end(&w);
	return CLI_DONE;
}

int cli_limits(struct cli *c)
{
	struct tally_buf object;
	int status;

	if (!c->n_args)
		return cli_execute(c);
	c->subject = c->tenant;
	tally_buf_init(&object, SIZE_MAX);
	status = limits_parse(c, &object);
	if (!status)
		status = cli_switch(c, "limits_set");
	if (!status) {
		call_put_text(&c->call, "tenant", "default");
		call_put(&c->call, "limits", tally_buf_bytes(&object));
		status = cli_send(c, NULL);
	}
	tally_buf_fini(&object);
	return status || !c->given[CLI_JSON] ? status : cli_print_response(c);
}

/* --- API keys */

/* Print only the secret, so that `tally key create ci >FILE` works with -k. */
void cli_print_secret(const cJSON *json)
{
	(void)puts(cli_field(
	    json, cJSON_HasObjectItem(json, "key") ? "key" : "alias"));
}

void cli_print_keys(const cJSON *json)
{
	columns_print(cJSON_GetObjectItem(json, "keys"),
	    "id|role|state|tenant|prefix|created|expires|last_used|name",
	    "id|role|state|tenant|prefix|created|expires|last_used|key_name");
}

void cli_print_key_usage(const cJSON *json)
{
	if (cJSON_GetArraySize(cJSON_GetObjectItem(json, "keys")))
		cli_print_rows(json);
	else
		(void)fputs("tally: no API key has been used on this node "
			    "since it started\n",
		    stderr);
}

void cli_print_tenants(const cJSON *json)
{
	columns_print(cJSON_GetObjectItem(json, "tenants"),
	    "name|state|>entries|>bytes", "name|state|entries|bytes");
}

void cli_print_key(const cJSON *json)
{
	static const char *const fields[] = {"id", "key_name", "role", "state",
	    "tenant", "prefix", "allow", "created", "expires", "last_used",
	    "revoked"};
	const cJSON *key = cJSON_GetObjectItem(json, "entity");

	for (size_t i = 0; i < COUNT(fields); i++)
		if (cJSON_HasObjectItem(key, fields[i]))
			(void)printf(
			    "%-12s %s\n", fields[i], cli_field(key, fields[i]));
	cli_print_list(key, "aliases", "alias        ");
	(void)putchar('\n');
	cli_print_limits(cJSON_GetObjectItem(key, "usage"));
}

void cli_print_aliases(const cJSON *json)
{
	cli_print_list(json, "aliases", "");
}

/* --- API keys by name. The daemon receives the ID, which its audit trail
 * records, whereas it must withhold any other text as a possible secret. */

struct key_matches {
	unsigned count;
	char id[KEY_ID_DIGITS + 1]; /* of the last one */
	struct tally_buf list;      /* of all, for a message */
};

static void add_match(struct key_matches *m, const cJSON *key)
{
	m->count++;
	(void)snprintf(m->id, sizeof(m->id), "%s", cli_field(key, "id"));
	tally_buf_printf(&m->list, "\n  %s  tenant %s, %s, %s, created %s",
	    m->id, cli_field(key, "tenant"), cli_field(key, "role"),
	    cli_field(key, "state"), cli_field(key, "created"));
}

/* Add the API keys of this name to m. state is NULL for those not revoked. */
static int match_keys(
    struct cli *c, const char *name, const char *state, struct key_matches *m)
{
	const cJSON *key, *keys;
	uint64_t offset = 0;
	int status;

	cli_begin(c, "key_list");
	call_put_number(&c->call, "limit", KEYS_PAGE);
	if (state)
		call_put_text(&c->call, "state", state);
	do {
		call_put_number(&c->call, "offset", offset);
		status = cli_send(c, NULL);
		keys = status ? NULL : cJSON_GetObjectItem(cli_json(c), "keys");
		cJSON_ArrayForEach(key, keys)
		{
			if (strcmp(cli_field(key, "key_name"), name) == 0)
				add_match(m, key);
		}
		offset += KEYS_PAGE;
	} while (cJSON_GetArraySize(keys) == KEYS_PAGE);
	return status;
}

static int refuse_ambiguous(
    struct cli *c, const char *name, const char *problem, struct key_matches *m)
{
	char *text = tally_format("%s; use the ID instead:%.*s", problem,
	    (int)m->list.len, (const char *)m->list.p);
	const int status = cli_fail(c, name, TALLY_EINVAL, text);

	free(text);
	return status;
}

/* Run op, whose operand is the name of an API key, or "all" to revoke all. */
static int run_by_name(struct cli *c, const struct op *op, const char *name)
{
	const bool is_all =
	    !strcmp(op->name, "key_revoke") && !strcmp(name, "all");
	struct key_matches m = {0};
	int status;

	/* "key delete all" could be meant for the stored keys. */
	if (is_all && strcmp(c->verb, "revoke") != 0)
		return cli_misuse(c, NULL,
		    "to revoke every API key, use `tally key revoke all`; to "
		    "delete stored keys, use `tally delete -r`");
	tally_buf_init(&m.list, SIZE_MAX);
	status = match_keys(c, name, NULL, &m);
	if (!status && !m.count && !strcmp(op->name, "key_show"))
		status = match_keys(c, name, "revoked", &m);
	if (!status && is_all && m.count)
		status = refuse_ambiguous(c, name,
		    "this means every API key, but is also the name of one",
		    &m);
	else if (!status && m.count > 1)
		status = refuse_ambiguous(
		    c, name, "several API keys have this name", &m);
	else if (!status && !m.count && !is_all)
		status = cli_fail(c, NULL, TALLY_ENOTFOUND,
		    "no such API key; see `tally key list`");
	tally_buf_fini(&m.list);
	if (status)
		return status;
	cli_begin(c, op->name);
	call_put_text(
	    &c->call, op->schema()->args[0].name, is_all ? name : m.id);
	return cli_execute(c);
}

int cli_key_command(struct cli *c)
{
	const struct op *op = c->call.op;
	const char *operand = call_get(&c->call, op->schema()->args[0].name);
	char *name;
	int status;

	if (tally_has_secret(operand) ||
	    (strlen(operand) == KEY_ID_DIGITS &&
		strspn(operand, "0123456789abcdefABCDEF") == KEY_ID_DIGITS))
		return cli_execute(c);
	name = tally_strdup(operand);
	status = run_by_name(c, op, name);
	free(name);
	return status;
}
