// SPDX-License-Identifier: Apache-2.0
/* Parsing of the command line. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"

struct args {
	struct cli *c;
	char **argv;
	char **next, **end; /* the remaining words */
	struct tally_errmsg *msg;
	bool has_argument;   /* an option has been stored in c->call */
	const char *implied; /* by an alias, and not yet parsed; or NULL */
};

static const char *args_take(struct args *a)
{
	return a->next < a->end ? *a->next++ : NULL;
}

bool cli_to_number(const char *text, uint64_t *out)
{
	return call_parse_number(text, false, out);
}

void cli_call_init(struct call *call, const struct cli_cmd *cmd)
{
	call_init(call, op_find(cmd->op));
	call->omit = cmd->omit;
	call->require = cmd->require;
	if (cmd->verb)
		call_put_text(call, "verb", cmd->verb);
}

/* --- options */

/* Return true if word is "--NAME" or "--NAME=VALUE". */
static bool args_names_option(const char *word, const char *name)
{
	return tally_bytes_eq(tally_bytes_str(name),
	    tally_bytes(word + 2, strcspn(word + 2, "=")));
}

enum cli_opt_id cli_find_option(const struct cli *c, const char *word)
{
	uint64_t known = CLI_GLOBAL | (c->cmd ? cli_options(c->cmd) : 0);
	enum cli_opt_id id = 0;

	for (; id < CLI_OPTS; id++) {
		const struct cli_opt *opt = &cli_opts[id];

		if (!(known & CLI_BIT(id)) || word[0] != '-' || !word[1])
			continue;
		if (word[1] == '-' ? args_names_option(word, opt->name)
				   : word[1] == opt->letter && !word[2])
			break;
	}
	return id;
}

/* Store an option. value is the text attached to it, or NULL. */
static int args_store(struct args *a, enum cli_opt_id id, const char *value)
{
	const struct cli_opt *opt = &cli_opts[id];
	bool is_duration = opt->kind == CLI_DURATION;
	struct cli *c = a->c;

	if (opt->kind == CLI_FLAG && value)
		return tally_fail(
		    a->msg, TALLY_EINVAL, "--%s takes no value", opt->name);
	if (opt->kind != CLI_FLAG && !value)
		value = args_take(a);
	if (opt->kind != CLI_FLAG && (!value || !*value))
		return tally_fail(
		    a->msg, TALLY_EINVAL, "--%s requires a value", opt->name);
	/* A wrapper may add the connection to a printed command that has it. */
	if (c->given[id] &&
	    !(id <= CLI_TENANT && value && strcmp(c->given[id], value) == 0))
		return tally_fail(a->msg, TALLY_EINVAL,
		    "--%s is given more than once", opt->name);
	c->given[id] = value ? value : "";
	if ((is_duration || opt->kind == CLI_NUMBER) &&
	    !call_parse_number(c->given[id], is_duration, &c->number[id]))
		return tally_fail(a->msg, TALLY_EINVAL,
		    "invalid --%s '%s': expected %s", opt->name, c->given[id],
		    is_duration ? "a duration such as 90, 15m, 12h or 30d"
				: "a decimal integer");
	return 0;
}

/* Fail for an option that does not exist. It is one of those in word. */
static int args_unknown_option(
    struct args *a, const char *option, const char *word)
{
	const int len = (int)strcspn(option, "=");
	const char *advice = cli_foreign_option(a->c->cmd, word);
	char nearest[CALL_NAME_MAX];

	if (advice)
		return tally_fail(a->msg, TALLY_EINVAL,
		    "unknown option %.*s; %s", (int)strcspn(word, "="), word,
		    advice);
	if ((advice = cli_foreign_option(a->c->cmd, option)))
		return tally_fail(a->msg, TALLY_EINVAL, "unknown option %s; %s",
		    option, advice);
	if (option[1] == '-' && cli_nearest_option(a->c, option, nearest))
		return tally_fail(a->msg, TALLY_EINVAL,
		    "unknown option %.*s; did you mean %s?", len, option,
		    nearest);
	return tally_fail(
	    a->msg, TALLY_EINVAL, "unknown option %.*s", len, option);
}

