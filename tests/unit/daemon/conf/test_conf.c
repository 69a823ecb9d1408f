// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/conf/conf_priv.h"
#include "lib/conf_fix.h"
#include "lib/run.h"

#include <cjson/cJSON.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"

/* Tests of configuration precedence, rendering and command-line parsing. */

enum { NOBODY = 65534 };

START_TEST(defaults_are_the_documented_ones)
{
	struct tally_errmsg msg;
	struct conf c;

	ck_assert_int_eq(fix_from_text("# nothing\n", &c, &msg), CONF_RUN);
	ck_assert_uint_eq(c.node_id, 0);
	ck_assert_str_eq(c.data_dir, "/d");
	ck_assert_str_eq(c.socket, "/s");
	ck_assert_str_eq(c.backup.dir, "/d/backups");
	ck_assert_str_eq(c.file, fix_file);
	ck_assert_uint_eq(c.socket_mode, 0660);
	ck_assert_int_eq(c.socket_role, CONF_ROLE_READWRITE);
	ck_assert_uint_eq(c.raft.election_timeout_ms, 1000);
	ck_assert_uint_eq(c.raft.heartbeat_ms, 100);
	ck_assert_uint_eq(c.raft.snapshot_log_bytes, 32 << 20);
	ck_assert_uint_eq(c.raft.pinned_log_bytes, 1 << 30);
	ck_assert_uint_eq(c.raft.snapshot_entries, 8192);
	ck_assert_str_eq(c.log.level, "info");
	ck_assert_int_eq(c.log.format, TALLY_LOG_TEXT);
	ck_assert_uint_eq(c.backup.keep, 0);
	ck_assert_uint_eq(c.drain_timeout_s, 10);
	ck_assert_uint_eq(c.max_conns, 32768);
	ck_assert_uint_eq(c.max_value_size, 1020 << 10);
	ck_assert_uint_eq(c.max_store_bytes, UINT64_C(8) << 30);
	ck_assert_uint_eq(c.min_free_bytes, 64 << 20);
	ck_assert_uint_eq(c.commit_delay_us, 2000);
	ck_assert(c.spin_us == 0 || c.spin_us == 20);
	ck_assert_int_eq(c.source[CONF_MAX_CONNS], CONF_FROM_DEFAULT);
	ck_assert_int_eq(c.source[CONF_SOCKET], CONF_FROM_FLAG);
	conf_fini(&c);
	conf_fini(&c);
}
END_TEST

START_TEST(socket_option_hides_the_variable_of_clients)
{
	char list[200] = "";
	struct tally_errmsg msg;
	struct conf c;

	while (strlen(list) < 150)
		strcat(list, "/of/a/client,");
	(void)setenv("TALLY_SOCKET", list, 1);
	fix_write("node_id: 1\n");
	ck_assert_int_eq(
	    fix_from(ARGS("--config", fix_file, "--socket", "/1"), &c, &msg),
	    CONF_RUN);
	ck_assert_str_eq(c.socket, "/1");
	conf_fini(&c);
}
END_TEST

START_TEST(sources_follow_precedence)
{
	struct tally_errmsg msg;
	struct conf c;

	fix_write("node_id: 1\nmax_conns: 1\nspin_us: 1\nsocket: /1\n");
	(void)setenv("TALLY_NODE_ID", "2", 1);
	(void)setenv("TALLY_MAX_CONNS", "2", 1);
	(void)setenv("TALLY_RAFT_HEARTBEAT_MS", "20", 1);
	(void)setenv("TALLY_SPIN_US", "", 1);
	(void)setenv("TALLY_SOCKET", "/of/a/client", 1);
	ck_assert_int_eq(fix_from(ARGS("--config", fix_file, "--node-id=3",
				      "--data-dir", "/3"),
			     &c, &msg),
	    CONF_RUN);
	ck_assert_uint_eq(c.node_id, 3);
	ck_assert_uint_eq(c.max_conns, 2);
	ck_assert_uint_eq(c.raft.heartbeat_ms, 20);
	ck_assert_uint_eq(c.spin_us, 1);
	ck_assert_str_eq(c.socket, "/1");
	ck_assert_int_eq(c.source[CONF_NODE_ID], CONF_FROM_FLAG);
	ck_assert_int_eq(c.source[CONF_MAX_CONNS], CONF_FROM_ENV);
	ck_assert_int_eq(c.source[CONF_SPIN_US], CONF_FROM_FILE);
	ck_assert_int_eq(c.source[CONF_BACKUP_DIR], CONF_FROM_DEFAULT);
	conf_fini(&c);
}
END_TEST

