// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/conf/conf_priv.h"
#include "lib/conf_fix.h"
#include "lib/fail.h"
#include "lib/run.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Tests of configuration file parsing and its error messages. */

static void check_own(const struct conf *c)
{
	ck_assert_uint_eq(c->node_id, UINT64_MAX);
	ck_assert_str_eq(c->data_dir, "/data");
	ck_assert_str_eq(c->socket, "/sock et");
	ck_assert_uint_eq(c->socket_mode, 0600);
	ck_assert_uint_eq(c->socket_gid, 0);
	ck_assert_int_eq(c->socket_role, CONF_ROLE_NONE);
	ck_assert_int_eq(c->public_role, CONF_ROLE_READONLY);
	ck_assert_str_eq(c->cors_origins, "https://a.example,http://b:81");
	ck_assert_str_eq(c->listen.public, "10.0.0.1:80");
	ck_assert_str_eq(c->listen.private, "[::1]:81");
	ck_assert_str_eq(c->listen.peer, "[::1]:0");
	ck_assert_str_eq(c->listen.metrics, "10.0.0.1:9464");
	ck_assert_uint_eq(c->timeouts.header_s, 3);
	ck_assert_uint_eq(c->timeouts.body_s, 60);
	ck_assert_uint_eq(c->timeouts.idle_s, 300);
	ck_assert_str_eq(c->listen.allow, "10.0.0.0/8,fd00::/8");
	ck_assert_str_eq(c->listen.proxies, "10.0.0.1");
	ck_assert_uint_eq(c->audit.max_bytes, 1 << 20);
	ck_assert(!c->audit.changes);
	ck_assert(c->audit.reads);
	ck_assert_uint_eq(c->sessions.max_connections, 5);
	ck_assert_str_eq(c->advertise, "node1.example.org:8082");
	ck_assert_str_eq(c->join, "a:1,b:65535");
	ck_assert_str_eq(c->name, "node1");
	ck_assert_uint_eq(c->bootstrap_expect, 2);
	ck_assert_str_eq(c->role, "voter");
	ck_assert_uint_eq(c->max_lag_ms, 2500);
}

/* Report whether a setting needs a file or credentials to be valid. */
static bool needs_resources(int id)
{
	return id == CONF_TLS_CERT || id == CONF_TLS_KEY ||
	       id == CONF_BACKUP_KEY_FILE || id == CONF_BACKUP_OLD_KEY_FILES ||
	       id == CONF_BACKUP_PASSPHRASE_FILE || id == CONF_BACKUP_S3 ||
	       id == CONF_ARCHIVE_S3 || id == CONF_BLOBS_S3 ||
	       id == CONF_BLOBS_KEY_FILE;
}

static void check_parts(const struct conf *c)
{
	ck_assert_str_eq(conf_archive_location(c), "/a");
	ck_assert_uint_eq(c->archive.max_age_s, 7200);
	ck_assert_uint_eq(c->archive.max_bytes, UINT64_C(3) << 30);
	ck_assert_uint_eq(c->archive.base_every_s, 60);
	ck_assert_uint_eq(c->archive.spool_bytes, 1 << 20);
	ck_assert_str_eq(
	    c->instance_secret, "0123456789abcdef0123456789abcdef");
	ck_assert_str_eq(c->instance_secret_file, "/sec ret");
	ck_assert_uint_eq(c->raft.election_timeout_ms, 500);
	ck_assert_uint_eq(c->raft.heartbeat_ms, 250);
	ck_assert_uint_eq(c->raft.snapshot_log_bytes, 1 << 30);
	ck_assert_uint_eq(c->raft.pinned_log_bytes, 2 << 20);
	ck_assert_uint_eq(c->raft.snapshot_entries, 7);
	ck_assert_str_eq(c->log.level, "DEBUG,raft=warn");
	ck_assert_str_eq(c->log.output, "/log");
	ck_assert_str_eq(c->log.fields, "level,message");
	ck_assert(c->log.access);
	ck_assert_uint_eq(c->log.slow_ms, 20);
	ck_assert_str_eq(c->tracing.endpoint, "http://t:4318");
	ck_assert_uint_eq(c->tracing.sample_percent, 7);
	ck_assert_str_eq(c->pid_file, "/pid");
	ck_assert_int_eq(c->log.format, TALLY_LOG_JSON);
	ck_assert_str_eq(c->backup.dir, "/b");
	ck_assert_uint_eq(c->backup.keep, 3);
	ck_assert_uint_eq(c->blobs.grace_s, 9);
	ck_assert_uint_eq(c->rate_limiters.values.limit, 10);
	ck_assert_uint_eq(c->rate_limiters.values.burst, 20);
	ck_assert_uint_eq(c->rate_limiters.cache.limit, 1);
	ck_assert_uint_eq(c->rate_limiters.events.limit, 3);
	ck_assert_uint_eq(c->rate_limiters.events.burst, 0);
	ck_assert_uint_eq(c->rate_limiters.others.limit, 6);
	ck_assert_uint_eq(c->blobs.scrub_s, 8);
	ck_assert_str_eq(c->blobs.dir, "/c");
	ck_assert_uint_eq(c->blobs.cache_bytes, 64 << 20);
	ck_assert_uint_eq(c->cache.max_bytes, 1 << 20);
	ck_assert_uint_eq(c->cache.keys_s, 300);
	ck_assert_uint_eq(c->cache.default_ttl_s, 5);
	ck_assert_uint_eq(c->events.max_count, 7);
	ck_assert_uint_eq(c->events.max_bytes, 4096);
	ck_assert_uint_eq(c->events.max_age_s, 0);
	ck_assert_uint_eq(c->max_blob_size, UINT64_C(3) << 30);
	ck_assert_uint_eq(c->drain_timeout_s, 0);
	ck_assert_uint_eq(c->max_conns, 1);
	ck_assert_uint_eq(c->max_value_size, 1984 << 10);
	ck_assert_uint_eq(c->max_store_bytes, UINT64_C(2) << 40);
	ck_assert_uint_eq(c->min_free_bytes, 102400);
	ck_assert_uint_eq(c->store_scrub_s, 7200);
	ck_assert_uint_eq(c->commit_delay_us, 5);
	ck_assert_uint_eq(c->spin_us, 6);
}

