// SPDX-License-Identifier: Apache-2.0
/* The commands that inspect and configure one node. */
#include <config.h>

#include "cli/cli.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

void cli_print_node(const cJSON *json)
{
	cJSON *copy = cJSON_Duplicate(json, true);

	if (cJSON_HasObjectItem(json, "leader") && !cli_leader(json))
		(void)cJSON_ReplaceItemInObject(
		    copy, "leader", cJSON_CreateString("none"));
	cli_print_flat(copy);
	cJSON_Delete(copy);
}

int cli_ping(struct cli *c)
{
	tally_nsec begin = tally_clock_mono_ns();
	int status = cli_execute(c);

	if (!status && !c->given[CLI_JSON])
		(void)printf("answered in %.3f ms\n",
		    (double)(tally_clock_mono_ns() - begin) / NS_PER_MS);
	return status;
}

int cli_health(struct cli *c)
{
	int status = cli_send(c, &(struct tally_request){.once = true});

	if (status == CLI_REFUSED && c->response.status >= 500)
		return CLI_UNREACHED;
	if (status || c->given[CLI_JSON])
		return status ? status : cli_print_response(c);
	(void)puts("ready");
	return CLI_DONE;
}

/* Replace each {"value":V,"source":S} below json with the string "V  (S)". */
static void config_summarize(cJSON *json)
{
	for (cJSON *item = json->child, *next; item; item = next) {
		const cJSON *value = cJSON_GetObjectItem(item, "value");
		char *printed, *text;

		next = item->next;
		if (!value ||
		    !cJSON_IsString(cJSON_GetObjectItem(item, "source"))) {
			config_summarize(item);
			continue;
		}
		printed = cJSON_PrintUnformatted(value);
		text = tally_format("%s  (%s)",
		    cJSON_IsString(value) ? value->valuestring : printed,
		    cli_field(item, "source"));
		(void)cJSON_ReplaceItemInObjectCaseSensitive(
		    json, item->string, cJSON_CreateString(text));
		cJSON_free(printed);
		free(text);
	}
}

void cli_print_config(const cJSON *json)
{
	cJSON *copy = cJSON_Duplicate(json, true);

	if (copy)
		config_summarize(copy);
	cli_print_flat(copy);
	cJSON_Delete(copy);
}

static int config_show(struct cli *c)
{
	const int status = cli_send(c, NULL);
	const cJSON *setting;

	if (status)
		return status;
	setting = cJSON_GetObjectItemCaseSensitive(cli_json(c), c->args[0]);
	if (!setting)
		return cli_fail(c, c->args[0], TALLY_ENOTFOUND,
		    "no such setting; `tally config` lists them");
	if (c->given[CLI_JSON])
		cli_print_json(setting);
	else
		cli_print_value(cJSON_GetObjectItem(setting, "value"));
	return CLI_DONE;
}

int cli_config(struct cli *c)
{
	const struct tally_bytes verb = tally_bytes_str(c->verb);
	int status;

	if (c->n_args < 2 && op_choice("set|put", verb) >= 0)
		return cli_misuse(c, c->args[0], "expected SETTING and VALUE");
	if (c->n_args < 2)
		return c->n_args ? config_show(c) : cli_execute(c);
	if (op_choice("get|list|ls", verb) >= 0)
		return cli_misuse(c, c->args[1], "unexpected operand");
	status = cli_switch(c, "config_set");
	if (status)
		return status;
	call_put_text(&c->call, "name", c->args[0]);
	call_put_text(&c->call, "value", c->args[1]);
	c->subject = NULL; /* the daemon's errors name the setting */
	status = cli_send(c, NULL);
	return status || !c->given[CLI_JSON] ? status : cli_print_response(c);
}

void cli_print_reload(const cJSON *json)
{
	cli_print_list(json, "changed", "changed          ");
	cli_print_list(json, "needs_restart", "needs a restart  ");
}

int cli_breaker(struct cli *c)
{
	if (c->n_args && strcmp(c->args[0], "trip") == 0)
		return cli_run_as(c, "breaker_trip", 1, cli_print_rows);
	if (c->n_args && strcmp(c->args[0], "reset") == 0)
		return cli_run_as(c, "breaker_reset", 1, cli_print_rows);
	return cli_run_as(c, "breaker_status", 0, cli_print_rows);
}

int cli_debug(struct cli *c)
{
	if (strcmp(c->args[0], "connections") == 0)
		return cli_run_as(c, "debug_connections", 1, cli_print_rows);
	if (strcmp(c->args[0], "memory") == 0)
		return cli_run_as(c, "debug_memory", 1, NULL);
	if (strcmp(c->args[0], "threads") == 0)
		return cli_run_as(c, "debug_threads", 1, cli_print_rows);
	if (strcmp(c->args[0], "usage") == 0)
		return cli_run_as(c, "key_usage", 1, cli_print_key_usage);
	return cli_misuse(
	    c, c->args[0], "expected connections, memory, threads or usage");
}

int cli_gc(struct cli *c)
{
	if (!c->n_args)
		return cli_run_as(c, "gc", 0, NULL);
	if (strcmp(c->args[0], "log") == 0)
		return cli_run_as(c, "log_truncate", 1, NULL);
	return cli_misuse(c, c->args[0], "expected log");
}