START_TEST(bad_environment_and_flags_are_named)
{
	struct tally_errmsg msg;
	struct conf c;

	(void)setenv("TALLY_LOG_LEVEL", "loud", 1);
	ck_assert_int_eq(fix_from_text("", &c, &msg), CONF_EXIT_USAGE);
	ck_assert_str_eq(msg.text,
	    "TALLY_LOG_LEVEL: must be one of debug, info, warning, error, critical, not 'loud'");
	conf_fini(&c);
	(void)unsetenv("TALLY_LOG_LEVEL");
	ck_assert_int_eq(
	    fix_from(ARGS("--node-id", "-1"), &c, &msg), CONF_EXIT_USAGE);
	ck_assert_str_eq(msg.text,
	    "--node-id: must be a number from 0 to 18446744073709551615, not '-1'");
	conf_fini(&c);
	ck_assert_int_eq(fix_from(ARGS("-s", ""), &c, &msg), CONF_EXIT_USAGE);
	ck_assert_str_eq(msg.text, "--socket: must not be empty");
	conf_fini(&c);
}
END_TEST

START_TEST(usage_errors_name_the_argument)
{
	static const struct {
		const char *arg;
		const char *want;
	} rows[] = {
	    {"--nonsense", "unknown option '--nonsense', see tallyd --help"},
	    {"-x", "unknown option '-x', see tallyd --help"},
	    {"start", "unexpected argument 'start', see tallyd --help"},
	    {"-D", "missing argument for '-D', see tallyd --help"},
	    {"--socket", "missing argument for '--socket', see tallyd --help"},
	};
	struct tally_errmsg msg;
	struct conf c;

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		ck_assert_int_eq(
		    fix_from(ARGS(rows[i].arg), &c, &msg), CONF_EXIT_USAGE);
		ck_assert_str_eq(msg.text, rows[i].want);
		conf_fini(&c);
	}
}
END_TEST

START_TEST(explicit_file_must_exist)
{
	struct tally_errmsg msg;
	struct conf c;

	ck_assert_int_eq(
	    fix_from(ARGS("-c", "/nonexistent/x"), &c, &msg), CONF_EXIT_USAGE);
	ck_assert_str_eq(
	    msg.text, "cannot open /nonexistent/x: No such file or directory");
	conf_fini(&c);
	ck_assert_int_eq(
	    fix_from(ARGS("-c", fix_dir), &c, &msg), CONF_EXIT_USAGE);
	ck_assert_ptr_nonnull(strstr(msg.text, ": Is a directory"));
	conf_fini(&c);
}
END_TEST

START_TEST(service_directories_are_used)
{
	struct tally_errmsg msg;
	struct conf c;

	fix_write("max_conns: 9\n");
	(void)setenv("CONFIGURATION_DIRECTORY", fix_dir, 1);
	(void)setenv("STATE_DIRECTORY", "/st", 1);
	(void)setenv("RUNTIME_DIRECTORY", "/rt", 1);
	ck_assert_int_eq(fix_from(NO_ARGS, &c, &msg), CONF_RUN);
	ck_assert_uint_eq(c.max_conns, 9);
	ck_assert_str_eq(c.file, fix_file);
	ck_assert_str_eq(c.data_dir, "/st");
	ck_assert_str_eq(c.socket, "/rt/tally.sock");
	ck_assert_str_eq(c.backup.dir, "/st/backups");
	conf_fini(&c);
	(void)setenv("CONFIGURATION_DIRECTORY", "/nonexistent", 1);
	ck_assert_int_eq(fix_from(NO_ARGS, &c, &msg), CONF_RUN);
	ck_assert_ptr_null(c.file);
	conf_fini(&c);
}
END_TEST