START_TEST(a_file_sets_every_field)
{
	struct tally_errmsg msg;
	struct conf c;

	fix_write(
	    "node_id: 18446744073709551615\n"
	    "data_dir: \"/data\"\n"
	    "socket: '/sock et'\n"
	    "socket_mode: 0600\n"
	    "socket_group: 0\n"
	    "socket_role: none\n"
	    "public_role: readonly\n"
	    "cors_origins: ['https://a.example', 'http://b:81']\n"
	    "listen:\n"
	    "  public: 10.0.0.1:80\n"
	    "  private: '[::1]:81'\n"
	    "  metrics: 10.0.0.1:9464\n"
	    "  peer: '[::1]:0'\n"
	    "  allow: [10.0.0.0/8, 'fd00::/8']\n"
	    "  proxies: [10.0.0.1]\n"
	    "audit: {max_bytes: 1M, min_age: 1h, changes: no,\n"
	    "  reads: yes}\n"
	    "sessions: {max_connections: 5}\n"
	    "timeouts: {header: 3, body: 1m, idle: 5m, key_grace: 9}\n"
	    "tls: {expiry_warning: 2d}\n"
	    "advertise: node1.example.org:8082\n"
	    "join: [a:1, 'b:65535']\n"
	    "name: node1\n"
	    "cluster_id: 0123456789abcdef0123456789abcdef\n"
	    "bootstrap_expect: 2\n"
	    "role: voter\n"
	    "max_lag_ms: 2500\n"
	    "instance_secret: 0123456789abcdef0123456789abcdef\n"
	    "instance_secret_file: /sec ret\n"
	    "raft:\n"
	    "  election_timeout_ms: 500\n"
	    "  heartbeat_ms: 250\n"
	    "  snapshot_log_bytes: 1G\n"
	    "  pinned_log_bytes: 2M\n"
	    "  snapshot_entries: 7\n"
	    "log: {level: 'DEBUG,raft=warn', format: json,\n"
	    "  output: /log, fields: [level, message], access: yes,\n"
	    "  slow_ms: 20}\n"
	    "pid_file: /pid\n"
	    "tracing: {endpoint: 'http://t:4318', sample_percent: 7}\n"
	    "backup:\n"
	    "  allow_plaintext: yes\n"
	    "  dir: /b\n"
	    "  keep: 3\n"
	    "  group: \"0\"\n"
	    "  max_age: 1h\n"
	    "  schedule: '0 3 * * *'\n"
	    "  full_every: 7\n"
	    "  compression: 3\n"
	    "  rate_limit: 1M\n"
	    "s3: {endpoint: 'http://s3.example.org', region: r, credentials_file: /c}\n"
	    "archive:\n"
	    "  enabled: yes\n"
	    "  dir: /a\n"
	    "  max_age: 2h\n"
	    "  max_bytes: 3G\n"
	    "  base_every: 60\n"
	    "  spool_bytes: 1M\n"
	    "blobs: {grace: 9, scrub: 8, backend: local, dir: /c,\n"
	    "  cache_bytes: 64M}\n"
	    "cache: {max_bytes: 1M, default_ttl: 5, keys: 5m}\n"
	    "events: {max_count: 7, max_bytes: 4K, max_age: 0}\n"
	    "rate_limiters:\n"
	    "  values: {limit: 10, burst: 20}\n"
	    "  cache: {burst: 2, limit: 1}\n"
	    "  events:\n"
	    "    limit: 3\n"
	    "  blobs: {limit: 0}\n"
	    "  system: {limit: 5}\n"
	    "  default: {limit: 6}\n"
	    "drain_timeout: 0\n"
	    "max_conns: 1\n"
	    "max_value_size: 1984K\n"
	    "max_blob_size: 3G\n"
	    "max_store_bytes: 2T\n"
	    "min_free_bytes: 100k\n"
	    "store_scrub: 2h\n"
	    "commit_delay_us: 5\n"
	    "io_threads: 5\n"
	    "spin_us: 6\n");
	ck_assert_msg(fix_from(ARGS("-c", fix_file), &c, &msg) == CONF_RUN,
	    "%s", msg.text);
	for (int i = 0; i < CONF_FIELDS; i++)
		if (!needs_resources(i))
			ck_assert_int_eq(c.source[i], CONF_FROM_FILE);
	check_own(&c);
	check_parts(&c);
	conf_fini(&c);
}
END_TEST