/* Parse --name, --name VALUE or --name=VALUE. */
static int args_long_option(struct args *a, const char *word)
{
	enum cli_opt_id id = cli_find_option(a->c, word);
	const char *equals = strchr(word, '=');
	struct tally_bytes words[2] = {tally_bytes_str(word)};
	const bool has_call = a->c->cmd && !a->c->cmd->operands;
	size_t count = 1, used = 0;
	int err;

	if (id < CLI_OPTS)
		return args_store(a, id, equals ? equals + 1 : NULL);
	if (args_names_option(word, cli_opts[CLI_KEY_FILE].name))
		return tally_fail(a->msg, TALLY_EINVAL,
		    "%.*s is for an encryption key, and must follow a command that reads backups; "
		    "for an API key, use --api-key-file",
		    (int)strcspn(word, "="), word);
	if (!has_call || !call_find_option(&a->c->call, words[0]))
		return args_unknown_option(a, word, word);
	if (a->next < a->end)
		words[count++] = tally_bytes_str(*a->next);
	err = call_parse_option(&a->c->call, words, count, &used, a->msg);
	a->next += used - 1;
	a->has_argument = true;
	return err;
}

/* Parse -x, -xy, -xVALUE or -x VALUE. */
static int args_short_options(struct args *a, const char *word)
{
	int err = 0;

	for (const char *letters = word + 1; *letters && !err; letters++) {
		const char option[] = {'-', *letters, 0};
		enum cli_opt_id id = cli_find_option(a->c, option);

		/* As in git-log(1). Elsewhere, -n is --no-wait. */
		if (*letters == 'n' && a->c->cmd &&
		    a->c->cmd->run == cli_history)
			id = CLI_LIMIT;
		/* This may be an argument of the operation instead. */
		if (id == CLI_OPTS && strcmp(word, "-y") == 0)
			return args_long_option(a, "--yes");
		if (id == CLI_OPTS)
			return args_unknown_option(a, option, word);
		if (cli_opts[id].kind != CLI_FLAG)
			return args_store(
			    a, id, letters[1] ? letters + 1 : NULL);
		err = args_store(a, id, NULL);
	}
	return err;
}

int cli_check_options(
    const struct cli *c, uint64_t allowed, struct tally_errmsg *msg)
{
	for (unsigned id = 0; id < CLI_OPTS; id++) {
		const struct cli_opt *opt = &cli_opts[id];
		char letter[8] = "";

		if (!c->given[id] || allowed & CLI_BIT(id))
			continue;
		if (opt->letter)
			(void)snprintf(
			    letter, sizeof(letter), " (-%c)", opt->letter);
		return tally_fail(msg, TALLY_EINVAL,
		    "--%s%s does not apply to this command", opt->name, letter);
	}
	return 0;
}

/* --- command names and operands */

static bool args_is_group(const char *word)
{
	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));)
		if (cli_subcommand(cmd, word))
			return true;
	return false;
}

static int args_unknown_command(struct args *a, const char *word)
{
	const struct tally_bytes nearest =
	    cli_nearest_command(a->c->group, word);

	if (!nearest.len && a->c->group && strcmp(a->c->group, "backup") == 0)
		return tally_fail(a->msg, TALLY_EINVAL,
		    "unknown command '%s'; "
		    "use 'tally backup create [LABEL]', and then for a file 'tally backup download latest FILE'",
		    word);
	if (!nearest.len)
		return tally_fail(
		    a->msg, TALLY_EINVAL, "unknown command '%s'", word);
	return tally_fail(a->msg, TALLY_EINVAL,
	    "unknown command '%s'; did you mean '%.*s'?", word,
	    (int)nearest.len, (const char *)nearest.p);
}

/* Return the namespace that word selects before a command, or 0. */
static enum tally_space args_shorthand(const char *word)
{
	if (strcmp(word, "blob") == 0)
		return TALLY_SPACE_BLOBS;
	return strcmp(word, "cache") == 0 ? TALLY_SPACE_CACHE : 0;
}

/* Parse the first or second word of the command name. */
static int args_command(struct args *a, const char *word)
{
	struct cli *c = a->c;

	if (c->lists_all || c->given[CLI_VERSION])
		return tally_fail(
		    a->msg, TALLY_EINVAL, "unexpected operand '%s'", word);
	if (op_choice("apikey|api-key", tally_bytes_str(word)) >= 0)
		word = "key";
	c->cmd = cli_find_command(c->group, word, &a->implied);
	if (!c->cmd && c->group && args_shorthand(c->group)) {
		c->group = NULL;
		c->cmd = cli_find_command(NULL, word, &a->implied);
	}
	if (c->cmd) {
		c->verb = word;
		if (c->cmd->op)
			cli_call_init(&c->call, c->cmd);
	} else if (c->group) {
		return args_unknown_command(a, word);
	} else if (!c->shorthand && args_shorthand(word)) {
		c->shorthand = args_shorthand(word);
		c->group = word;
	} else if (!c->given[CLI_HELP] && strcmp(word, "help") == 0) {
		c->given[CLI_HELP] = "";
	} else if (strcmp(word, "version") == 0) {
		c->given[CLI_VERSION] = "";
	} else if (c->given[CLI_HELP] && strcmp(word, "all") == 0) {
		c->lists_all = true;
	} else if (args_is_group(word)) {
		c->group = word;
	} else {
		return args_unknown_command(a, word);
	}
	return 0;
}