static void check_user_paths(void)
{
	struct tally_errmsg msg;
	struct conf c;

	ck_assert_int_eq(fix_from(NO_ARGS, &c, &msg), CONF_EXIT_USAGE);
	ck_assert_str_eq(
	    msg.text, "XDG_RUNTIME_DIR is not set: specify the socket with -s");
	conf_fini(&c);
	(void)setenv("XDG_RUNTIME_DIR", "/run/user/7", 1);
	(void)setenv("HOME", "/home/u", 1);
	ck_assert_int_eq(fix_from(NO_ARGS, &c, &msg), CONF_RUN);
	ck_assert_str_eq(c.socket, "/run/user/7/tally/tally.sock");
	ck_assert_str_eq(c.data_dir, "/home/u/.local/share/tally");
	ck_assert_str_eq(c.socket_group, "");
	ck_assert(c.socket_gid == (gid_t)-1);
	ck_assert_ptr_null(c.file);
	conf_fini(&c);
	(void)setenv("XDG_DATA_HOME", "/xd", 1);
	ck_assert_int_eq(fix_from(NO_ARGS, &c, &msg), CONF_RUN);
	ck_assert_str_eq(c.data_dir, "/xd/tally");
	conf_fini(&c);
	(void)setenv("XDG_DATA_HOME", "relative", 1);
	(void)unsetenv("HOME");
	ck_assert_int_eq(fix_from(NO_ARGS, &c, &msg), CONF_EXIT_USAGE);
	ck_assert_str_eq(msg.text,
	    "neither XDG_DATA_HOME nor HOME is set: specify the data directory with -D");
	conf_fini(&c);
	(void)unsetenv("XDG_RUNTIME_DIR");
	(void)unsetenv("XDG_DATA_HOME");
}

START_TEST(default_paths_depend_on_user)
{
	char *home = tally_strdup(getenv("HOME") ? getenv("HOME") : "/");
	struct tally_errmsg msg;
	struct conf c;

	(void)setenv("HOME", "/home/u", 1);
	if (geteuid() == 0) {
		ck_assert_int_eq(
		    fix_from(ARGS("-c", "/dev/null"), &c, &msg), CONF_RUN);
		ck_assert_str_eq(c.data_dir, "/var/lib/tally");
		ck_assert_str_eq(c.socket, "/run/tally/tally.sock");
		conf_fini(&c);
		ck_assert_int_eq(seteuid(NOBODY), 0);
		check_user_paths();
		ck_assert_int_eq(seteuid(0), 0);
	} else {
		check_user_paths();
	}
	(void)setenv("HOME", home, 1);
	free(home);
}
END_TEST

START_TEST(json_gives_values_and_sources)
{
	struct tally_errmsg msg;
	const cJSON *field;
	struct tally_buf b;
	struct conf c;
	cJSON *doc;

	ck_assert_int_eq(fix_from_text("backup: {dir: '/a \"b\" \\'}\n"
				       "min_free_bytes: 1K\n",
			     &c, &msg),
	    CONF_RUN);
	tally_buf_init(&b, CONF_FILE_MAX);
	conf_render_json(&c, &b);
	tally_buf_u8(&b, 0);
	ck_assert_int_eq(b.err, 0);
	doc = cJSON_Parse((const char *)b.p);
	ck_assert_ptr_nonnull(doc);
	ck_assert_int_eq(cJSON_GetArraySize(doc), CONF_FIELDS);
	for (int i = 0; i < CONF_FIELDS; i++) {
		field =
		    cJSON_GetObjectItemCaseSensitive(doc, conf_fields[i].name);
		ck_assert_int_eq(cJSON_GetArraySize(field), 2);
	}
	field = cJSON_GetObjectItem(doc, "backup.dir");
	ck_assert_str_eq(
	    cJSON_GetObjectItem(field, "value")->valuestring, "/a \"b\" \\");
	ck_assert_str_eq(
	    cJSON_GetObjectItem(field, "source")->valuestring, "file");
	field = cJSON_GetObjectItem(doc, "min_free_bytes");
	ck_assert(cJSON_GetObjectItem(field, "value")->valuedouble == 1024);
	field = cJSON_GetObjectItem(doc, "socket_mode");
	ck_assert_str_eq(
	    cJSON_GetObjectItem(field, "value")->valuestring, "0660");
	cJSON_Delete(doc);
	tally_buf_reset(&b);
	b.limit = 100;
	conf_render_json(&c, &b);
	ck_assert_int_eq(b.err, TALLY_ETOOBIG);
	tally_buf_fini(&b);
	conf_fini(&c);
}
END_TEST

