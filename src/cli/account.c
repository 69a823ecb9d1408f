// SPDX-License-Identifier: Apache-2.0
/* The commands for API keys and tenant limits. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>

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

	(void)printf("%-12s %16s %16s\n", "", "used", "limit");
	for (size_t i = 0; i < COUNT(limits); i++) {
		const char *used = cli_field(usage, limits[i].api);
		const char *max = cli_field(maximum, limits[i].api);

		(void)printf("%-12s %16s %16s\n", limits[i].name,
		    *used ? used : "-",
		    *max && strcmp(max, "0") != 0 ? max : "none");
	}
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
	static const char *const fields[] = {"id", "role", "state", "tenant",
	    "prefix", "created", "expires", "last_used", "key_name"};
	const cJSON *key;

	cJSON_ArrayForEach(key, cJSON_GetObjectItem(json, "keys"))
	{
		for (size_t i = 0; i < COUNT(fields); i++) {
			const char *text = cli_field(key, fields[i]);

			(void)printf("%s%s", i ? "  " : "", *text ? text : "-");
		}
		(void)putchar('\n');
	}
}

void cli_print_tenants(const cJSON *json)
{
	const cJSON *tenant;

	cJSON_ArrayForEach(tenant, cJSON_GetObjectItem(json, "tenants"))
	{
		(void)printf("%-20s %-8s %10s entries %14s bytes\n",
		    cli_field(tenant, "name"), cli_field(tenant, "state"),
		    cli_field(tenant, "entries"), cli_field(tenant, "bytes"));
	}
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
	cli_print_limits(cJSON_GetObjectItem(key, "usage"));
}

void cli_print_aliases(const cJSON *json)
{
	cli_print_list(json, "aliases", "");
}