static bool args_has_tail(const struct args *a)
{
	for (char **word = a->next; word < a->end; word++)
		if (strcmp(*word, "--") == 0)
			return a->c->cmd->has_tail;
	return false;
}

/* Switch to a subcommand of a command that also has operands of its own. In
 * "lock list -- COMMAND", list is the name of a lock. */
static bool args_subcommand(struct args *a, const char *word)
{
	struct cli *c = a->c;
	const struct cli_cmd *cmd;

	if (c->n_args || a->has_argument || args_has_tail(a) ||
	    !(cmd = cli_find_command(c->cmd->name, word, &a->implied)))
		return false;
	call_fini(&c->call);
	c->cmd = cmd;
	c->verb = word;
	cli_call_init(&c->call, cmd);
	return true;
}

/* Return true if the next operand is data, and may therefore look like a short
 * option. */
static bool args_expects_value(const struct cli *c)
{
	const struct op_arg *arg = NULL;

	if (!c->cmd || c->cmd->operands || !c->n_args)
		return false;
	while ((arg = call_next_operand(&c->call, arg)))
		if (arg->type == ARG_VALUE || arg->type == ARG_I64 ||
		    arg->type == ARG_JSON)
			return true;
	return false;
}

/* Return true if the command takes any number of names,
 * as rm(1) and cat(1) do. */
static bool args_repeats(const struct cli *c)
{
	if (c->cmd->run == cli_get)
		return strcmp(c->verb, "cat") == 0;
	return c->cmd->run == cli_delete;
}

/* Begin the program to run at the last word, which no "--" precedes. Someone
 * who writes `tally lock break deploy` does not want deploy to be run. */
static int args_begin_tail(struct args *a)
{
	static const char verbs[] =
	    "abort|acquire|add|break|cancel|check|clean|cleanup|clear|close|"
	    "create|del|delete|describe|destroy|drop|end|evict|exec|expire|"
	    "extend|force|force-release|force-unlock|free|get|help|hold|holder|"
	    "holders|info|inspect|kill|list|lock|ls|open|owner|prune|purge|"
	    "query|refresh|release|remove|renew|reset|revoke|rm|run|set|show|"
	    "stat|state|status|steal|stop|take|test|try|unlock|unset|view|wait|"
	    "waiters|watch|who";
	const char *name = a->c->args[0];
	char **tail = a->next - 1;

	if (op_choice("release|unlock|break", tally_bytes_str(*tail)) >= 0)
		return tally_fail(a->msg, TALLY_EINVAL,
		    "'%s' looks like a subcommand; "
		    "use `tally lock release %s`, or to run that program, `tally lock %s -- %s`",
		    *tail, name, name, *tail);
	if (op_choice(verbs, tally_bytes_str(name)) >= 0 ||
	    tally_bytes_eq(cli_nearest_command("lock", name),
		tally_bytes_str("lock release")))
		return tally_fail(a->msg, TALLY_EINVAL,
		    "'%s' looks like a subcommand; "
		    "use `tally lock list %s` or `tally lock release %s`, "
		    "or to run a program under a lock of that name, `tally lock %s -- %s`",
		    name, *tail, *tail, name, *tail);
	a->c->tail = tail;
	return 0;
}

static int args_add_operand(struct args *a, const char *word)
{
	struct cli *c = a->c;

	if (args_repeats(c)) {
		if (!c->repeated)
			c->repeated = tally_alloc(
			    (size_t)(a->end - a->argv) * sizeof(*c->repeated));
		c->repeated[c->n_repeated++] = (int)(a->next - 1 - a->argv);
		if (c->n_args)
			return 0;
	}
	if (!c->cmd->operands && c->n_args == CLI_ARGS_MAX)
		return tally_fail(a->msg, TALLY_EINVAL,
		    "more than %d operands; separate the items of a list by commas",
		    CLI_ARGS_MAX);
	if (c->cmd->operands && c->n_args == c->cmd->max_args)
		return tally_fail(
		    a->msg, TALLY_EINVAL, "unexpected operand '%s'", word);
	c->args[c->n_args++] = word;
	return 0;
}