START_TEST(yaml_round_trips)
{
	struct tally_errmsg msg;
	struct tally_buf a, b;
	struct conf c;

	ck_assert_int_eq(fix_from_text("backup: {dir: '/a \"b\" \\ # c: d'}\n"
				       "log: {level: error, format: json}\n",
			     &c, &msg),
	    CONF_RUN);
	tally_buf_init(&a, CONF_FILE_MAX);
	tally_buf_init(&b, CONF_FILE_MAX);
	conf_render_yaml(&c, &a);
	tally_buf_u8(&a, 0);
	conf_fini(&c);
	fix_write((const char *)a.p);
	ck_assert_msg(fix_from(ARGS("-c", fix_file), &c, &msg) == CONF_RUN,
	    "%s", msg.text);
	ck_assert_str_eq(c.backup.dir, "/a \"b\" \\ # c: d");
	ck_assert_int_eq(c.source[CONF_SPIN_US], CONF_FROM_FILE);
	tally_buf_reset(&a);
	tally_buf_reset(&b);
	conf_render_json(&c, &a);
	conf_fini(&c);
	ck_assert_int_eq(fix_from(ARGS("-c", fix_file), &c, &msg), CONF_RUN);
	conf_render_json(&c, &b);
	ck_assert(tally_bytes_eq(tally_buf_bytes(&a), tally_buf_bytes(&b)));
	tally_buf_fini(&a);
	tally_buf_fini(&b);
	conf_fini(&c);
}
END_TEST

START_TEST(lists_parse_from_all_sources)
{
	struct tally_errmsg msg;
	struct conf c;
	char **list;

	(void)setenv("T_SEEDS", "c:3,d:4", 1);
	ck_assert_int_eq(
	    fix_from_text("join: ['a:1', '${T_SEEDS}']\n", &c, &msg), CONF_RUN);
	ck_assert_str_eq(c.join, "a:1,c:3,d:4");
	ck_assert_str_eq(c.listen.peer, "[::]:8082");
	list = conf_join_list(&c);
	ck_assert_str_eq(list[0], "a:1");
	ck_assert_str_eq(list[1], "c:3");
	ck_assert_str_eq(list[2], "d:4");
	ck_assert_ptr_null(list[3]);
	free(list);
	conf_fini(&c);
	(void)setenv("TALLY_JOIN", "e:5", 1);
	ck_assert_int_eq(fix_from_text("join: []\n", &c, &msg), CONF_RUN);
	ck_assert_str_eq(c.join, "e:5");
	conf_fini(&c);
	ck_assert_int_eq(
	    fix_from(ARGS("-s", "/s", "-D", "/d", "--join", "f:6,g:7",
			 "--listen-peer", "h:8", "--advertise", "i:9"),
		&c, &msg),
	    CONF_RUN);
	ck_assert_str_eq(c.join, "f:6,g:7");
	ck_assert_str_eq(c.listen.peer, "h:8");
	ck_assert_str_eq(c.advertise, "i:9");
	conf_fini(&c);
	(void)unsetenv("TALLY_JOIN");
	ck_assert_int_eq(fix_from_text("join:\n", &c, &msg), CONF_RUN);
	ck_assert_str_eq(c.join, "");
	ck_assert_str_eq(c.listen.peer, "");
	list = conf_join_list(&c);
	ck_assert_ptr_null(list[0]);
	free(list);
	conf_fini(&c);
}
END_TEST

