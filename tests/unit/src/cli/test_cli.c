// SPDX-License-Identifier: Apache-2.0
/* Tests of command-line parsing and output formatting. */
#include <config.h>

#include "lib/run.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include <wordexp.h>

#include "cli/cli.h"

enum { WORDS_MAX = 12 };

static struct cli c;
static struct tally_errmsg msg;

/* Parse words separated by single spaces. */
static int parse(const char *line)
{
	static char text[256];
	char *words[WORDS_MAX + 1] = {text};
	int n = 1;

	(void)snprintf(text, sizeof(text), "tally %s", line);
	for (char *p = text; *p; p++) {
		if (*p != ' ')
			continue;
		*p = 0;
		ck_assert_int_lt(n, WORDS_MAX);
		words[n++] = p + 1;
	}
	msg.text[0] = 0;
	cli_fini(&c);
	return cli_parse(&c, n, words, &msg);
}

START_TEST(options_may_precede_or_follow_operands)
{
	ck_assert_int_eq(
	    parse("-s /sock --tenant=shop set --ttl 60 a b --id x"), 0);
	ck_assert_str_eq(c.cmd->name, "set");
	ck_assert_str_eq(c.given[CLI_SOCKET], "/sock");
	ck_assert_str_eq(c.given[CLI_TENANT], "shop");
	ck_assert_str_eq(c.given[CLI_ID], "x");
	ck_assert_str_eq(call_get(&c.call, "ttl"), "60");
	ck_assert_uint_eq(c.n_args, 2);
	ck_assert_str_eq(c.args[1], "b");
	ck_assert_ptr_null(c.given[CLI_JSON]);
}
END_TEST

START_TEST(short_options_cluster)
{
	ck_assert_int_eq(parse("ls -lr -s/sock dir --limit=3 --json"), 0);
	ck_assert(c.given[CLI_LONG] && c.given[CLI_RECURSIVE]);
	ck_assert(c.given[CLI_JSON]);
	ck_assert_str_eq(c.given[CLI_SOCKET], "/sock");
	ck_assert_uint_eq(c.number[CLI_LIMIT], 3);
	ck_assert_uint_eq(c.n_args, 1);
}
END_TEST

START_TEST(values_may_look_like_options)
{
	ck_assert_int_eq(parse("set temp -5"), 0);
	ck_assert_str_eq(c.args[1], "-5");
	ck_assert_int_eq(parse("bump n -3"), 0);
	ck_assert_str_eq(c.args[1], "-3");
	ck_assert_int_eq(parse("set k -"), 0);
	ck_assert_str_eq(c.args[1], "-");
	ck_assert_int_eq(parse("set k -----BEGIN"), 0);
	ck_assert_str_eq(c.args[1], "-----BEGIN");
	ck_assert_int_eq(parse("set k -- --ttl"), 0);
	ck_assert_str_eq(c.args[1], "--ttl");
	ck_assert_int_eq(parse("set -- -k -v"), 0);
	ck_assert_str_eq(c.args[0], "-k");
	ck_assert_ptr_null(c.given[CLI_KEY]);
}
END_TEST

START_TEST(commands_of_two_words)
{
	ck_assert_int_eq(parse("backup new nightly"), 0);
	ck_assert_str_eq(c.cmd->name, "backup create");
	ck_assert_str_eq(c.args[0], "nightly");
	ck_assert_int_eq(parse("backup list"), 0);
	ck_assert_int_eq(parse("backup"), TALLY_EINVAL);
	ck_assert_int_eq(parse("backup burn"), TALLY_EINVAL);
	ck_assert_ptr_nonnull(strstr(msg.text, "'burn'"));
	ck_assert_str_eq(c.group, "backup");
}
END_TEST

START_TEST(other_spellings_name_the_same_command)
{
	static const char *const rows[][2] = {{"ls", "list"},
	    {"blob rm k", "delete"}, {"cache put k v", "set"},
	    {"topics", "topic list"}, {"locks", "lock list"},
	    {"lock ls app/", "lock list"}, {"lock list -- true", "lock"},
	    {"member rm n1", "member remove"}, {"key delete ci", "key revoke"},
	    {"cluster status", "cluster"}, {"config set a b", "config"}};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		ck_assert_msg(parse(rows[i][0]) == 0, "%s", msg.text);
		ck_assert_str_eq(c.cmd->name, rows[i][1]);
	}
}
END_TEST

