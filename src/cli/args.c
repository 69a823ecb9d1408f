// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"

#include <string.h>

/* The words not yet looked at. */
struct args {
	char **next;
	char **end;
};

static const char *args_take(struct args *w)
{
	return w->next < w->end ? *w->next++ : NULL;
}

bool cli_to_number(const char *s, uint64_t *out)
{
	uint64_t v = 0;

	if (!*s)
		return false;
	for (; *s; s++) {
		uint64_t digit = (uint64_t)(*s - '0');

		if (*s < '0' || *s > '9' || v > (UINT64_MAX - digit) / 10)
			return false;
		v = v * 10 + digit;
	}
	*out = v;
	return true;
}

/* "backup new" against "backup" and "new"; second NULL: a name of one word. */
static bool args_name_is(
    const char *name, const char *first, const char *second)
{
	size_t n = strlen(first);

	if (strncmp(name, first, n) != 0)
		return false;
	return second ? name[n] == ' ' && strcmp(name + n + 1, second) == 0
		      : name[n] == 0;
}

const struct cli_cmd *cli_find(const char *first, const char *second)
{
	for (unsigned i = 0; i < cli_n_cmds; i++)
		if (args_name_is(cli_cmds[i].name, first, second))
			return &cli_cmds[i];
	return NULL;
}

bool cli_is_group(const char *word)
{
	size_t n = strlen(word);

	for (unsigned i = 0; i < cli_n_cmds; i++)
		if (strncmp(cli_cmds[i].name, word, n) == 0 &&
		    cli_cmds[i].name[n] == ' ')
			return true;
	return false;
}

static bool args_may(const struct cli *c, unsigned id)
{
	return id < CLI_TTL || (c->cmd && c->cmd->opts & CLI_BIT(id));
}

static int args_option(
    struct cli *c, unsigned id, const char *value, struct tally_errmsg *msg)
{
	const struct cli_opt *opt = &cli_opts[id];

	c->given[id] = value ? value : "";
	if (opt->kind == CLI_NUMBER && !cli_to_number(value, &c->number[id]))
		return tally_fail(msg, TALLY_EINVAL, "--%s: '%s' is no number",
		    opt->name, value);
	return 0;
}

/* --name, --name VALUE or --name=VALUE. TALLY_ENOTFOUND: not one of ours. */
static int args_long(
    struct cli *c, const char *word, struct args *w, struct tally_errmsg *msg)
{
	size_t n = strcspn(word, "=");
	const char *value = word[n] ? word + n + 1 : NULL;

	for (unsigned id = 0; id < CLI_OPTS; id++) {
		const struct cli_opt *opt = &cli_opts[id];

		if (strncmp(opt->name, word, n) != 0 || opt->name[n] ||
		    !args_may(c, id))
			continue;
		if (opt->kind == CLI_FLAG && value)
			return tally_fail(msg, TALLY_EINVAL,
			    "--%s takes no value", opt->name);
		if (opt->kind != CLI_FLAG && !value)
			value = args_take(w);
		if (opt->kind != CLI_FLAG && !value)
			return tally_fail(msg, TALLY_EINVAL,
			    "--%s needs a value: %s", opt->name, opt->arg);
		return args_option(c, id, value, msg);
	}
	return tally_fail(
	    msg, TALLY_ENOTFOUND, "there is no option --%.*s", (int)n, word);
}

/* -x, -xy, -xVALUE or -x VALUE. */
static int args_short(struct cli *c, const char *letters, struct args *w,
    struct tally_errmsg *msg)
{
	for (; *letters; letters++) {
		const char *value = NULL;
		unsigned id = 0;
		int err;

		while (id < CLI_OPTS &&
		       (cli_opts[id].letter != *letters || !args_may(c, id)))
			id++;
		if (id == CLI_OPTS)
			return tally_fail(msg, TALLY_EINVAL,
			    "there is no option -%c", *letters);
		if (cli_opts[id].kind != CLI_FLAG) {
			value = letters[1] ? letters + 1 : args_take(w);
			if (!value)
				return tally_fail(msg, TALLY_EINVAL,
				    "-%c needs a value: %s", *letters,
				    cli_opts[id].arg);
		}
		err = args_option(c, id, value, msg);
		if (err || value)
			return err;
	}
	return 0;
}

