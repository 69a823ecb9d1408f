// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"

#include <inttypes.h>
#include <string.h>

#include "wire/text.h"

enum { KEY_BODY_MAX = 8192 };

static void key_put(struct tally_buf *b, const char *name, const char *value)
{
	if (!value)
		return;
	tally_buf_str(b, b->len > 1 ? "," : "");
	tally_json_member(b, name, tally_bytes_str(value));
}

static int key_post(struct cli *c, const char *target, struct tally_buf *body)
{
	int status;

	tally_buf_str(body, "}");
	status = cli_call(c, c->args[0],
	    &(struct tally_request){.method = "POST",
		.target = target,
		.body = tally_buf_bytes(body)});
	tally_buf_fini(body);
	return status;
}

/* One member of the answer on a line of its own. */
static int key_print(struct cli *c, int status, const char *member)
{
	const char *text;
	cJSON *json;

	if (status != CLI_DONE || c->given[CLI_JSON])
		return status == CLI_DONE ? cli_print_answer(c) : status;
	json = cli_answer_json(c, &status);
	text = cJSON_GetStringValue(cJSON_GetObjectItem(json, member));
	if (text)
		(void)puts(text);
	cJSON_Delete(json);
	return status;
}

/* "A,B" as ["A","B"]. */
static void key_put_list(
    struct tally_buf *b, const char *name, const char *value)
{
	const char *sep = "[";

	if (!value)
		return;
	tally_buf_printf(b, ",\"%s\":", name);
	for (size_t n; *value; value += n + (value[n] == ',')) {
		n = strcspn(value, ",");
		tally_buf_str(b, sep);
		tally_json_string(b, tally_bytes(value, n));
		sep = ",";
	}
	tally_buf_str(b, "]");
}

/* Only the key itself, so that `tally key create ci >file` makes a KEYFILE. */
int cli_key_create(struct cli *c)
{
	struct tally_buf b;

	tally_buf_init(&b, KEY_BODY_MAX);
	tally_buf_str(&b, "{");
	key_put(&b, "key_name", c->args[0]);
	key_put(&b, "tenant", c->given[CLI_TENANT]);
	key_put(&b, "role", c->given[CLI_ROLE]);
	key_put(&b, "prefix", c->given[CLI_PREFIX]);
	if (c->given[CLI_TTL])
		tally_buf_printf(&b, ",\"ttl\":%" PRIu64, c->number[CLI_TTL]);
	key_put_list(&b, "allow", c->given[CLI_ALLOW]);
	return key_print(
	    c, key_post(c, "/db/api/v1/admin/api/create", &b), "key");
}

static void print_keys(const struct cli *c, const cJSON *json)
{
	static const char *const fields[] = {
	    "id", "role", "tenant", "prefix", "created", "expires", "key_name"};
	const cJSON *key;
	char buf[32];

	(void)c;
	cJSON_ArrayForEach(key, cJSON_GetObjectItem(json, "keys"))
	{
		for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]);
		     i++) {
			const char *text =
			    cli_scalar(cJSON_GetObjectItem(key, fields[i]), buf,
				sizeof(buf));

			(void)printf("%s%s", i ? "  " : "", *text ? text : "-");
		}
		(void)putchar('\n');
	}
}

int cli_key_list(struct cli *c)
{
	return cli_show(c, "/db/api/v1/admin/api/list", print_keys);
}

static int key_post_id(struct cli *c, const char *target, const char *member)
{
	struct tally_buf b;

	tally_buf_init(&b, KEY_BODY_MAX);
	tally_buf_str(&b, "{");
	key_put(&b, member, c->args[0]);
	return key_post(c, target, &b);
}

static void print_entity(const struct cli *c, const cJSON *entity)
{
	static const char *const fields[] = {"id", "key_name", "role", "tenant",
	    "prefix", "allow", "created", "expires"};
	const cJSON *aliases = cJSON_GetObjectItem(entity, "aliases");
	const cJSON *one;
	char buf[32];

	for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++) {
		const cJSON *v = cJSON_GetObjectItem(entity, fields[i]);

		if (v)
			(void)printf("%-12s %s\n", fields[i],
			    cli_scalar(v, buf, sizeof(buf)));
	}
	cJSON_ArrayForEach(one, aliases)
	{
		(void)printf(
		    "%-12s %s\n", "alias", cli_scalar(one, buf, sizeof(buf)));
	}
	cli_print_limits(c, cJSON_GetObjectItem(entity, "usage"));
}

int cli_key_show(struct cli *c)
{
	int status =
	    key_post_id(c, "/db/api/v1/admin/insight/entity", "api_key");
	cJSON *json;

	if (status != CLI_DONE || c->given[CLI_JSON])
		return status == CLI_DONE ? cli_print_answer(c) : status;
	json = cli_answer_json(c, &status);
	print_entity(c, cJSON_GetObjectItem(json, "entity"));
	cJSON_Delete(json);
	return status;
}

int cli_alias_create(struct cli *c)
{
	return key_print(c,
	    cli_call(c, NULL,
		&(struct tally_request){
		    .method = "POST", .target = "/db/api/v1/alias/set"}),
	    "alias");
}

static void print_aliases(const struct cli *c, const cJSON *json)
{
	const cJSON *one;

	(void)c;
	cJSON_ArrayForEach(one, cJSON_GetObjectItem(json, "aliases"))
	{
		(void)puts(cJSON_GetStringValue(one));
	}
}

int cli_alias_list(struct cli *c)
{
	return cli_show(c, "/db/api/v1/alias/list", print_aliases);
}

int cli_alias_revoke(struct cli *c)
{
	return key_post_id(c, "/db/api/v1/alias/delete", "alias");
}

int cli_key_revoke(struct cli *c)
{
	return key_post_id(c, "/db/api/v1/admin/api/delete", "key");
}