static int args_word(struct args *a, const char *word, bool may_be_option)
{
	struct cli *c = a->c;

	if (may_be_option && c->cmd && c->cmd->run == cli_key_create &&
	    op_choice("--read-only|--readonly", tally_bytes_str(word)) >= 0)
		word = "--role=readonly";
	if (may_be_option && call_is_option(tally_bytes_str(word)))
		return args_long_option(a, word);
	if (may_be_option && word[0] == '-' && word[1] &&
	    !args_expects_value(c))
		return word[1] == '-' ? args_long_option(a, word)
				      : args_short_options(a, word);
	if (!c->cmd)
		return args_command(a, word);
	if (may_be_option && args_subcommand(a, word))
		return 0;
	if (c->cmd->has_tail && c->n_args == c->cmd->max_args)
		return args_begin_tail(a);
	return args_add_operand(a, word);
}

int cli_scan(struct cli *c, int argc, char **argv, struct tally_errmsg *msg)
{
	struct args a = {c, argv, argv + 1, argv + argc, msg, false, NULL};
	bool has_options = true;
	const char *word;
	int err = 0;

	*c = (struct cli){0};
	while (!err && !c->tail && (word = args_take(&a))) {
		if (!has_options || strcmp(word, "--") != 0)
			err = args_word(&a, word, has_options);
		else if (c->cmd && c->cmd->has_tail)
			c->tail = a.next;
		else
			has_options = false;
		if (!err && (word = a.implied)) {
			a.implied = NULL;
			err = args_word(&a, word, true);
		}
	}
	return err;
}

static bool args_has_secret(const struct op *op)
{
	const struct op_schema *schema = op->schema();

	for (size_t i = 0; i < schema->count; i++)
		if (schema->args[i].flags & ARG_SECRET)
			return true;
	return false;
}

static void args_set_name(
    struct cli *c, enum tally_space space, const char *path)
{
	c->space = space;
	c->path = path;
	(void)snprintf(c->name, sizeof(c->name), "%s%s",
	    space ? tally_name_prefix(space, tally_bytes_str(path)) : "/",
	    path);
}

int cli_take_name(struct cli *c, const char *word, struct tally_errmsg *msg)
{
	enum tally_space space;
	struct tally_bytes path;
	const int err = tally_name_parse(
	    tally_bytes_str(word), c->shorthand, &space, &path, msg);

	if (err)
		return err;
	args_set_name(c, space, word + strlen(word) - path.len);
	c->subject = c->name;
	return 0;
}

bool cli_is_local(const char *word)
{
	struct tally_bytes rest = tally_bytes_str(word);
	const struct tally_bytes first = tally_bytes_cut(&rest, '/');

	if (*word == '/')
		return word[1] &&
		       !tally_space_find(tally_bytes_cut(&rest, '/'));
	return op_choice(".|..", first) >= 0;
}

/* Describe in c the first name that c->call has parsed. */
static void args_note_name(struct cli *c)
{
	const struct op_schema *schema = c->call.op->schema();

	for (size_t i = 0; i < schema->count && !c->path; i++) {
		const struct op_arg *arg = &schema->args[i];
		const char *path = call_get(&c->call, arg->name);

		if (!call_is_name(c->call.op, arg))
			continue;
		path = path && strcmp(path, "/") != 0 ? path : "";
		/* c->call may be replaced, so the path needs another owner. */
		args_set_name(c, c->call.space, path);
		c->path = c->name + strlen(c->name) -
			  MIN(strlen(path), strlen(c->name));
		c->subject = *path ? c->name : c->subject;
	}
}

/* After `tally blob`, the second operand of get and set is a local file. */
static void args_take_file(struct cli *c)
{
	const bool is_set = c->cmd->run == cli_set;

	if (c->shorthand != TALLY_SPACE_BLOBS || !c->n_args || c->n_args > 2)
		return;
	if (!is_set && c->cmd->run != cli_get)
		return;
	c->file = c->n_args == 2 ? c->args[1] : "-";
	c->args[1] = "-";
	c->n_args = is_set ? 2 : 1;
}

