// SPDX-License-Identifier: Apache-2.0
/* Tests of the sources of S3 credentials that need no server. */
#include <config.h>

#include "lib/run.h"

#include <stdlib.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "object/credentials.h"
#include "object/request.h"
#include "object/sigv4.h"

#define OK(call) ck_assert_msg((call) == 0, "%s: %s", #call, msg.text)
#define FAILS(call, err, part)                                                 \
	ck_assert_msg((call) == (err) && strstr(msg.text, part), "%s: %s",     \
	    #call, msg.text)

static struct object_store_opts opts;
static struct s3_credentials keys;
static struct tally_errmsg msg;
static char *dir;

static void set_up(void)
{
	static const char *const variables[] = {"AWS_ACCESS_KEY_ID",
	    "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE",
	    "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI",
	    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"};

	for (size_t i = 0; i < sizeof(variables) / sizeof(*variables); i++)
		unsetenv(variables[i]);
	setenv("AWS_SHARED_CREDENTIALS_FILE", "credentials", 1);
	setenv("AWS_CONFIG_FILE", "config", 1);
	setenv("AWS_EC2_METADATA_DISABLED", "true", 1);
	opts = (struct object_store_opts){.region = "region"};
	dir = run_tmpdir();
	OK(chdir(dir));
}

static void tear_down(void)
{
	run_rmtree(dir);
	free(dir);
}

static void write_file(const char *name, const char *text)
{
	OK(tally_file_put(dir, name, tally_bytes_str(text)));
}

/* Rejecting the previous keys bypasses the cache. */
static int find(void)
{
	return s3_credentials_find(&opts, true, &keys, &msg);
}

static int run_process(const char *command)
{
	return s3_from_process(command, &opts, &keys, &msg);
}

START_TEST(keys_that_are_incomplete_or_unsafe_in_a_header_are_refused)
{
	struct s3_credentials out;
	char long_id[sizeof(out.id) + 1] = "";

	memset(long_id, 'x', sizeof(long_id) - 1);
	FAILS(s3_credentials_set(&out, long_id, "s", NULL, NULL, &msg),
	    TALLY_EPERM, "too long");
	FAILS(s3_credentials_set(&out, "i", "s\r\nHost: x", NULL, NULL, &msg),
	    TALLY_EPERM, "control character");
	FAILS(s3_credentials_set(&out, "i", "s", "\n", NULL, &msg), TALLY_EPERM,
	    "control character");
	FAILS(s3_credentials_set(&out, "i", "s", NULL, "soon", &msg),
	    TALLY_EPERM, "RFC 3339");
	OK(s3_credentials_set(&out, "i", "s", "", "", &msg));
	setenv("AWS_ACCESS_KEY_ID", "i", 1);
	FAILS(s3_credentials_fixed(&out, &msg), TALLY_EINVAL,
	    "secret access key is missing");
	unsetenv("AWS_ACCESS_KEY_ID");
	setenv("AWS_SECRET_ACCESS_KEY", "s", 1);
	FAILS(s3_credentials_fixed(&out, &msg), TALLY_EINVAL,
	    "access key ID is missing");
}
END_TEST

START_TEST(the_environment_may_give_a_session_token)
{
	struct s3_credentials out;

	setenv("AWS_ACCESS_KEY_ID", "i", 1);
	setenv("AWS_SECRET_ACCESS_KEY", "s", 1);
	setenv("AWS_SESSION_TOKEN", "t", 1);
	OK(s3_credentials_fixed(&out, &msg));
	ck_assert_str_eq(out.token, "t");
}
END_TEST

START_TEST(the_credentials_file_precedes_the_config_file)
{
	char *region;

	write_file("config",
	    "[profiles]\n\n; comment\n[profile  default ]\n"
	    "s3 =\n  region = nested\nRegion = config\n"
	    "aws_access_key_id = c\naws_secret_access_key = s");
	OK(find());
	ck_assert_str_eq(keys.id, "c");
	ck_assert_str_eq(
	    region = s3_profile_setting(&opts, "region"), "config");
	free(region);
	write_file("credentials",
	    "[default]\nregion = first\n"
	    "aws_access_key_id = a\naws_secret_access_key = s");
	OK(find());
	ck_assert_str_eq(keys.id, "a");
	ck_assert_str_eq(region = s3_profile_setting(&opts, "region"), "first");
	free(region);
}
END_TEST

START_TEST(an_unusable_profile_is_not_replaced_by_another_source)
{
	setenv("AWS_WEB_IDENTITY_TOKEN_FILE", "token", 1);
	write_file("config", "[default]\nrole_arn = role");
	FAILS(find(), TALLY_EPERM, "are not supported");
	write_file("config", "[default]\nsso_role_name = role");
	FAILS(find(), TALLY_EPERM, "are not supported");
	write_file("config", "[default]\n\naws_secret_access_key = s");
	FAILS(find(), TALLY_EPERM, "\"default\": the access key ID is missing");
	setenv("AWS_PROFILE", "backup", 1);
	FAILS(find(), TALLY_EPERM, "AWS_PROFILE is \"backup\"");
	setenv("AWS_SHARED_CREDENTIALS_FILE", "config/file", 1);
	FAILS(find(), TALLY_EPERM, "config/file");
	ck_assert_ptr_null(s3_profile_setting(&opts, "region"));
}
END_TEST

START_TEST(a_missing_token_file_is_named)
{
	write_file("config", "[profile backup]\nregion = region");
	setenv("AWS_PROFILE", "backup", 1);
	setenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/keys", 1);
	setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "container-token", 1);
	FAILS(find(), TALLY_EPERM, "container-token");
	setenv("AWS_WEB_IDENTITY_TOKEN_FILE", "web-token", 1);
	FAILS(find(), TALLY_EPERM, "web-token");
}
END_TEST

START_TEST(the_failure_of_a_process_is_explained)
{
	FAILS(run_process("echo secret"), TALLY_EPERM, "not JSON");
	FAILS(run_process("kill -9 $$"), TALLY_EPERM, "status 137");
	FAILS(run_process("yes"), TALLY_EPERM, "too long");
}
END_TEST

static bool always(void *arg)
{
	(void)arg;
	return true;
}

START_TEST(a_cancellation_ends_a_process)
{
	opts.is_cancelled = always;
	write_file("config", "[default]\ncredential_process = sleep 1000");
	FAILS(find(), TALLY_EINTR, "cancelled");
}
END_TEST

START_TEST(a_region_selects_the_domain_of_its_partition)
{
	static const char *const urls[][2] = {
	    {"eu-central-1", "https://sts.eu-central-1.amazonaws.com"},
	    {"us-gov-west-1", "https://sts.us-gov-west-1.amazonaws.com"},
	    {"cn-north-1", "https://sts.cn-north-1.amazonaws.com.cn"},
	    {"eusc-de-east-1", "https://sts.eusc-de-east-1.amazonaws.eu"},
	    {"us-iso-east-1", "https://sts.us-iso-east-1.c2s.ic.gov"},
	    {"us-isob-east-1", "https://sts.us-isob-east-1.sc2s.sgov.gov"}};

	for (size_t i = 0; i < sizeof(urls) / sizeof(*urls); i++) {
		char *url = s3_amazon_url("sts", urls[i][0]);

		ck_assert_str_eq(url, urls[i][1]);
		free(url);
	}
}
END_TEST

#define EMPTY_HASH                                                             \
	"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

/* The examples "GET Object" and "Get Bucket" of the Amazon S3 API Reference. */
START_TEST(signatures_match_the_examples_of_aws)
{
	static const struct s3_credentials example = {
	    .id = "AKIAIOSFODNN7EXAMPLE",
	    .secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"};
	char host[] = "Host: examplebucket.s3.amazonaws.com";
	char range[] = "Range: bytes=0-9";
	char hash[] = "x-amz-content-sha256: " EMPTY_HASH;
	char date[] = "x-amz-date: 20130524T000000Z";
	struct sigv4_request r = {"GET", "/test.txt",
	    (char *[]){host, range, hash, date, NULL}, EMPTY_HASH,
	    "20130524T000000Z", "us-east-1"};
	char *line = sigv4_sign(&r, &example);

	ck_assert_str_eq(line,
	    "Authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/"
	    "20130524/us-east-1/s3/aws4_request, "
	    "SignedHeaders=host;range;x-amz-content-sha256;x-amz-date, "
	    "Signature=f0e8bdb87c964420e857bd35b5d6ed31"
	    "0bd44f0170aba48dd91039c6036bdb41");
	free(line);
	r.target = "/?max-keys=2&prefix=J";
	r.headers = (char *[]){host, hash, date, NULL};
	line = sigv4_sign(&r, &example);
	ck_assert_str_eq(strrchr(line, '=') + 1,
	    "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7");
	free(line);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    keys_that_are_incomplete_or_unsafe_in_a_header_are_refused,
	    the_environment_may_give_a_session_token,
	    the_credentials_file_precedes_the_config_file,
	    an_unusable_profile_is_not_replaced_by_another_source,
	    a_missing_token_file_is_named,
	    the_failure_of_a_process_is_explained,
	    a_cancellation_ends_a_process,
	    a_region_selects_the_domain_of_its_partition,
	    signatures_match_the_examples_of_aws};

	return RUN_TESTS_WITHIN("S3 credentials", set_up, tear_down, tests);
}
