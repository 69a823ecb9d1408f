// SPDX-License-Identifier: Apache-2.0
/* The commands for API keys and tenants. */
#include <config.h>

#include "cli/columns.h"

#include <inttypes.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/redact.h"
#include "cli/backup/restore.h"
#include "wire/record/api_key.h"
#include "wire/api/units.h"

enum { KEY_ID_DIGITS = 2 * APIKEY_ID_LEN, KEYS_PAGE = 10000 };

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))

/* --- limits */

static const struct {
	const char *api, *name;
	bool (*parse)(const char *text, uint64_t *out);
} limits[] = {
    {"bytes_on_disk", "bytes", units_parse_bytes},
    {"churn_bytes", "churn", units_parse_bytes},
    {"entries", "entries", cli_to_number},
    {"bytes_in_memory", "cache", units_parse_bytes},
    {"events_emitted", "events", cli_to_number},
    {"subscribers", "subscribers", cli_to_number},
    {"rate_per_second_data_limit", "rate", cli_to_number},
    {"rate_per_second_event_limit", "event-rate", cli_to_number},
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
		    !limits[k].parse(equals + 1, &n))
			return cli_misuse(c, word,
			    "expected NAME=NUMBER, with a name that 'tally limits' lists");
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
	struct tally_buf object = tally_buf(SIZE_MAX);
	int status;

	if (!c->n_args)
		return cli_execute(c);
	c->subject = c->tenant;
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

/* --- clear */

/* since is the revision before, or empty if there is no history. */
static void print_cleared(struct cli *c, const char *tenant, const char *since)
{
	const cJSON *json = cli_json(c);
	char *undo;

	(void)printf("deleted %s entries\n", cli_field(json, "deleted"));
	if (!*since || cli_field_is(json, "deleted", "0"))
		return;
	(void)puts(
	    "keys and blobs can be reverted while the history retains them");
	undo = tally_format("tally revert --since %s --until %s -t %s --yes",
	    since, cli_field(json, "revision"), tenant);
	cli_print_undo(c, undo);
	free(undo);
}

int cli_clear(struct cli *c)
{
	char *tenant, since[CLI_FIELD_MAX] = "";
	int status;

	if (!c->given[CLI_YES])
		return cli_misuse(c, c->subject,
		    "this deletes all of the tenant's data; add --yes to confirm");
	if (c->given[CLI_JSON])
		return cli_execute(c);
	c->subject = tenant = tally_strdup(call_get(&c->call, "tenant"));
	/* The deletion takes several revisions, and reports only the last. An
	 * unreadable history must not prevent it. */
	cli_begin(c, "history_status");
	if (!cli_request(c, NULL) && cli_flag(cli_json(c), "enabled"))
		(void)snprintf(since, sizeof(since), "%s",
		    cli_field(cli_json(c), "revision"));
	cli_begin(c, "tenant_clear");
	call_put_text(&c->call, "tenant", tenant);
	status = cli_send(c, NULL);
	if (!status)
		print_cleared(c, tenant, since);
	c->subject = NULL;
	free(tenant);
	return status;
}

/* --- API keys */

/* Replace the names in --owner with this host's numbers. */
static int resolve_owner(struct cli *c, const char *owner)
{
	uint64_t uid = UINT64_MAX, gid = UINT64_MAX;
	const int status = cli_parse_owner(c, owner, &uid, &gid);
	char text[48];

	if (status)
		return status;
	if (uid == UINT64_MAX)
		return cli_misuse(c, owner, "expected USER or USER:GROUP");
	if (gid == UINT64_MAX) {
		const struct passwd *user = getpwuid((uid_t)uid);

		gid = user ? user->pw_gid : uid;
	}
	(void)snprintf(text, sizeof(text), "%" PRIu64 ":%" PRIu64, uid, gid);
	call_put_text(&c->call, "owner", text);
	return CLI_DONE;
}