static const char *args_shorthand_text(const struct cli *c)
{
	if (!c->shorthand)
		return "";
	return c->shorthand == TALLY_SPACE_CACHE ? "cache " : "blob ";
}

/* Without a value, set, setnx and append read a file that nothing has read yet,
 * and for a blob also a pipe. Other input needs "-", or else an empty variable
 * in a `while read` loop would store the rest of the loop's input. */
static int args_imply_input(struct cli *c, struct tally_errmsg *msg)
{
	struct stat st;

	if (op_choice("set|setnx|append", tally_bytes_str(c->cmd->name)) < 0 ||
	    c->n_args != 1 || fstat(STDIN_FILENO, &st) || S_ISCHR(st.st_mode))
		return 0;
	if (S_ISREG(st.st_mode)
		? lseek(STDIN_FILENO, 0, SEEK_CUR) != 0
		: strncmp(c->args[0], "/blobs/", strlen("/blobs/")) != 0)
		return tally_fail(msg, TALLY_EINVAL,
		    "%s is missing; for standard input, write: tally %s%s %s -",
		    c->cmd->run == cli_append ? "DATA" : "VALUE",
		    args_shorthand_text(c), c->cmd->name, c->args[0]);
	c->args[c->n_args++] = "-";
	return 0;
}

static bool args_takes_name(const struct cli *c)
{
	const struct op_arg *arg = NULL;

	if (c->cmd->operands)
		return c->cmd->complete && strpbrk(c->cmd->complete, "kn");
	while ((arg = call_next_operand(&c->call, arg)))
		if (call_is_name(c->call.op, arg))
			return true;
	return false;
}

/* A path is a local file to cp, unless that cannot be meant. */
static bool args_copies_entry(const struct cli *c, unsigned i)
{
	/* The other operand may have been resolved already. */
	const bool are_both_paths = c->mount.word || cli_is_local(c->args[!i]);
	const bool is_past = i == 0 && c->given[CLI_AT];

	if (!cli_is_local(c->args[i]) || !(are_both_paths || is_past))
		return false;
	return cli_is_in_store(c->args[i]);
}

/* Return true if operand i, should it be a path, names an entry or a topic. */
static bool args_is_name(const struct cli *c, unsigned i)
{
	const char *kinds = c->cmd->complete ? c->cmd->complete : "";
	const struct op *op = c->call.op;
	const struct op_arg *arg = NULL;

	if (c->cmd->run == cli_copy)
		return c->n_args == 2 && args_copies_entry(c, i);
	/* Without this option, the first operand is the source. */
	if (c->cmd->run == cli_restore)
		return i || c->given[CLI_FROM_FILE];
	if (c->cmd->run == cli_revert)
		return true;
	if (op && op->space == TALLY_SPACE_EVENTS)
		return i == 0;
	if (*kinds || c->cmd->operands)
		return i < strlen(kinds) && strchr("kn", kinds[i]);
	for (unsigned n = 0; n <= i; n++)
		if (!(arg = call_next_operand(&c->call, arg)))
			return false;
	return call_is_name(op, arg);
}

/* Replace each local path that stands for an entry with that entry's name. */
static int args_resolve_paths(struct cli *c, struct tally_errmsg *msg)
{
	const char *kinds = c->cmd->complete ? c->cmd->complete : "";

	for (unsigned i = 0; i < c->n_args; i++) {
		if (!args_is_name(c, i))
			continue;
		if (!cli_is_local(c->args[i])) {
			if (*c->args[i] != '/')
				c->relative = c->args[i];
			continue;
		}
		if (!cli_resolve_path(c, &c->args[i], msg))
			continue;
		if (strchr(kinds, 'f') && c->n_args == 2 &&
		    !cli_is_local(c->args[!i]))
			tally_fail_prefix(msg,
			    "either write `tally %s %s %s`, or correct the name",
			    c->cmd->name, c->args[1], c->args[0]);
		return TALLY_EINVAL;
	}
	if (c->mount.word && c->given[CLI_DATA_DIR])
		return tally_fail(msg, TALLY_EINVAL,
		    "with --data-dir, write %s instead of a path in a mount",
		    c->resolved[0]);
	return 0;
}

