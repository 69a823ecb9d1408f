// SPDX-License-Identifier: Apache-2.0
/* The entry point of `tally`. */
#include <config.h>

#include "cli/cli.h"

#include <stdlib.h>
#include <string.h>

#include "base/env.h"
#include "base/mem.h"

/* Like cli_parse, but report an error and return an exit status. */
static int parse(struct cli *c, int argc, char **argv)
{
	struct tally_errmsg msg;
	const char *topic;

	if (cli_parse(c, argc, argv, &msg) == 0)
		return CLI_DONE;
	topic = c->cmd ? c->cmd->name : c->group;
	(void)fprintf(stderr, "tally: %s\n", msg.text);
	if (c->cmd && c->cmd->example)
		(void)fprintf(stderr, "Example: %.*s\n",
		    (int)strcspn(c->cmd->example, "\n"), c->cmd->example);
	if (!c->cmd && argc == 1 + !!c->group)
		cli_print_help(c, stderr);
	else
		(void)fprintf(stderr, "See 'tally help%s%s'.\n",
		    topic ? " " : "", topic ? topic : "");
	return cli_usage_status(c);
}

/* Parse the command line once for each operand of "all", without the others,
 * and run it unless only_parses. Like rm(1), continue after a refusal. */
static int repeat(
    const struct cli *all, int argc, char **argv, bool only_parses)
{
	const size_t others = all->n_repeated - 1;
	/* The last operand's place follows any "--" that an operand needs. */
	const size_t place = (size_t)all->repeated[others] - others;
	char **words = tally_alloc(((size_t)argc + 1) * sizeof(*words));
	int count = 0, status = CLI_DONE;
	size_t skipped = 0;

	for (int i = 0; i < argc; i++) {
		if (skipped < others && i == all->repeated[skipped])
			skipped++;
		else
			words[count++] = argv[i];
	}
	words[count] = NULL;
	for (size_t i = 0; i < all->n_repeated; i++) {
		struct cli one;
		int result;

		words[place] = argv[all->repeated[i]];
		result = parse(&one, count, words);
		if (!result && !only_parses)
			result = cli_run(&one);
		cli_fini(&one);
		if (result)
			status = result;
		/* A preview ends in this way, and must show every operand. */
		if (result == CLI_USAGE && !only_parses)
			continue;
		if (result && result != CLI_REFUSED)
			break;
	}
	free(words);
	return status;
}

static int run(struct cli *c, int argc, char **argv)
{
	int status;

	if (c->n_repeated < 2 || c->given[CLI_HELP] || c->given[CLI_VERSION])
		return cli_run(c);
	status = repeat(c, argc, argv, true);
	return status ? status : repeat(c, argc, argv, false);
}

int main(int argc, char **argv)
{
	struct cli c;
	int status;

	tally_env_reserve_streams();
	if (argc > 1 && strcmp(argv[1], "__complete") == 0)
		return cli_complete(argc - 1, argv + 1);
	tally_env_warn_unknown("tally");
	status = parse(&c, argc, argv);
	if (!status)
		status = run(&c, argc, argv);
	cli_fini(&c);
	return status;
}