/* Take an option; TALLY_ENOTFOUND: it is an operand. A value may look like an
 * option: behind the first operand only full names are taken for one. */
static int args_word(
    struct cli *c, const char *word, struct args *w, struct tally_errmsg *msg)
{
	bool lenient = c->cmd && c->cmd->values && c->n_args > 0;
	int err;

	if (word[0] != '-' || !word[1] || (word[1] != '-' && lenient))
		return TALLY_ENOTFOUND;
	if (word[1] != '-')
		return args_short(c, word + 1, w, msg);
	err = args_long(c, word + 2, w, msg);
	return err == TALLY_ENOTFOUND && !lenient ? TALLY_EINVAL : err;
}

/* The command's name; both words of one like "backup new". */
static int args_command(
    struct cli *c, const char *word, struct args *w, struct tally_errmsg *msg)
{
	const char *second = w->next < w->end ? *w->next : NULL;

	if (cli_is_group(word)) {
		c->cmd = second ? cli_find(word, second) : NULL;
		if (c->cmd)
			(void)args_take(w);
		else if (second && (strcmp(second, "--help") == 0 ||
				       strcmp(second, "-h") == 0))
			c->help_of = word;
		else
			return tally_fail(msg, TALLY_EINVAL,
			    "'tally help %s' lists its commands", word);
		return 0;
	}
	c->cmd = cli_find(word, NULL);
	if (!c->cmd)
		return tally_fail(msg, TALLY_EINVAL,
		    "there is no command '%s': see tally --help", word);
	return 0;
}

/* `tally help [WORD [WORD]]` */
static int args_help(struct cli *c, struct args *w, struct tally_errmsg *msg)
{
	const char *word = args_take(w);

	c->given[CLI_HELP] = "";
	if (!word)
		return 0;
	if (!cli_is_group(word) || w->next < w->end)
		return args_command(c, word, w, msg);
	c->help_of = word;
	return 0;
}

static int args_operand(
    struct cli *c, const char *word, struct tally_errmsg *msg)
{
	if (c->n_args >= c->cmd->max_args)
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' is one operand too many: see tally help %s", word,
		    c->cmd->name);
	c->args[c->n_args++] = word;
	return 0;
}

int cli_parse(struct cli *c, int argc, char **argv, struct tally_errmsg *msg)
{
	struct args w = {argv + 1, argv + argc};
	bool no_options = false;
	const char *word;

	*c = (struct cli){0};
	while ((word = args_take(&w))) {
		int err = TALLY_ENOTFOUND;

		if (!no_options && strcmp(word, "--") == 0) {
			no_options = true;
			if (!c->cmd || !c->cmd->has_tail)
				continue;
			c->tail = w.next;
			break;
		}
		if (!no_options)
			err = args_word(c, word, &w, msg);
		if (err == TALLY_ENOTFOUND && !c->cmd) {
			if (strcmp(word, "help") == 0)
				return args_help(c, &w, msg);
			err = args_command(c, word, &w, msg);
		} else if (err == TALLY_ENOTFOUND) {
			err = args_operand(c, word, msg);
		}
		if (err)
			return err;
	}
	if (c->given[CLI_HELP] || c->given[CLI_VERSION])
		return 0;
	if (!c->cmd)
		return tally_fail(msg, TALLY_EINVAL,
		    "a command is missing: see tally --help");
	if (c->n_args < c->cmd->min_args)
		return tally_fail(msg, TALLY_EINVAL,
		    "an operand is missing: tally %s %s", c->cmd->name,
		    c->cmd->args);
	return 0;
}