START_TEST(former_options_are_refused)
{
	static const char *const lines[] = {"--key a get k", "get k --key=a",
	    "restore --key-file b", "restore --old-key-files=c",
	    "restore --blobs-key-file d", "restore --at 7",
	    "restore --time 10m", "restore --revision=7",
	    "restore 7 --prefix app", "get k --time 10m", "get k --revision 7",
	    "debug connections --after 7"};

	for (size_t i = 0; i < sizeof(lines) / sizeof(lines[0]); i++) {
		ck_assert_int_eq(parse(lines[i]), TALLY_EINVAL);
		ck_assert_msg(
		    strstr(msg.text, "unknown option"), "%s", msg.text);
	}
}
END_TEST

START_TEST(mistakes_get_a_suggestion)
{
	static const char *const rows[][2] = {{"stauts", "'status'?"},
	    {"read k", "'get'?"}, {"unlink k", "'delete'?"},
	    {"get k --jsno", "--json?"}, {"set k v --tll=5", "--ttl?"},
	    {"list --recursiv", "--recursive?"}};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		ck_assert_int_eq(parse(rows[i][0]), TALLY_EINVAL);
		ck_assert_msg(strstr(msg.text, rows[i][1]), "%s", msg.text);
	}
}
END_TEST

START_TEST(help_of_everything)
{
	ck_assert_int_eq(parse("--help"), 0);
	ck_assert(c.given[CLI_HELP] && !c.cmd);
	ck_assert_int_eq(parse("help"), 0);
	ck_assert(c.given[CLI_HELP] && !c.cmd);
	ck_assert_int_eq(parse("help cas"), 0);
	ck_assert_str_eq(c.cmd->name, "cas");
	ck_assert_int_eq(parse("cas --help"), 0);
	ck_assert(c.given[CLI_HELP] != NULL);
	ck_assert_int_eq(parse("help backup"), 0);
	ck_assert_str_eq(c.group, "backup");
	ck_assert_int_eq(parse("backup -h"), 0);
	ck_assert_str_eq(c.group, "backup");
	ck_assert_int_eq(parse("help backup show"), 0);
	ck_assert_str_eq(c.cmd->name, "backup show");
	ck_assert_int_eq(parse("help nothing"), TALLY_EINVAL);
	ck_assert_int_eq(parse("--version"), 0);
	ck_assert(c.given[CLI_VERSION] != NULL);
}
END_TEST

START_TEST(wrong_lines_are_refused)
{
	static const char *const bad[] = {"", "nothing", "get", "get a b",
	    "get --ttl 5 a", "get --nothing a", "get -x a", "-s", "--socket",
	    "set --ttl", "set --ttl x a b", "set --ttl -1 a b",
	    "set --ttl 18446744073709551616 a b", "ls --long=1", "set a",
	    "backup delete", "txn a b", "get a -l", "ls a -q",
	    "set k --nothing"};

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
		ck_assert_msg(parse(bad[i]) == TALLY_EINVAL, "'%s'", bad[i]);
		ck_assert_str_ne(msg.text, "");
	}
}
END_TEST

START_TEST(numbers_are_exact)
{
	uint64_t n;

	ck_assert(cli_to_number("18446744073709551615", &n));
	ck_assert_uint_eq(n, UINT64_MAX);
	ck_assert(!cli_to_number("18446744073709551616", &n));
	ck_assert(!cli_to_number("", &n));
	ck_assert(!cli_to_number("1 ", &n));
	ck_assert(!cli_to_number("+1", &n));
}
END_TEST

START_TEST(error_codes_map_to_exit_statuses)
{
	ck_assert_int_eq(cli_status(0), 0);
	ck_assert_int_eq(cli_status(TALLY_ENOTFOUND), 1);
	ck_assert_int_eq(cli_status(TALLY_ECOMPARE), 1);
	ck_assert_int_eq(cli_status(TALLY_EQUOTA), 1);
	ck_assert_int_eq(cli_status(TALLY_EIO), 1);
	ck_assert_int_eq(cli_status(TALLY_ECONN), 3);
	ck_assert_int_eq(cli_status(TALLY_ENOQUORUM), 3);
	ck_assert_int_eq(cli_status(TALLY_EAGAIN), 3);
	ck_assert_int_eq(cli_status(TALLY_EUNKNOWN), 4);
}
END_TEST