START_TEST(empty_and_null_values_are_unset)
{
	struct tally_errmsg msg;
	struct conf c;

	ck_assert_int_eq(fix_from_text("raft:\n"
				       "log:\n"
				       "  level:\n"
				       "max_conns: ~\n"
				       "spin_us: null\n"
				       "node_id: ''\n",
			     &c, &msg),
	    CONF_RUN);
	ck_assert_uint_eq(c.max_conns, 32768);
	ck_assert_int_eq(c.source[CONF_LOG_LEVEL], CONF_FROM_DEFAULT);
	conf_fini(&c);
	ck_assert_int_eq(fix_from_text("", &c, &msg), CONF_RUN);
	conf_fini(&c);
	ck_assert_int_eq(fix_from_text("---\n", &c, &msg), CONF_RUN);
	conf_fini(&c);
	ck_assert_int_eq(
	    fix_from_text("---\nmax_conns: 5\n...\n", &c, &msg), CONF_RUN);
	ck_assert_uint_eq(c.max_conns, 5);
	conf_fini(&c);
}
END_TEST

START_TEST(variables_are_replaced_in_files)
{
	struct tally_errmsg msg;
	struct conf c;

	(void)setenv("T_NAME", "x y", 1);
	(void)setenv("T_2", "7", 1);
	ck_assert_int_eq(
	    fix_from_text("backup: {dir: '/a/${T_NAME}/$b/${T_2}$'}\n"
			  "max_conns: ${T_2}${T_2}\n",
		&c, &msg),
	    CONF_RUN);
	ck_assert_str_eq(c.backup.dir, "/a/x y/$b/7$");
	ck_assert_uint_eq(c.max_conns, 77);
	conf_fini(&c);
	(void)unsetenv("T_2");
	fix_refuses("spin_us: 1\n\nmax_conns: ${T_2}\n",
	    ":3: max_conns: environment variable 'T_2' is not set");
	fix_refuses("max_conns: ${T_2\n",
	    ":1: max_conns: '${' must be followed by the name of an environment variable and '}'");
	fix_refuses("max_conns: a${}\n",
	    ":1: max_conns: '${' must be followed by the name of an environment variable and '}'");
	fix_refuses("max_conns: ${2T}\n",
	    ":1: max_conns: '${' must be followed by the name of an environment variable and '}'");
}
END_TEST

START_TEST(unknown_names_are_refused_by_line)
{
	fix_refuses("spin_us: 1\nlisten:\n  peers: :8080\n",
	    ":3: unknown field 'listen.peers'");
	fix_refuses(
	    "spin_us: 1\n# x\nraft:\n  heartbeat_ms: 5\n  # y\n  hart: 5\n",
	    ":6: unknown field 'raft.hart'");
	fix_refuses(
	    "raft.heartbeat_ms: 5\n", ":1: unknown field 'raft.heartbeat_ms'");
	fix_refuses("heartbeat_ms: 5\n", ":1: unknown field 'heartbeat_ms'");
	fix_refuses("? [a]\n: 1\n", ":1: unknown field '?'");
	fix_refuses(
	    "backup:\n  ? {a: b}\n  : 1\n", ":2: unknown field 'backup.?'");
}
END_TEST