int cli_key_create(struct cli *c)
{
	const char *owner = call_get(&c->call, "owner");
	int status = owner ? resolve_owner(c, owner) : CLI_DONE;
	const char *prefix = call_get(&c->call, "prefix");

	if (!status)
		status = cli_execute(c);
	if (!status && owner && !prefix)
		(void)fputs(
		    "tally: note: without --prefix, the key writes only where the modes allow its owner; "
		    "give it a directory with `tally mkdir DIR` and `tally chown USER DIR`\n",
		    stderr);
	if (!status && prefix && *prefix && prefix[strlen(prefix) - 1] != '/')
		(void)fprintf(stderr,
		    "tally: warning: the prefix does not end in a slash, "
		    "so the API key also reaches names such as \"%s2\"\n",
		    prefix);
	return status;
}

static bool is_of_given_tenant(const struct cli *c, const cJSON *key)
{
	return !c->given[CLI_TENANT] ||
	       cli_field_is(key, "tenant", c->given[CLI_TENANT]);
}

int cli_key_list(struct cli *c)
{
	cJSON *json, *keys;
	int status;

	if (!c->given[CLI_TENANT])
		return cli_execute(c);
	if (call_get(&c->call, "offset") || call_get(&c->call, "limit"))
		return cli_misuse(
		    c, NULL, "--tenant conflicts with --offset and --limit");
	if ((status = cli_send(c, NULL)))
		return status;
	json = cJSON_Duplicate(cli_json(c), true);
	keys = cJSON_GetObjectItem(json, "keys");
	for (cJSON *key = keys ? keys->child : NULL, *next; key; key = next) {
		next = key->next;
		if (!is_of_given_tenant(c, key))
			cJSON_Delete(cJSON_DetachItemViaPointer(keys, key));
	}
	if (!c->given[CLI_JSON] && isatty(STDOUT_FILENO))
		cli_escape_json(json);
	if (!json)
		status = cli_fail(c, NULL, TALLY_EIO, "invalid response");
	else if (c->given[CLI_JSON])
		cli_print_json(json);
	else
		cli_print_keys(json);
	cJSON_Delete(json);
	return status;
}

/* Print only the secret, so that `tally key create ci >FILE` works with -k. */
void cli_print_secret(const cJSON *json)
{
	(void)puts(cli_field(
	    json, cJSON_HasObjectItem(json, "key") ? "key" : "alias"));
}

void cli_print_keys(const cJSON *json)
{
	columns_print(cJSON_GetObjectItem(json, "keys"),
	    "id|role|state|tenant|prefix|owner|backups|created|expires|last_"
	    "used|name",
	    "id|role|state|tenant|prefix|owner|backups|created|expires|last_"
	    "used|key_name");
}

void cli_print_key_usage(const cJSON *json)
{
	if (cJSON_GetArraySize(cJSON_GetObjectItem(json, "keys")))
		cli_print_rows(json);
	else
		(void)fputs(
		    "tally: no API key has been used on this node since it started\n",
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
	    "tenant", "prefix", "owner", "backups", "allow", "created",
	    "expires", "last_used", "revoked"};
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

/* Return true if name is that of key, as it was given or as it is listed. */
static bool has_name(const cJSON *key, const char *name)
{
	const struct tally_bytes wanted = tally_bytes_str(name);
	struct tally_buf given = tally_buf(SIZE_MAX),
			 listed = tally_buf(SIZE_MAX);
	bool is_equal;

	(void)cli_json_member(key, "key_name", &given);
	cli_escape(tally_buf_bytes(&given), &listed);
	is_equal = tally_bytes_eq(wanted, tally_buf_bytes(&given)) ||
		   tally_bytes_eq(wanted, tally_buf_bytes(&listed));
	tally_buf_fini(&given);
	tally_buf_fini(&listed);
	return is_equal;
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
			if (has_name(key, name) && is_of_given_tenant(c, key))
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
		    "to revoke every API key, use `tally key revoke all`; "
		    "to delete stored keys, use `tally delete -r`");
	if (is_all && c->given[CLI_TENANT])
		return cli_misuse(c, NULL,
		    "--tenant applies only to the name of an API key, not to all");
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
		return c->given[CLI_TENANT]
			   ? cli_misuse(c, NULL,
				 "--tenant applies only to the name of an API key")
			   : cli_execute(c);
	name = tally_strdup(operand);
	status = run_by_name(c, op, name);
	free(name);
	return status;
}
