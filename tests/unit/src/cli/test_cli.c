// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cli/cli.h"

enum { WORDS_MAX = 12 };

static struct cli c;
static struct tally_errmsg msg;

/* Parse words separated by single blanks. */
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
	return cli_parse(&c, n, words, &msg);
}

START_TEST(options_stand_before_and_behind)
{
	ck_assert_int_eq(
	    parse("-s /sock --tenant=shop set --ttl 60 a b --id x"), 0);
	ck_assert_str_eq(c.cmd->name, "set");
	ck_assert_str_eq(c.given[CLI_SOCKET], "/sock");
	ck_assert_str_eq(c.given[CLI_TENANT], "shop");
	ck_assert_str_eq(c.given[CLI_ID], "x");
	ck_assert_uint_eq(c.number[CLI_TTL], 60);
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
	ck_assert_int_eq(parse("set k --nothing"), 0);
	ck_assert_str_eq(c.args[1], "--nothing");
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
	ck_assert_str_eq(c.cmd->name, "backup new");
	ck_assert_str_eq(c.args[0], "nightly");
	ck_assert_int_eq(parse("backup list"), 0);
	ck_assert_int_eq(parse("backup"), TALLY_EINVAL);
	ck_assert_int_eq(parse("backup burn"), TALLY_EINVAL);
	ck_assert_ptr_nonnull(strstr(msg.text, "help backup"));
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
	ck_assert_str_eq(c.help_of, "backup");
	ck_assert_int_eq(parse("backup -h"), 0);
	ck_assert_str_eq(c.help_of, "backup");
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
	    "backup new", "txn a b", "get a -l", "ls a -q"};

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

START_TEST(codes_have_their_exit_status)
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

/* The parser and the help rely on this. */
START_TEST(table_is_sound)
{
	for (unsigned i = 0; i < cli_n_cmds; i++) {
		const struct cli_cmd *cmd = &cli_cmds[i];

		ck_assert(cmd->run != NULL);
		ck_assert_uint_le(cmd->min_args, cmd->max_args);
		ck_assert_uint_le(cmd->max_args, CLI_ARGS_MAX);
		ck_assert_uint_eq(cmd->opts & (CLI_BIT(CLI_TTL) - 1), 0);
		ck_assert_str_ne(cmd->text, "");
	}
	for (unsigned i = 0; i < CLI_OPTS; i++) {
		ck_assert_ptr_nonnull(cli_opts[i].name);
		ck_assert(!cli_opts[i].arg == (cli_opts[i].kind == CLI_FLAG));
		for (unsigned k = 0; k < i; k++)
			ck_assert(!cli_opts[i].letter ||
				  cli_opts[i].letter != cli_opts[k].letter);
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

START_TEST(scalars_for_people)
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

/* What is printed for this /cluster, in out. */
static void print_members(const char *text, char *out, size_t size)
{
	cJSON *json = cJSON_Parse(text);
	FILE *f = tmpfile();
	int old = dup(STDOUT_FILENO);
	size_t n;

	ck_assert(json && f && old >= 0);
	(void)fflush(stdout);
	ck_assert_int_ge(dup2(fileno(f), STDOUT_FILENO), 0);
	cli_print_members(&c, json);
	(void)fflush(stdout);
	ck_assert_int_ge(dup2(old, STDOUT_FILENO), 0);
	rewind(f);
	n = fread(out, 1, size - 1, f);
	out[n] = 0;
	(void)fclose(f);
	(void)close(old);
	cJSON_Delete(json);
}

START_TEST(a_list_without_members_says_why)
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
	const TTest *tests[] = {options_stand_before_and_behind,
	    short_options_cluster, values_may_look_like_options,
	    commands_of_two_words, help_of_everything, wrong_lines_are_refused,
	    numbers_are_exact, codes_have_their_exit_status, table_is_sound,
	    json_bytes_in_every_form, scalars_for_people,
	    a_list_without_members_says_why};

	return RUN_TESTS("ctl", tests);
}