START_TEST(wrong_shapes_are_refused_by_line)
{
	fix_refuses("spin_us: 1\nspin_us: 1\n",
	    ":2: duplicate 'spin_us', first set on line 1");
	fix_refuses("raft: {}\nlog: {}\nraft: {}\n",
	    ":3: duplicate 'raft', first set on line 1");
	fix_refuses("log: {level: info,\n  level: info}\n",
	    ":2: duplicate 'log.level', first set on line 1");
	fix_refuses("spin_us:\n  - 1\n",
	    ":2: 'spin_us' must be one plain value of at most 4096 bytes");
	fix_refuses("spin_us: {a: 1}\n",
	    ":1: 'spin_us' must be one plain value of at most 4096 bytes");
	fix_refuses("spin_us: &a 1\nmax_conns: *a\n",
	    ":2: 'max_conns' must be one plain value of at most 4096 bytes");
	fix_refuses("socket: \"a\\0b\"\n",
	    ":1: 'socket' must be one plain value of at most 4096 bytes");
	fix_refuses(
	    "raft: 5\n", ":1: 'raft' is a section: indent its fields below it");
	fix_refuses("raft: [5]\n",
	    ":1: 'raft' is a section: indent its fields below it");
	fix_refuses("join: a:1\n", ":1: 'join' must be a list: [a, b]");
	fix_refuses("join: {a: 1}\n", ":1: 'join' must be a list: [a, b]");
	fix_refuses("join:\n- a:1\n- [b]\n",
	    ":3: each element of 'join' must be one plain value of at most 4096 bytes");
	fix_refuses("join: [a:1\n", ":2: did not find expected ',' or ']'");
	fix_refuses("- a\n", ":1: expected 'field: value' lines");
	fix_refuses("hello\n", ":1: expected 'field: value' lines");
	fix_refuses("spin_us: 1\n---\nspin_us: 2\n",
	    ":2: only one YAML document is allowed");
}
END_TEST

START_TEST(bad_syntax_is_refused_by_line)
{
	fix_refuses("spin_us: 1\n\tmax_conns: 1\n",
	    ":2: found a tab character that violates indentation");
	fix_refuses("spin_us: 1\nmax_conns: \"1\n",
	    ":3: found unexpected end of stream");
	fix_refuses("spin_us: 1\n  max_conns: 2\n",
	    ":2: mapping values are not allowed in this context");
}
END_TEST

START_TEST(bad_values_are_refused_by_line)
{
	fix_refuses("\nmax_conns: many\n",
	    ":2: max_conns: must be a number from 1 to 1000000, not 'many'");
	fix_refuses("max_conns: 0\n",
	    ":1: max_conns: must be a number from 1 to 1000000, not '0'");
	fix_refuses("max_conns: 1000001\n",
	    ":1: max_conns: must be a number from 1 to 1000000, not '1000001'");
	fix_refuses("max_conns: 0x10\n",
	    ":1: max_conns: must be a number from 1 to 1000000, not '0x10'");
	fix_refuses("max_conns: +5\n",
	    ":1: max_conns: must be a number from 1 to 1000000, not '+5'");
	fix_refuses("max_conns: 1K\n",
	    ":1: max_conns: must be a number from 1 to 1000000, not '1K'");
	fix_refuses("node_id: 18446744073709551616\n",
	    ":1: node_id: must be a number from 0 to 18446744073709551615, not '18446744073709551616'");
	fix_refuses("max_value_size: 17M\n",
	    ":1: max_value_size: must be a size from 1 to 2031616 (K, M, G, T may follow), not '17M'");
	fix_refuses("max_value_size: 1MB\n",
	    ":1: max_value_size: must be a size from 1 to 2031616 (K, M, G, T may follow), not '1MB'");
	fix_refuses("max_store_bytes: 18446744073709551615T\n",
	    ":1: max_store_bytes: "
	    "must be a size from 1048576 to 8796093022208 (K, M, G, T may follow), not '18446744073709551615T'");
	fix_refuses("socket_mode: 0668\n",
	    ":1: socket_mode: must be an octal mode from 0000 to 0777, not '0668'");
	fix_refuses("socket_mode: 04777\n",
	    ":1: socket_mode: must be an octal mode from 0000 to 0777, not '04777'");
	fix_refuses("log:\n  level: loud\n",
	    ":2: log.level: must be one of debug, info, warning, error, critical, not 'loud'");
	fix_refuses("log:\n  format: xml\n",
	    ":2: log.format: must be one of text, json, not 'xml'");
	fix_refuses("socket_role: root\n",
	    ":1: socket_role: must be one of none, readonly, readwrite, admin, not 'root'");
	fix_refuses("socket_group: no-such-group-here\n",
	    ":1: socket_group: unknown group 'no-such-group-here'");
	fix_refuses("socket_group: 4294967295\n",
	    ":1: socket_group: unknown group '4294967295'");
	fix_refuses("data_dir: \"a\\nb\"\n",
	    ":1: data_dir: must be UTF-8 without control characters");
	fix_refuses("data_dir: \"a\\Nb\"\n",
	    ":1: data_dir: must be UTF-8 without control characters");
	fix_refuses("data_dir: \"a\\u2029\"\n",
	    ":1: data_dir: must be UTF-8 without control characters");
	fix_refuses("raft:\n  heartbeat_ms: 501\n",
	    ":2: raft.heartbeat_ms: "
	    "heartbeat_ms (501) must be at most half of election_timeout_ms (1000)");
	fix_refuses("raft:\n\n  election_timeout_ms: 150\n",
	    ":3: raft.election_timeout_ms: "
	    "heartbeat_ms (100) must be at most half of election_timeout_ms (150)");
}
END_TEST

