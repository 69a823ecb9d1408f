// SPDX-License-Identifier: Apache-2.0
/* Shell completion. `tally __complete WORD... PARTIAL` prints a line that gives
 * the kind of completion, and then the candidates that begin with PARTIAL:
 *
 *   words  The candidates are complete words.
 *   keys   A candidate that ends with a slash is a directory.
 *   files  There are no candidates; the shell completes file names. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>

#include "wire/path.h"

enum { COMPLETE_KEYS_MAX = 4096 };

#define PLAIN_CHARACTERS                                                       \
	"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

/* Print the first len bytes of word if they begin with partial. */
static void complete_offer(const char *partial, const char *word, size_t len)
{
	if (strlen(partial) <= len &&
	    strncmp(word, partial, strlen(partial)) == 0)
		(void)printf("%.*s\n", (int)len, word);
}

static void complete_choices(const char *partial, const char *choices)
{
	while (choices && *choices) {
		size_t len = strcspn(choices, "|");

		complete_offer(partial, choices, len);
		choices += len + (choices[len] == '|');
	}
}

static void complete_commands(const struct cli *c, const char *partial)
{
	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));) {
		const char *name =
		    c->group ? cli_subcommand(cmd, c->group) : cmd->name;

		if (name)
			complete_offer(partial, name, strcspn(name, " "));
	}
	if (c->shorthand && c->group)
		complete_choices(
		    partial, "get|set|list|delete|import|export|apply|mirror");
	else if (!c->group && !c->given[CLI_HELP])
		complete_choices(partial, "cache|help");
	else if (!c->group)
		complete_choices(partial, "all");
}

static void complete_options(const struct cli *c, const char *partial)
{
	uint64_t opts = c->cmd ? cli_options(c->cmd) : CLI_GLOBAL;
	const struct op_arg *arg = NULL;
	char name[CALL_NAME_MAX];

	for (unsigned id = 0; id < CLI_OPTS; id++) {
		(void)snprintf(name, sizeof(name), "--%s", cli_opts[id].name);
		if (opts & CLI_BIT(id) && !c->given[id])
			complete_choices(partial, name);
	}
	while (c->cmd && !c->cmd->operands &&
	       (arg = call_next_option(&c->call, arg)))
		complete_choices(partial, call_arg_name(arg, name));
}

/* Send c->call with a short deadline. Return the array of this name,
 * or NULL. */
static const cJSON *complete_fetch(struct cli *c, const char *list)
{
	c->number[CLI_TIMEOUT] = 1;
	if (cli_open(c) || cli_request(c, NULL))
		return NULL;
	return cJSON_GetObjectItem(cli_json(c), list);
}

/* Offer the ID of each item in a list, and its member that holds a name. */
static void complete_names(struct cli *c, const char *partial,
    const char *op_name, const char *list, const char *member)
{
	const cJSON *item, *items;

	cli_begin(c, op_name);
	items = complete_fetch(c, list);
	cJSON_ArrayForEach(item, items)
	{
		const char *name = cli_field(item, member);

		complete_choices(partial, cli_field(item, "id"));
		/* The shell does not quote these, and clients choose them. */
		if (*name && !name[strspn(name, PLAIN_CHARACTERS)])
			complete_choices(partial, name);
	}
}