START_TEST(inapplicable_options_are_named)
{
	static const char *const rows[][2] = {
	    {"-t acme backup delete x", "--tenant (-t) does not apply"},
	    {"-t acme clear --yes other", "--tenant (-t) does not apply"},
	    {"member remove 1 -t acme", "--tenant (-t) does not apply"},
	    {"--local set k v", "--local does not apply"},
	    {"-s /sock log-info -D dir", "--socket (-s) does not apply"},
	    {"key create k --id 1", "unknown option --id"},
	    {"-t a get k -t b", "--tenant is given more than once"},
	    {"get k --tenant=", "--tenant requires a value"},
	    {"member promote 1 host:1", "unexpected operand 'host:1'"},
	    {"get k --key-file f", "for an API key, use --api-key-file"},
	    {"watch --early", "unknown option --early"},
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		ck_assert_int_eq(parse(rows[i][0]), TALLY_EINVAL);
		ck_assert_msg(strstr(msg.text, rows[i][1]), "%s", msg.text);
	}
}
END_TEST

START_TEST(former_spellings_are_rewritten)
{
	static const char *const rows[][3] = {
	    {"member ls", "cluster", "members"},
	    {"-s /sock log-level debug", "config", "log.level"},
	    {"log-truncate --force", "gc", "log"},
	    {"breaker status s3", "breaker", "s3"},
	    {"xattr list a", "xattr get", "a"},
	    {"-- subscribe -t", "events", "-t"},
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		ck_assert_msg(!parse(rows[i][0]), "%s", msg.text);
		ck_assert_str_eq(c.cmd->name, rows[i][1]);
		ck_assert_str_eq(c.args[0], rows[i][2]);
	}
	ck_assert(c.given[CLI_FOLLOW]);
}
END_TEST

START_TEST(guesses_fail_with_the_right_command)
{
	static const char *const rows[][2] = {
	    {"incrby visits 2", "'bump KEY [N]'"},
	    {"snapshot save file", "'backup create'"},
	    {"backup get latest", "'backup download'"},
	    {"get --prefix app/", "'tally list -r PREFIX'"},
	    {"get a --rev=4", "use --at POINT"},
	    {"get -recurse app/", "-recurse; use 'tally list -r"},
	    {"rm -rf app", "-f; omit it; with -r, use --yes"},
	    {"--endpoints=db1 get a", "use --url URL"},
	    {"restore --time 1700000000", "'tally restore POINT [PATH]'"},
	    {"get a --revision 10m", "use --at POINT"},
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		ck_assert_int_eq(parse(rows[i][0]), TALLY_EINVAL);
		ck_assert_msg(strstr(msg.text, rows[i][1]), "%s", msg.text);
	}
}
END_TEST

/* No option of the program may hide an argument of the operation. */
static void check_no_hidden_options(const struct cli_cmd *cmd)
{
	const struct op_arg *arg = NULL;
	struct cli with_cmd = {.cmd = cmd};
	char name[CALL_NAME_MAX];
	struct call call;

	cli_call_init(&call, cmd);
	while ((arg = call_next_option(&call, arg)))
		ck_assert_msg(cli_find_option(&with_cmd,
				  call_arg_name(arg, name)) == CLI_OPTS,
		    "%s %s", cmd->name, name);
	call_fini(&call);
}

START_TEST(table_is_consistent)
{
	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));) {
		char line[64];

		(void)snprintf(line, sizeof(line), "help %s", cmd->name);
		ck_assert_int_eq(parse(line), 0);
		ck_assert_msg(c.cmd == cmd, "%s is unreachable", cmd->name);
		ck_assert(
		    cmd->section && cmd->help && (cmd->op || cmd->operands));
		ck_assert_uint_le(cmd->min_args, cmd->max_args);
		ck_assert_uint_le(cmd->max_args, CLI_ARGS_MAX);
		if (!cmd->operands)
			check_no_hidden_options(cmd);
	}
	for (unsigned i = 0; i < CLI_OPTS; i++) {
		ck_assert_ptr_nonnull(cli_opts[i].name);
		ck_assert(
		    !cli_opts[i].placeholder == (cli_opts[i].kind == CLI_FLAG));
		for (unsigned k = 0; k < i; k++)
			ck_assert(!cli_opts[i].letter ||
				  cli_opts[i].letter != cli_opts[k].letter);
	}
}
END_TEST