START_TEST(oversized_input_is_refused)
{
	char text[CONF_FILE_MAX + 8];
	struct tally_errmsg msg;
	struct conf c;

	memset(text, 'a', sizeof(text));
	memcpy(text, "socket: /", 9);
	text[9 + 200] = 0;
	fix_write(text);
	ck_assert_int_eq(
	    fix_from(ARGS("-c", fix_file), &c, &msg), CONF_EXIT_USAGE);
	ck_assert_ptr_nonnull(strstr(msg.text,
	    ":1: socket: must have at most 107 bytes, not 201: '/aaa"));
	conf_fini(&c);
	text[9 + 200] = 'a';
	text[6000] = 0;
	fix_refuses(
	    text, ":1: 'socket' must be one plain value of at most 4096 bytes");
	memset(text, '#', sizeof(text));
	text[CONF_FILE_MAX + 1] = 0;
	fix_refuses(text, ": larger than 65536 bytes");
	text[CONF_FILE_MAX] = 0;
	ck_assert_int_eq(fix_from_text(text, &c, &msg), CONF_RUN);
	conf_fini(&c);
}
END_TEST

START_TEST(bad_addresses_are_refused)
{
	static const char *const bad[] = {"a", "a:", ":1", "a:x", "a:65536",
	    "a:123456", "a b:1", "::1:1", "[::1:1", "[]:1", "a:-1", "a:0"};

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
		char text[100], want[200];

		(void)snprintf(text, sizeof(text), "join: ['%s']\n", bad[i]);
		(void)snprintf(want, sizeof(want),
		    ":1: join: must be a comma-separated list of HOST:PORT, with a port from 1 to 65535, not '%s'",
		    bad[i]);
		fix_refuses(text, want);
	}
	fix_refuses("listen: {peer: 'a'}\n",
	    ":1: listen.peer: must be an address HOST:PORT, with a port from 0 to 65535, not 'a'");
	fix_refuses("advertise: a:1\n",
	    ":1: advertise: requires listen.peer, the address for peer connections");
}
END_TEST

START_TEST(no_memory_is_an_error)
{
	static const char text[] = "raft: {heartbeat_ms: 5}\nsocket: ${HOME}\n";
	struct tally_errmsg msg;
	struct conf_file f;
	unsigned long n;
	int err = TALLY_ENOMEM;

	(void)setenv("HOME", "/x", 1);
	for (n = 1; n < 1000 && err; n++) {
		(void)fail_nth(FAIL_ALLOC, n, 0);
		err = conf_file_parse(tally_bytes_str(text), "f", &f, &msg);
		(void)fail_nth(0, 0, 0);
		if (err)
			ck_assert_int_eq(err, TALLY_ENOMEM);
		else
			ck_assert_str_eq(f.value[CONF_SOCKET], "/x");
		conf_file_fini(&f);
	}
	ck_assert_uint_gt(n, 3);
	ck_assert_int_eq(err, 0);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_file_sets_every_field,
	    empty_and_null_values_are_unset, variables_are_replaced_in_files,
	    unknown_names_are_refused_by_line, wrong_shapes_are_refused_by_line,
	    bad_syntax_is_refused_by_line, bad_values_are_refused_by_line,
	    oversized_input_is_refused, bad_addresses_are_refused,
	    no_memory_is_an_error};

	return RUN_TESTS_WITHIN("conf_file", fix_open, fix_close, tests);
}