START_TEST(a_secret_is_never_shown)
{
	static const char secret[] = "0123456789abcdef0123456789abcdef";
	struct tally_errmsg msg;
	char text[2000] = "instance_secret: x", *end = text + strlen(text);
	struct tally_buf b;
	struct conf c;

	(void)setenv("TALLY_INSTANCE_SECRET", secret, 1);
	ck_assert_int_eq(fix_from_text("", &c, &msg), CONF_RUN);
	tally_buf_init(&b, CONF_FILE_MAX);
	conf_render_json(&c, &b);
	conf_render_yaml(&c, &b);
	tally_buf_u8(&b, 0);
	ck_assert_ptr_null(strstr((const char *)b.p, secret));
	ck_assert_ptr_nonnull(strstr((const char *)b.p,
	    "\"instance_secret\":{\"value\":\"********\",\"source\":\"env\"}"));
	tally_buf_fini(&b);
	conf_forget_secret(&c);
	ck_assert_str_eq(c.instance_secret, "********************************");
	conf_fini(&c);
	fix_clear_env();
	memset(end, 'x', 1024);
	fix_refuses(text, ":1: instance_secret: must have at most 1024 bytes");
}
END_TEST

/* Capture the output for these arguments, which must be valid. */
static char *printed(const char *const *args)
{
	static char text[CONF_FILE_MAX];
	struct tally_errmsg msg;
	int keep = dup(STDOUT_FILENO);
	FILE *f = tmpfile();
	enum conf_action action;
	struct conf c;

	ck_assert_ptr_nonnull(f);
	(void)fflush(stdout);
	ck_assert_int_ge(dup2(fileno(f), STDOUT_FILENO), 0);
	action = fix_from(args, &c, &msg);
	if (action == CONF_CHECK)
		conf_print(&c);
	else
		ck_assert_int_eq(action, CONF_EXIT_OK);
	conf_fini(&c);
	(void)fflush(stdout);
	ck_assert_int_ge(dup2(keep, STDOUT_FILENO), 0);
	(void)close(keep);
	rewind(f);
	text[fread(text, 1, sizeof(text) - 1, f)] = 0;
	(void)fclose(f);
	return text;
}

START_TEST(informational_options_print)
{
	char want[400];
	char *text;

	ck_assert_str_eq(
	    printed(ARGS("--version")), "tallyd " PACKAGE_VERSION "\n");
	ck_assert_ptr_nonnull(strstr(printed(ARGS("--help")), "--node-id ID"));
	fix_write("raft:\n  snapshot_entries: 9\n");
	(void)setenv("TALLY_LOG_LEVEL", "warn", 1);
	text = printed(
	    ARGS("-c", fix_file, "-D", "/d", "-s", "/s", "--check-config"));
	(void)snprintf(want, sizeof(want),
	    "# from %s\nnode_id: 0 # default\nname: \"\" # default\n"
	    "cluster_id: \"\" # default\ndata_dir: \"/d\" # flag\n",
	    fix_file);
	ck_assert_int_eq(strncmp(text, want, strlen(want)), 0);
	ck_assert_ptr_nonnull(
	    strstr(text, "\nraft:\n"
			 "  election_timeout_ms: 1000 # default\n"
			 "  heartbeat_ms: 100 # default\n"
			 "  snapshot_log_bytes: 33554432 # default\n"
			 "  pinned_log_bytes: 1073741824 # default\n"
			 "  snapshot_entries: 9 # file\n"
			 "log:\n"
			 "  level: \"warn\" # env\n"));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {defaults_are_the_documented_ones,
	    socket_option_hides_the_variable_of_clients,
	    sources_follow_precedence, bad_environment_and_flags_are_named,
	    usage_errors_name_the_argument, explicit_file_must_exist,
	    service_directories_are_used, default_paths_depend_on_user,
	    json_gives_values_and_sources, yaml_round_trips,
	    lists_parse_from_all_sources, a_secret_is_never_shown,
	    informational_options_print};

	return RUN_TESTS_WITHIN("conf", fix_open, fix_close, tests);
}