/* Store the operands in the operation's arguments. */
static int args_bind(struct cli *c, struct tally_errmsg *msg)
{
	const struct op_arg *first = call_next_operand(&c->call, NULL);
	struct tally_bytes words[CLI_ARGS_MAX];
	int err;

	if (call_needs_document(c->call.op)) {
		c->subject = c->cmd->name;
		c->call.document =
		    tally_bytes_str(c->n_args ? c->args[0] : "-");
		return c->n_args < 2
			   ? 0
			   : tally_fail(msg, TALLY_EINVAL,
				 "unexpected operand '%s'", c->args[1]);
	}
	if (!first && c->n_args && args_has_secret(c->call.op))
		return tally_fail(msg, TALLY_EINVAL,
		    "unexpected operand (withheld, as it may be a secret)");
	if (first && first->flags & ARG_SECRET)
		c->subject = NULL;
	args_take_file(c);
	if ((err = args_imply_input(c, msg)))
		return err;
	for (unsigned i = 0; i < c->n_args; i++)
		words[i] = tally_bytes_str(c->args[i]);
	if (c->shorthand && args_takes_name(c))
		c->call.relative = c->shorthand;
	err = call_parse_operands(&c->call, words, c->n_args, msg);
	if (!err)
		args_note_name(c);
	return err;
}

/* Return true if operand i may be the top of the store. */
static bool args_may_be_top(const struct cli *c, unsigned i)
{
	if (!args_is_name(c, i) || c->cmd->run == cli_apply)
		return false;
	return c->cmd->run == cli_restore || strstr(c->cmd->operands, "PREFIX");
}

/* An unset variable must not pass for an omitted operand. */
static int args_check_empty(const struct cli *c, struct tally_errmsg *msg)
{
	for (unsigned i = 0; i < c->n_args; i++) {
		const bool is_value = c->cmd->run == cli_config && i == 1;

		if (*c->args[i] || is_value)
			continue;
		return tally_fail(msg, TALLY_EINVAL,
		    "operand %u is empty; expected %s%s", i + 1,
		    c->cmd->operands,
		    args_may_be_top(c, i) ? "; write / for the top of the store"
					  : "");
	}
	return 0;
}

/* Check the operands of a command that has its own syntax. */
static int args_check(struct cli *c, struct tally_errmsg *msg)
{
	const char *kinds = c->cmd->complete ? c->cmd->complete : "";
	const size_t at = strcspn(kinds, "n");

	if (c->n_args < c->cmd->min_args)
		return tally_fail(msg, TALLY_EINVAL,
		    "an operand is missing; expected %s", c->cmd->operands);
	if (args_check_empty(c, msg))
		return TALLY_EINVAL;
	if (!kinds[at])
		return 0;
	return cli_take_name(c, at < c->n_args ? c->args[at] : "", msg);
}

/* After an error, the word that makes it a plug-in may not have been parsed. */
static bool args_is_plugin(const struct cli *c, int argc, char **argv)
{
	bool has_doctor = false, has_status = false, has_check = false;

	for (int i = 1; i < argc; i++) {
		has_doctor |= strcmp(argv[i], "doctor") == 0;
		has_status |= strcmp(argv[i], "status") == 0;
		has_check |= strcmp(argv[i], "--check") == 0;
	}
	if (!c->cmd)
		return !c->group && (has_doctor || (has_status && has_check));
	return c->cmd->run == cli_doctor ||
	       (c->cmd->opts & CLI_BIT(CLI_NAGIOS) && has_check);
}

int cli_parse(struct cli *c, int argc, char **argv, struct tally_errmsg *msg)
{
	int err = cli_scan(c, argc, argv, msg);

	c->is_plugin = args_is_plugin(c, argc, argv);
	if (err || c->given[CLI_HELP] || c->given[CLI_VERSION])
		return err;
	if (!c->cmd)
		return tally_fail(msg, TALLY_EINVAL, "the command is missing");
	c->subject = c->args[0];
	err = cli_check_options(c, cli_options(c->cmd), msg);
	if (err)
		return err;
	if (c->n_repeated > 1 && (c->given[CLI_ID] || c->given[CLI_EXPECT]))
		return tally_fail(msg, TALLY_EINVAL,
		    "--id and --expect apply to a single operand");
	if (c->shorthand && !c->group && !args_takes_name(c))
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' takes no name of an entry, so it cannot follow blob or cache",
		    c->cmd->name);
	if ((err = args_resolve_paths(c, msg)))
		return err;
	err = c->cmd->operands ? args_check(c, msg) : args_bind(c, msg);
	if (!err && c->given[CLI_AT] && c->space == TALLY_SPACE_CACHE)
		return tally_fail(msg, TALLY_EINVAL,
		    "--at does not apply to the cache, which has no history");
	return err;
}
