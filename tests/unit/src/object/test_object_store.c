/* SPDX-License-Identifier: Apache-2.0
 *
 * The contract of both object store backends. The cases use a directory, or the
 * bucket named by TEST_BUCKET (see tests/integ/object_store.sh).
 */
#include <config.h>

#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <netdb.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/mem.h"
#include "lib/fail.h"
#include "lib/run.h"
#include "object/object_store.h"

#define OK(call) ck_assert_msg((call) == 0, "%s: %s", #call, msg.text)
#define FAILS(call, err, part)                                                 \
	ck_assert_msg((call) == (err) && strstr(msg.text, part), "%s: %s",     \
	    #call, msg.text)

enum { LARGE_BYTES = 16 << 20 }; /* exactly two parts */

static char *dir, *location;
static struct object_store *store;
static struct tally_errmsg msg;
static struct tally_buf buf;

static void setup(void)
{
	const char *bucket = getenv("TEST_BUCKET");

	dir = run_tmpdir();
	location = tally_format("%s%s/new prefix/", bucket ? bucket : "", dir);
	OK(object_store_open(location, NULL, &store, &msg));
	tally_buf_init(&buf, LARGE_BYTES);
}

static void teardown(void)
{
	tally_buf_fini(&buf);
	object_store_close(store);
	run_rmtree(dir);
	free(dir);
	free(location);
}

static void put(const char *name, const char *text)
{
	OK(object_put(store, name, tally_bytes_str(text), &msg));
}

static void expect_buffer(const char *text)
{
	tally_buf_u8(&buf, 0);
	ck_assert_str_eq((char *)buf.p, text);
	tally_buf_reset(&buf);
}

static int collect(const char *name, uint64_t size, void *arg)
{
	tally_buf_printf(arg, "%s=%u ", name, (unsigned)size);
	return 0;
}

static void expect_list(const char *prefix, const char *after, const char *text)
{
	OK(object_list(store, prefix, after, collect, &buf, &msg));
	expect_buffer(text);
}

START_TEST(put_replaces_and_delete_removes)
{
	const char *name = "a/b c+&<%:=?";
	uint64_t size;

	put(name, "");
	put(name, "second");
	OK(object_stat(store, name, &size, &msg));
	ck_assert_uint_eq(size, 6);
	OK(object_get(store, name, &buf, &msg));
	expect_buffer("second");
	expect_list("", NULL, "a/b c+&<%:=?=6 ");
	OK(object_delete(store, name, &msg));
	OK(object_delete(store, name, &msg));
	ck_assert_int_eq(object_get(store, name, &buf, &msg), TALLY_ENOTFOUND);
	ck_assert_int_eq(
	    object_stat(store, name, &size, &msg), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(create_is_exclusive_and_repeatable)
{
	OK(object_create(store, "x/y", tally_bytes_str("one"), &msg));
	OK(object_create(store, "x/y", tally_bytes_str("one"), &msg));
	ck_assert_int_eq(
	    object_create(store, "x/y", tally_bytes_str("on"), &msg),
	    TALLY_EEXIST);
	OK(object_get(store, "x/y", &buf, &msg));
	expect_buffer("one");
}
END_TEST

START_TEST(probe_is_repeatable)
{
	OK(object_probe(store, "probe", &msg));
	OK(object_probe(store, "probe", &msg));
}
END_TEST

START_TEST(deferred_objects_exist_after_sync)
{
	OK(object_put_deferred(store, "a/b/c", tally_bytes_str("old"), &msg));
	OK(object_put_deferred(store, "d", tally_bytes_str("22"), &msg));
	OK(object_put_deferred(store, "a/b/c", tally_bytes_str("1"), &msg));
	put("e", "");
	OK(object_list(store, "e", NULL, collect, &buf, &msg));
	OK(object_sync(store, &msg));
	OK(object_sync(store, &msg));
	expect_list("", NULL, "e=0 a/b/c=1 d=2 e=0 ");
}
END_TEST

START_TEST(ranges_end_with_the_object)
{
	put("x", "0123456789");
	put("empty", "");
	OK(object_read(store, "x", 2, 3, &buf, &msg));
	OK(object_read(store, "x", 8, 5, &buf, &msg));
	OK(object_read(store, "x", 10, 5, &buf, &msg));
	OK(object_read(store, "empty", 0, 5, &buf, &msg));
	expect_buffer("23489");
}
END_TEST

START_TEST(get_respects_the_buffer_limit)
{
	put("x", "0123456789");
	tally_buf_init(&buf, 9);
	ck_assert_int_eq(object_get(store, "x", &buf, &msg), TALLY_ETOOBIG);
}
END_TEST

START_TEST(listing_is_sorted_and_filtered)
{
	expect_list("", NULL, "");
	put("a0", "1");
	put("a/c/d", "22");
	put("a/b", "");
	put("a.b", "1");
	expect_list("", NULL, "a.b=1 a/b=0 a/c/d=2 a0=1 ");
	expect_list("a/", "a", "a/b=0 a/c/d=2 ");
	expect_list("a", "a/b", "a/c/d=2 a0=1 ");
	expect_list("a/", "b", "");
	expect_list("a00", NULL, "");
}
END_TEST

START_TEST(listing_spans_pages)
{
	char name[16];

	for (unsigned i = 0; i < 1001; i++) {
		snprintf(name, sizeof(name), "%04u", i);
		put(name, "");
	}
	OK(object_list(store, "", NULL, collect, &buf, &msg));
	tally_buf_drop(&buf, 999 * strlen("0000=0 "));
	expect_buffer("0999=0 1000=0 ");
}
END_TEST

START_TEST(large_objects_round_trip)
{
	uint8_t *data = tally_alloc(LARGE_BYTES);
	struct tally_bytes all = tally_bytes(data, LARGE_BYTES);

	randombytes_buf(data, LARGE_BYTES);
	OK(object_put(store, "c", all, &msg));
	expect_list("", NULL, "c=16777216 ");
	OK(object_get(store, "c", &buf, &msg));
	ck_assert(tally_bytes_eq(tally_buf_bytes(&buf), all));
	free(data);
}
END_TEST

START_TEST(names_cannot_leave_the_root)
{
	static const char *const names[] = {
	    "", "../x", "a/../../x", "/x", "a/"};

	for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
		ck_assert_int_eq(
		    object_get(store, names[i], &buf, &msg), TALLY_EINVAL);
}
END_TEST

START_TEST(wrong_credentials_are_reported)
{
	char *secret = tally_strdup(getenv("AWS_SECRET_ACCESS_KEY"));

	object_store_close(store);
	setenv("AWS_SECRET_ACCESS_KEY", "wrong", 1);
	OK(object_store_open(location, NULL, &store, &msg));
	setenv("AWS_SECRET_ACCESS_KEY", secret, 1);
	free(secret);
	ck_assert_int_eq(object_get(store, "x", &buf, &msg), TALLY_EPERM);
	ck_assert_ptr_nonnull(strstr(msg.text, "SignatureDoesNotMatch"));
}
END_TEST

START_TEST(missing_bucket_is_not_empty)
{
	object_store_close(store);
	OK(object_store_open("s3://missing", NULL, &store, &msg));
	ck_assert_int_eq(
	    object_list(store, "", NULL, collect, &buf, &msg), TALLY_EIO);
	ck_assert_ptr_nonnull(strstr(msg.text, "NoSuchBucket"));
}
END_TEST

static void reopen(struct object_store_opts opts)
{
	object_store_close(store);
	OK(object_store_open(location, &opts, &store, &msg));
}

/* Return the number of entries in the location's directory. */
static int count_entries(void)
{
	DIR *d = opendir(location);
	int n = 0;

	ck_assert_ptr_nonnull(d);
	while (readdir(d))
		n++;
	closedir(d);
	return n - 2;
}

START_TEST(missing_volume_is_an_error)
{
	const struct tally_bytes data = tally_bytes_str("1");

	reopen((struct object_store_opts){.root_must_exist = true});
	FAILS(
	    object_put(store, "x", data, &msg), TALLY_ENOTFOUND, "is missing");
	FAILS(object_delete(store, "x", &msg), TALLY_ENOTFOUND, "is missing");
	FAILS(object_list(store, "", NULL, collect, &buf, &msg),
	    TALLY_ENOTFOUND, "is missing");
	ck_assert_int_eq(mkdir(location, 0700), 0);
	put("a/b", "1");
	OK(object_put_deferred(store, "x", data, &msg));
	ck_assert_int_eq(chdir(dir), 0);
	ck_assert_int_eq(rename(location, "away"), 0);
	FAILS(object_sync(store, &msg), TALLY_ENOTFOUND, "is missing");
	ck_assert_int_eq(rename("away", location), 0);
	expect_list("", NULL, "a/b=1 ");
}
END_TEST

START_TEST(links_are_not_followed)
{
	put("a/b", "1");
	ck_assert_int_eq(chdir(location), 0);
	ck_assert_int_eq(symlink("a", "dir") || symlink("a/b", "file"), 0);
	ck_assert_int_ne(object_get(store, "file", &buf, &msg), 0);
	ck_assert_int_ne(object_get(store, "dir/b", &buf, &msg), 0);
	ck_assert_int_ne(object_delete(store, "dir/b", &msg), 0);
	ck_assert_int_ne(
	    object_put(store, "dir/c", tally_bytes_str(""), &msg), 0);
	put("file", "22");
	expect_list("", NULL, "a/b=1 file=2 ");
}
END_TEST

START_TEST(crash_leaves_nothing)
{
	pid_t pid = fork();
	int status;

	if (pid == 0) {
		const int err =
		    object_put_deferred(store, "x", tally_bytes_str("1"), &msg);

		_exit(err ? EXIT_FAILURE : EXIT_SUCCESS);
	}
	ck_assert(waitpid(pid, &status, 0) == pid && status == 0);
	ck_assert_int_eq(count_entries(), 1);
	expect_list("", NULL, "");
	ck_assert_int_eq(count_entries(), 0);
}
END_TEST

START_TEST(deletion_does_not_disturb_a_writer)
{
	pid_t pid = fork();
	const char *name = pid ? "a/b/parent" : "a/b/child";
	int status, err = 0;

	for (int i = 0; !err && i < 50; i++)
		err = object_put(store, name, tally_bytes_str(""), &msg) ||
		      object_list(store, "", NULL, collect, &buf, &msg) ||
		      object_delete(store, name, &msg);
	if (pid == 0)
		_exit(err);
	OK(err);
	ck_assert(waitpid(pid, &status, 0) == pid && status == 0);
	ck_assert_int_eq(count_entries(), 0);
}
END_TEST

START_TEST(reserve_stops_writes_but_not_deletions)
{
	put("x", "1");
	reopen((struct object_store_opts){.min_free_bytes = 1ULL << 60});
	FAILS(object_put(store, "y", tally_bytes_str("1"), &msg), TALLY_EFULL,
	    "remain free");
	OK(object_delete(store, "x", &msg));
	ck_assert_int_eq(count_entries(), 0);
}
END_TEST

static bool has(const char *name, const char *text)
{
	tally_buf_reset(&buf);
	return !object_get(store, name, &buf, &msg) &&
	       tally_bytes_eq(tally_buf_bytes(&buf), tally_bytes_str(text));
}

START_TEST(a_failed_call_leaves_the_old_or_the_new_object)
{
	struct fail_loop loop = {.kinds = FAIL_FILE, .code = EIO};

	while (fail_next(&loop)) {
		int err;

		if (!has("a/b", "old"))
			put("a/b", "old");
		fail_begin(&loop);
		err = object_put(store, "a/b", tally_bytes_str("new"), &msg);
		(void)fail_end(&loop);
		RUN_MUST(has("a/b", "new") || (err && has("a/b", "old")));
		tally_buf_reset(&buf);
		expect_list("", NULL, "a/b=3 ");
		ck_assert_int_eq(count_entries(), 1);
	}
}
END_TEST

START_TEST(a_failed_read_is_not_an_absent_object)
{
	struct fail_loop loop = {.kinds = FAIL_FILE | FAIL_ALLOC, .code = EIO};

	put("a/b", "1");
	while (fail_next(&loop)) {
		uint64_t size = 0;
		int err;

		tally_buf_fini(&buf);
		fail_begin(&loop);
		if (!(err = object_stat(store, "a/b", &size, &msg)) &&
		    !(err = object_get(store, "a/b", &buf, &msg)))
			err = object_list(store, "", NULL, collect, &buf, &msg);
		(void)fail_end(&loop);
		RUN_MUST_MSG(
		    !err || err == TALLY_EIO ||
			(err == TALLY_ENOMEM && strstr(msg.text, "memory")),
		    "after %s: %s", loop.call, msg.text);
		if (!err)
			expect_buffer("1a/b=1 ");
	}
}
END_TEST

/* --- through tests/lib/s3_proxy.py */

static void write_file(
    const char *directory, const char *name, const char *text)
{
	OK(tally_file_put(directory, name, tally_bytes_str(text)));
}

static void fault(const char *text)
{
	write_file(getenv("TEST_PROXY"), "fault", text);
}

static void teardown_proxy(void)
{
	fault("");
	teardown();
}

static unsigned lookup_ms;
static _Atomic unsigned lookups;

/* Interpose on libc: every name is that of the proxy, after lookup_ms. */
[[gnu::visibility("default")]] int getaddrinfo(const char *, const char *port,
    const struct addrinfo *hints, struct addrinfo **out)
{
	union {
		void *symbol;
		typeof(getaddrinfo) *call;
	} next = {dlsym(RTLD_NEXT, "getaddrinfo")};

	lookups++;
	usleep(lookup_ms * 1000);
	return next.call("127.0.0.1", port, hints, out);
}

static void name_the_proxy(const char *variable)
{
	char *url = tally_format(
	    "http://s3.test%s", strrchr(getenv("AWS_ENDPOINT_URL"), ':'));

	setenv(variable, url, 1);
	setenv("no_proxy", "*", 1);
	free(url);
}

static int get(void)
{
	tally_buf_reset(&buf);
	return object_get(store, "x", &buf, &msg);
}

START_TEST(probe_finds_faulty_conditions)
{
	fault("conflict 1");
	OK(object_probe(store, "a", &msg));
	fault("ignore-condition");
	FAILS(object_probe(store, "a", &msg), TALLY_ENOTSUP,
	    "ignores conditional");
	FAILS(object_probe(store, "b", &msg), TALLY_ENOTSUP,
	    "ignores conditional");
	fault("not-implemented");
	FAILS(object_probe(store, "c", &msg), TALLY_ENOTSUP,
	    "not support conditional");
}
END_TEST

START_TEST(listings_are_distrusted)
{
	static const char *const faults[][2] = {{"stray-key", "outside"},
	    {"web-page", "malformed"}, {"no-token", "no continuation token"},
	    {"cyclic-tokens 10", "repeats"}, {"same-object", "repeats"}};

	put("a", "");
	put("b", "");
	put("c", "");
	fault("unsorted");
	expect_list("", "a", "b=0 c=0 ");
	fault("dot-key");
	expect_list("", NULL, "b=0 c=0 ");
	for (size_t i = 0; i < sizeof(faults) / sizeof(*faults); i++) {
		fault(faults[i][0]);
		FAILS(object_list(store, "", NULL, collect, &buf, &msg),
		    TALLY_EIO, faults[i][1]);
		ck_assert_uint_eq(buf.len, 0);
	}
}
END_TEST

START_TEST(empty_pages_do_not_end_a_listing)
{
	fault("empty-pages 1100");
	expect_list("", NULL, "a=0 ");
}
END_TEST

START_TEST(transient_errors_are_retried)
{
	const char *document = "<Error><Code>SlowDown</Code></Error>";
	uint64_t size;

	fault("error-in-200 1");
	put("x", document);
	fault("internal 1");
	OK(object_stat(store, "x", &size, &msg));
	fault("cut 1");
	OK(get());
	expect_buffer(document);
	fault("request-timeout 1");
	put("y", "");
	fault("error-in-200 1");
	OK(object_delete(store, "x", &msg));
	fault("error-in-200 1");
	expect_list("", NULL, "y=0 ");
}
END_TEST

START_TEST(throttling_is_outlasted)
{
	const tally_msec start_ms = tally_clock_mono_ms();

	reopen((struct object_store_opts){.attempts = 1});
	fault("retry-after 1");
	put("x", "");
	ck_assert_int_ge(tally_clock_mono_ms() - start_ms, 1000);
	fault("slow-down 2");
	expect_list("", NULL, "x=0 ");
	fault("too-many 1");
	OK(object_delete(store, "x", &msg));
	expect_list("", NULL, "");
}
END_TEST

START_TEST(truncated_bodies_are_errors)
{
	put("x", "0123456789");
	fault("cut-without-length 1");
	FAILS(get(), TALLY_EIO, "truncated");
	fault("short-range");
	FAILS(
	    object_read(store, "x", 2, 4, &buf, &msg), TALLY_EIO, "truncated");
	ck_assert_uint_eq(buf.len, 0);
}
END_TEST

START_TEST(silent_server_times_out)
{
	reopen((struct object_store_opts){.attempts = 4, .stall_s = 1});
	fault("hang 1");
	FAILS(get(), TALLY_ECONN, "timed out");
}
END_TEST

START_TEST(a_server_can_demand_virtual_hosts)
{
	uint64_t size;

	fault("virtual-only:PathStyleDomainForbidden");
	FAILS(get(), TALLY_EPERM, "PathStyleDomainForbidden"); /* an address */
	name_the_proxy("AWS_ENDPOINT_URL");
	reopen((struct object_store_opts){0});
	put("x", "1");
	reopen((struct object_store_opts){0});
	expect_list("", NULL, "x=1 ");
	reopen((struct object_store_opts){0});
	OK(object_stat(store, "x", &size, &msg));
	ck_assert_uint_eq(size, 1);
	reopen((struct object_store_opts){0});
	FAILS(object_stat(store, "y", &size, &msg), TALLY_ENOTFOUND, "/y");
}
END_TEST

static void select_style(const char *style)
{
	char *text = tally_format(
	    "[default]\ns3 =\n  a = b\n  addressing_style = %s\n", style);

	write_file(dir, "config", text);
	free(text);
	ck_assert_int_eq(chdir(dir), 0);
	setenv("AWS_CONFIG_FILE", "config", 1);
}

START_TEST(the_profile_selects_the_addressing_style)
{
	struct object_store *other;

	select_style("virtual");
	reopen((struct object_store_opts){0});
	put("x", ""); /* an address has no virtual hosts */
	name_the_proxy("AWS_ENDPOINT_URL");
	fault("virtual-only:Unheard");
	reopen((struct object_store_opts){0});
	OK(get());
	select_style("virtual\nendpoint_url = http://another.test");
	reopen((struct object_store_opts){0});
	FAILS(get(), TALLY_EPERM, "addressing_style = virtual");
	select_style("auto");
	reopen((struct object_store_opts){0});
	FAILS(get(), TALLY_EPERM, "addressing_style = virtual");
	select_style("path");
	fault("virtual-only:PathStyleDomainForbidden");
	reopen((struct object_store_opts){0});
	FAILS(get(), TALLY_EPERM, "PathStyleDomainForbidden");
	select_style("host");
	FAILS(object_store_open(location, NULL, &other, &msg), TALLY_EINVAL,
	    "addressing_style");
}
END_TEST

static char *key_id, *key_secret;

/* Store the object "x", and reopen the store without any credentials. */
static void drop_credentials(void)
{
	put("x", "");
	key_id = tally_strdup(getenv("AWS_ACCESS_KEY_ID"));
	key_secret = tally_strdup(getenv("AWS_SECRET_ACCESS_KEY"));
	unsetenv("AWS_ACCESS_KEY_ID");
	unsetenv("AWS_SECRET_ACCESS_KEY");
	setenv("AWS_EC2_METADATA_DISABLED", "true", 1);
	setenv("HOME", dir, 1);
	ck_assert_int_eq(chdir(dir) || mkdir(".aws", 0700), 0);
	reopen((struct object_store_opts){0});
	FAILS(get(), TALLY_EPERM, "no S3 credentials");
}

static void write_profile(const char *secret)
{
	char *text = tally_format(
	    "[default]\naws_access_key_id = other\n"
	    "# comment\n[backup]\r\naws_access_key_id=%s\r\n"
	    "aws_secret_access_key = %s\ns3 =\n  aws_access_key_id = nested\n",
	    key_id, secret);

	write_file(".aws", "credentials", text);
	free(text);
}

START_TEST(credentials_file_is_reread)
{
	drop_credentials();
	setenv("AWS_PROFILE", "backup", 1);
	FAILS(get(), TALLY_EPERM, "AWS_PROFILE");
	write_profile("revoked");
	FAILS(get(), TALLY_EPERM, "SignatureDoesNotMatch");
	write_profile(key_secret);
	OK(get());
	write_file(".aws", "credentials", "");
	OK(get());
}
END_TEST

/* Make the process print these credentials. Each run appends to "runs". */
static void write_process(const char *secret, const char *expiry)
{
	char *text =
	    tally_format("{\"Version\": 1, \"AccessKeyId\": \"%s\", "
			 "\"SecretAccessKey\": \"%s\", \"Expiration\": \"%s\"}",
		key_id, secret, expiry);

	write_file(".", "keys", text);
	write_file(".aws", "config",
	    "[profile default]\ncredential_process = echo >>runs; cat keys\n");
	free(text);
}

static off_t process_runs(void)
{
	struct stat st;

	return stat("runs", &st) ? 0 : st.st_size;
}

START_TEST(process_is_rerun_on_rejection)
{
	drop_credentials();
	write_process("revoked", "2200-01-01T00:00:00Z");
	FAILS(get(), TALLY_EPERM, "SignatureDoesNotMatch");
	write_process(key_secret, "2200-01-01T00:00:00Z");
	OK(get());
	ck_assert_int_eq(unlink("runs") || unlink("keys"), 0);
	reopen((struct object_store_opts){0});
	OK(get());
	ck_assert_int_eq(process_runs(), 0);
	fault("expired");
	FAILS(get(), TALLY_EPERM, "credential_process: it ended with status 1");
	ck_assert_ptr_null(strstr(msg.text, key_secret));
}
END_TEST

START_TEST(failed_refresh_retains_credentials)
{
	char expiry[32];

	drop_credentials();
	tally_clock_rfc3339(tally_clock_real_ns() + 2000000000, expiry);
	write_process(key_secret, expiry);
	OK(get());
	ck_assert_int_eq(unlink("keys"), 0);
	for (; process_runs() < 2; usleep(50000))
		OK(get());
}
END_TEST

static void set_proxy_url(const char *variable, const char *path)
{
	char *url = tally_format("%s%s", getenv("AWS_ENDPOINT_URL"), path);

	setenv(variable, url, 1);
	free(url);
}

START_TEST(instance_role_is_used)
{
	drop_credentials();
	unsetenv("AWS_EC2_METADATA_DISABLED");
	setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1", 1);
	FAILS(get(), TALLY_EPERM, "hop limit");
	set_proxy_url("AWS_EC2_METADATA_SERVICE_ENDPOINT", "/");
	OK(get());
}
END_TEST

/* Each lookup takes longer than the timeout of what follows it. */
START_TEST(slow_lookups_are_outlasted)
{
	drop_credentials();
	name_the_proxy("AWS_EC2_METADATA_SERVICE_ENDPOINT");
	unsetenv("AWS_EC2_METADATA_DISABLED");
	lookup_ms = 1100;
	OK(get());
	name_the_proxy("AWS_ENDPOINT_URL");
	reopen((struct object_store_opts){.attempts = 1});
	lookup_ms = 5300;
	lookups = 0;
	OK(get());
	reopen((struct object_store_opts){0});
	OK(get());
	ck_assert_uint_eq(lookups, 1);
}
END_TEST

START_TEST(container_role_is_used)
{
	drop_credentials();
	set_proxy_url("AWS_CONTAINER_CREDENTIALS_FULL_URI", "/container");
	setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token", 1);
	write_file(".", "token", "identity\n");
	OK(get());
}
END_TEST

START_TEST(web_identity_is_used)
{
	drop_credentials();
	set_proxy_url("AWS_ENDPOINT_URL_STS", "/sts");
	setenv("AWS_WEB_IDENTITY_TOKEN_FILE", "token", 1);
	write_file(".", "token", "identity");
	OK(get());
}
END_TEST

int main(void)
{
	const TTest *common[] = {put_replaces_and_delete_removes,
	    create_is_exclusive_and_repeatable, probe_is_repeatable,
	    deferred_objects_exist_after_sync, ranges_end_with_the_object,
	    get_respects_the_buffer_limit, listing_is_sorted_and_filtered,
	    large_objects_round_trip, names_cannot_leave_the_root};
	const TTest *s3[] = {listing_spans_pages,
	    wrong_credentials_are_reported, missing_bucket_is_not_empty};
	const TTest *directory[] = {missing_volume_is_an_error,
	    links_are_not_followed, crash_leaves_nothing,
	    deletion_does_not_disturb_a_writer,
	    reserve_stops_writes_but_not_deletions,
	    a_failed_call_leaves_the_old_or_the_new_object,
	    a_failed_read_is_not_an_absent_object};
	const TTest *proxy[] = {probe_is_repeatable, large_objects_round_trip,
	    probe_finds_faulty_conditions, listings_are_distrusted,
	    empty_pages_do_not_end_a_listing, transient_errors_are_retried,
	    throttling_is_outlasted, truncated_bodies_are_errors,
	    silent_server_times_out, a_server_can_demand_virtual_hosts,
	    the_profile_selects_the_addressing_style,
	    credentials_file_is_reread, process_is_rerun_on_rejection,
	    failed_refresh_retains_credentials, instance_role_is_used,
	    container_role_is_used, web_identity_is_used,
	    slow_lookups_are_outlasted};
	int status;

	if (getenv("TEST_PROXY"))
		return RUN_TESTS_WITHIN(
		    "faulty S3", setup, teardown_proxy, proxy);
	status = RUN_TESTS_WITHIN("object store", setup, teardown, common);
	if (getenv("TEST_BUCKET"))
		status |= RUN_TESTS_WITHIN("S3", setup, teardown, s3);
	else
		status |=
		    RUN_TESTS_WITHIN("directory", setup, teardown, directory);
	return status;
}