/* Parse a shell command line, up to its first redirection or operator. */
static void check_example(const struct cli_cmd *cmd, struct tally_bytes line)
{
	char text[256];
	wordexp_t words;

	(void)snprintf(
	    text, sizeof(text), "%.*s", (int)line.len, (const char *)line.p);
	text[strcspn(text, "<>|&")] = '\0';
	ck_assert_msg(wordexp(text, &words, WRDE_NOCMD) == 0, "%s", text);
	ck_assert_str_eq(words.we_wordv[0], "tally");
	cli_fini(&c);
	ck_assert_msg(!cli_parse(&c, (int)words.we_wordc, words.we_wordv, &msg),
	    "%s: %s", text, msg.text);
	ck_assert_msg(
	    c.cmd == cmd, "%s is not an example of %s", text, cmd->name);
	cli_fini(&c);
	wordfree(&words);
}

START_TEST(every_command_has_examples_that_parse)
{
	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));) {
		ck_assert_msg(cmd->example, "%s has no example", cmd->name);
		for (struct tally_bytes rest = tally_bytes_str(cmd->example);
		     rest.len;)
			check_example(cmd, tally_bytes_cut(&rest, '\n'));
	}
}
END_TEST

/* Parse "tally COMMAND", count operands, and option, which may be NULL. Only
 * the operand at the position empty_at is empty. */
static int parse_with_empty(const struct cli_cmd *cmd, unsigned count,
    unsigned empty_at, const char *option)
{
	struct tally_buf line = tally_buf(256);
	int err;

	tally_buf_str(&line, cmd->name);
	for (unsigned i = 0; i < count; i++)
		tally_buf_str(&line, i == empty_at ? " " : " 1");
	if (option)
		tally_buf_printf(&line, " %s=", option);
	tally_buf_u8(&line, 0);
	err = parse((const char *)line.p);
	tally_buf_fini(&line);
	return err;
}

START_TEST(only_data_may_be_an_empty_operand)
{
	/* COMMAND:POSITION. Those of lock are the program and its arguments,
	 * and those of txn and delete are refused later. */
	static const char data[] =
	    "set:1|setnx:1|cas:1|cas:2|cad:1|append:1|symlink:1|xattr set:2|"
	    "publish:1|config:1|backup create:0|lock:1|lock:2|txn:0|"
	    "delete:1|delete:2";
	char place[64];

	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));)
		for (unsigned count = 1; count <= 3; count++)
			for (unsigned i = 0; i < count; i++) {
				(void)snprintf(place, sizeof(place), "%s:%u",
				    cmd->name, i);
				if (op_choice(data, tally_bytes_str(place)) < 0)
					ck_assert_msg(parse_with_empty(
							  cmd, count, i, NULL),
					    "%s may be empty", place);
			}
	ck_assert_int_eq(parse("set k "), 0);
	ck_assert_int_ne(parse("mirror  dir"), 0);
	ck_assert_ptr_nonnull(strstr(msg.text, "PREFIX DIR; write / for"));
	ck_assert_int_eq(parse("mirror / dir"), 0);
	ck_assert_int_ne(parse("history "), 0);
	ck_assert_ptr_nonnull(strstr(msg.text, "PATH is empty; write / for"));
}
END_TEST

/* Control files parse their options with the same function. */
START_TEST(no_option_may_be_empty)
{
	char name[CALL_NAME_MAX];

	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));) {
		struct call call;

		for (unsigned id = 0; id < CLI_OPTS; id++) {
			(void)snprintf(
			    name, sizeof(name), "--%s", cli_opts[id].name);
			ck_assert_int_ne(parse_with_empty(cmd, 0, 0, name), 0);
			if (cli_options(cmd) & CLI_BIT(id))
				ck_assert_msg(strstr(msg.text, name),
				    "%s %s: %s", cmd->name, name, msg.text);
		}
		if (cmd->operands)
			continue;
		cli_call_init(&call, cmd);
		for (const struct op_arg *arg = NULL;
		     (arg = call_next_option(&call, arg));) {
			ck_assert_int_ne(parse_with_empty(cmd, 0, 0,
					     call_arg_name(arg, name)),
			    0);
			ck_assert_msg(strstr(msg.text, name), "%s %s: %s",
			    cmd->name, name, msg.text);
		}
		call_fini(&call);
	}
}
END_TEST

