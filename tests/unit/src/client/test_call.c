// SPDX-License-Identifier: Apache-2.0
/* Tests of the request builder. */
#include <config.h>

#include "lib/run.h"

#include <string.h>

#include "client/call.h"

static struct call call;
static struct tally_request request;
static struct tally_errmsg msg;

/* Build a request from words separated by single spaces. */
static int build(const char *op_name, const char *line)
{
	struct tally_bytes words[16];
	size_t count = 0, operands = 0;
	int err = 0;

	for (size_t len; *line; line += len + (line[len] == ' ')) {
		len = strcspn(line, " ");
		words[count++] = tally_bytes(line, len);
	}
	call_fini(&call);
	call_init(&call, op_find(op_name));
	for (size_t at = 0; !err && at < count;) {
		if (call_is_option(words[at]))
			err = call_parse_option(&call, words, count, &at, &msg);
		else
			words[operands++] = words[at++];
	}
	if (!err)
		err = call_parse_operands(&call, words, operands, &msg);
	return err ? err : call_encode(&call, &request, &msg);
}

START_TEST(words_become_requests)
{
	static const char *const rows[][5] = {
	    {"get", "a&b", "GET", "/db/api/v1/get?key=a%26b", ""},
	    {"set", "k -v --ttl 30d", "POST",
		"/db/api/v1/set?key=k&ttl=2592000", "-v"},
	    {"cas", "k a \xff", "POST", "/db/api/v1/cas",
		"{\"key\":\"k\",\"old_value\":\"a\",\"ignore_newline\":true,"
		"\"new_value_base64\":\"/w==\"}"},
	    {"cas", "k b --revision=18446744073709551615", "POST",
		"/db/api/v1/cas",
		"{\"key\":\"k\",\"revision\":\"18446744073709551615\","
		"\"ignore_newline\":true,\"new_value\":\"b\"}"},
	    {"bump", "n", "POST", "/db/api/v1/bump",
		"{\"key\":\"n\",\"value\":\"1\"}"},
	    {"bump", "n -9223372036854775808", "POST", "/db/api/v1/bump",
		"{\"key\":\"n\",\"value\":\"-9223372036854775808\"}"},
	    {"rate_limit", "010 20", "POST", "/admin/rate-limit",
		"{\"ops_per_sec\":10,\"burst\":20}"},
	    {"backup_new", "--async", "POST", "/db/api/v1/backups",
		"{\"async\":true}"},
	    {"backup_verify", "latest", "GET",
		"/db/api/v1/backups/latest/verify", ""},
	    {"backup_show", "../x", "GET", "/db/api/v1/backups/..%2Fx", ""},
	    {"backup_delete", "7", "DELETE", "/db/api/v1/backups/7", ""},
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		ck_assert_msg(
		    build(rows[i][0], rows[i][1]) == 0, "%s", msg.text);
		ck_assert_str_eq(request.method, rows[i][2]);
		ck_assert_str_eq(request.target, rows[i][3]);
		ck_assert_msg(
		    tally_bytes_eq(request.body, tally_bytes_str(rows[i][4])),
		    "%.*s", (int)request.body.len, request.body.p);
	}
	call_fini(&call);
}
END_TEST

START_TEST(errors_name_the_argument)
{
	static const char *const rows[][3] = {
	    {"set", "k", "VALUE is missing"},
	    {"set", "k v w", "unexpected operand 'w'"},
	    {"set", "k v --tll=5", "unknown option --tll"},
	    {"set", "k v --key=j", "unknown option --key"},
	    {"set", "k v --ttl", "--ttl requires a value"},
	    {"set", "k v --ttl=", "--ttl is empty"},
	    {"set", "k v --ttl 1 --ttl 1", "--ttl is given more than once"},
	    {"set", "k v --ttl 1dd", "invalid --ttl '1dd'"},
	    {"set", "k v --ttl 213503982334602d", "invalid --ttl"},
	    {"cas", "k v --revision 1d", "invalid --revision '1d'"},
	    {"bump", "n 9223372036854775808", "invalid N"},
	    {"fs_rename", "a b --exchange --noreplace",
		"--noreplace conflicts with --exchange"},
	    {"lock_renew", "0", "expected at least 1"},
	    {"rate_limit", "valeus 10", "invalid CATEGORY 'valeus'"},
	    {"backup_new", "--async=yes", "expected true|false"},
	    {"limits_set", "--limits {},\"x\":1", "expected JSON"},
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		ck_assert_int_eq(build(rows[i][0], rows[i][1]), TALLY_EINVAL);
		ck_assert_msg(strstr(msg.text, rows[i][2]), "%s", msg.text);
	}
	call_fini(&call);
}
END_TEST

START_TEST(every_request_is_routed_to_its_operation)
{
	for (const struct op *op = op_table; op < op_table + op_count; op++) {
		const struct op_arg *arg = NULL;
		struct op_capture capture;
		unsigned method = OP_GET;

		call_init(&call, op);
		while ((arg = call_next_operand(&call, arg)))
			call_put_text(&call, arg->name, "1");
		ck_assert_int_eq(call_encode(&call, &request, &msg), 0);
		while (strcmp(op_method_name(method), request.method) != 0)
			method <<= 1;
		ck_assert_msg(op_route(tally_bytes(request.target,
					   strcspn(request.target, "?")),
				  method, &capture) == op,
		    "%s", op->name);
		call_fini(&call);
	}
}
END_TEST

int main(void)
{
	const TTest *tests[] = {words_become_requests, errors_name_the_argument,
	    every_request_is_routed_to_its_operation};

	return RUN_TESTS("call", tests);
}