/* Offer the entries of the directory that partial is in. */
static void complete_keys(struct cli *c, const char *partial)
{
	const char *slash = strrchr(partial, '/');
	const size_t dir_len = slash ? (size_t)(slash - partial) : 0;
	const cJSON *item, *items;
	enum tally_space space;
	struct tally_bytes dir;

	if (slash == partial) {
		complete_choices(partial, "/blobs/|/cache/|/keys/");
		return;
	}
	if (tally_name_parse(tally_bytes(partial, dir_len), c->shorthand,
		&space, &dir, NULL))
		return;
	if (c->call.op && c->call.op->space == TALLY_SPACE_EVENTS)
		space = TALLY_SPACE_EVENTS;
	cli_begin(c, "fs_list");
	call_put(&c->call, "path", dir);
	call_put_number(&c->call, "limit", COMPLETE_KEYS_MAX);
	cli_put_space(c, space);
	items = complete_fetch(c, "entries");
	cJSON_ArrayForEach(item, items)
	{
		char key[2 * TALLY_PATH_MAX];

		(void)snprintf(key, sizeof(key), "%.*s%s%s",
		    slash ? (int)dir_len + 1 : 0, partial,
		    cli_field(item, "name"),
		    cli_field_is(item, "type", "dir") ? "/" : "");
		/* The shell would not accept the full name
		 * of an ambiguous one. */
		if (!strchr(key, '\n') &&
		    !tally_name_parse(
			tally_bytes_str(key), 0, &space, &dir, NULL))
			complete_offer(partial, key, strlen(key));
	}
}

/* After `tally blob`, the second operand of get and set is a local file. */
static bool expects_blob_file(const struct cli *c)
{
	return c->shorthand == TALLY_SPACE_BLOBS && c->n_args == 1 &&
	       (c->cmd->run == cli_get || c->cmd->run == cli_set);
}

static void complete_operand(struct cli *c, const char *partial)
{
	const char *kinds = c->cmd->complete ? c->cmd->complete : "";
	int kind = c->n_args < strlen(kinds) ? kinds[c->n_args] : 0;
	const struct op_arg *arg =
	    c->cmd->operands ? NULL : call_next_operand(&c->call, NULL);

	for (unsigned i = 0; arg && i < c->n_args; i++)
		arg = call_next_operand(&c->call, arg);
	if (kind == 'n' ||
	    (arg && (arg->flags & ARG_TARGET || call_is_name(c->call.op, arg))))
		kind = 'k';
	if (c->tail || expects_blob_file(c))
		kind = 'f';
	if (kind == 'k')
		(void)puts("keys");
	else
		(void)puts(kind == 'f' ? "files" : "words");
	if (kind == 'k') {
		complete_keys(c, partial);
	} else if (kind == 'm') {
		complete_names(c, partial, "cluster", "members", "name");
	} else if (kind == 'a') {
		complete_names(c, partial, "key_list", "keys", "key_name");
	} else if (kind == 'b') {
		complete_choices(partial, "latest");
		complete_names(c, partial, "backup_list", "backups", "label");
	} else if (arg) {
		complete_choices(partial, arg->choices);
	}
}

/* If option takes a value, complete that value and return true. */
static bool complete_value(
    const struct cli *c, const char *option, const char *partial)
{
	enum cli_opt_id id = cli_find_option(c, option);
	const struct op_arg *arg = NULL;

	if (c->tail || *option != '-')
		return false;
	if (c->cmd && !c->cmd->operands)
		arg = call_find_option(&c->call, tally_bytes_str(option));
	if (id < CLI_OPTS ? cli_opts[id].kind == CLI_FLAG
			  : !arg || arg->type == ARG_BOOL)
		return false;
	(void)puts(
	    id < CLI_OPTS && cli_opts[id].kind == CLI_FILE ? "files" : "words");
	complete_choices(partial, arg ? arg->choices : NULL);
	return true;
}

int cli_complete(int argc, char **argv)
{
	const char *partial = argc > 1 ? argv[argc - 1] : "";
	const char *previous = argc > 2 ? argv[argc - 2] : "";
	const char *equals = strchr(partial, '=');
	struct tally_errmsg msg;
	struct cli c;
	int err = cli_scan(&c, argc - 1, argv, &msg);
	bool is_value =
	    (equals && complete_value(&c, partial, equals + 1)) ||
	    (!strchr(previous, '=') && complete_value(&c, previous, partial));

	if (!is_value && !err) {
		if (c.cmd && (c.tail || *partial != '-')) {
			complete_operand(&c, partial);
		} else {
			(void)puts("words");
			(*partial == '-' ? complete_options
					 : complete_commands)(&c, partial);
		}
	}
	cli_fini(&c);
	return CLI_DONE;
}