START_TEST(json_bytes_in_every_form)
{
	cJSON *json = cJSON_Parse("{\"a\":\"x\",\"b_base64\":\"/w==\","
				  "\"c\":{\"base64\":\"AA==\"},\"d\":1,"
				  "\"e_base64\":\"?\"}");
	struct tally_buf b;

	tally_buf_init(&b, 100);
	ck_assert(cli_json_member(json, "a", &b));
	ck_assert(cli_json_member(json, "b", &b));
	ck_assert(cli_json_member(json, "c", &b));
	ck_assert(!cli_json_member(json, "d", &b));
	ck_assert(!cli_json_member(json, "e", &b));
	ck_assert(!cli_json_member(json, "f", &b));
	ck_assert(
	    tally_bytes_eq(tally_buf_bytes(&b), tally_bytes("x\xff\0", 3)));
	tally_buf_fini(&b);
	cJSON_Delete(json);
}
END_TEST

START_TEST(scalars_are_formatted)
{
	static const char *const rows[][2] = {{"12", "12"}, {"-3", "-3"},
	    {"1.5", "1.5"}, {"true", "true"}, {"null", ""}, {"\"x\"", "x"},
	    {"9007199254740992", "9007199254740992"}, {"1e30", "1e+30"},
	    {"4294967296", "4294967296"}};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		cJSON *json = cJSON_Parse(rows[i][0]);
		char buf[32];

		ck_assert_str_eq(
		    cli_scalar(json, buf, sizeof(buf)), rows[i][1]);
		cJSON_Delete(json);
	}
}
END_TEST

START_TEST(large_integers_are_exact)
{
	cJSON *json = cli_parse_json(tally_bytes_str(
	    "{\"1\\\"2\":\"-3\",\"a\":[1.5e3,true,{}],"
	    "\"b\":18446744073709551615,\"c\":-9007199254740993}"));

	ck_assert_str_eq(cli_field(json, "b"), "18446744073709551615");
	ck_assert_str_eq(cli_field(json, "c"), "-9007199254740993");
	cJSON_Delete(json);
}
END_TEST

/* Capture the table of members for a /cluster response. */
static void print_members(const char *text, char *out, size_t size)
{
	cJSON *json = cJSON_Parse(text);
	FILE *f = tmpfile();
	int old = dup(STDOUT_FILENO);
	size_t n;

	ck_assert(json && f && old >= 0);
	(void)fflush(stdout);
	ck_assert_int_ge(dup2(fileno(f), STDOUT_FILENO), 0);
	cli_print_members(json);
	(void)fflush(stdout);
	ck_assert_int_ge(dup2(old, STDOUT_FILENO), 0);
	rewind(f);
	n = fread(out, 1, size - 1, f);
	out[n] = 0;
	(void)fclose(f);
	(void)close(old);
	cJSON_Delete(json);
}

START_TEST(an_empty_member_list_is_explained)
{
	char out[1024];

	print_members("{\"members\":[]}", out, sizeof(out));
	ck_assert_ptr_nonnull(strstr(out, "no members known yet"));
	print_members(
	    "{\"self\":\"7\",\"members\":[{\"id\":\"7\"}]}", out, sizeof(out));
	ck_assert_ptr_null(strstr(out, "no members known yet"));
	ck_assert_ptr_nonnull(strstr(out, "\n* 7 "));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {options_may_precede_or_follow_operands,
	    short_options_cluster, values_may_look_like_options,
	    commands_of_two_words, other_spellings_name_the_same_command,
	    former_options_are_refused, mistakes_get_a_suggestion,
	    help_of_everything, wrong_lines_are_refused, numbers_are_exact,
	    error_codes_map_to_exit_statuses, table_is_consistent,
	    every_command_has_examples_that_parse,
	    only_data_may_be_an_empty_operand, no_option_may_be_empty,
	    inapplicable_options_are_named, json_bytes_in_every_form,
	    former_spellings_are_rewritten, guesses_fail_with_the_right_command,
	    scalars_are_formatted, large_integers_are_exact,
	    an_empty_member_list_is_explained};

	return RUN_TESTS("cli", tests);
}
