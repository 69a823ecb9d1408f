// SPDX-License-Identifier: Apache-2.0
/* Request parsing and responses, which must not depend on how the input is
 * split. */
#include <config.h>

#include "lib/http_fix.h"
#include "lib/fail.h"
#include "lib/run.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define GET "GET /key HTTP/1.1\r\nHost: x\r\n"
#define PUT "PUT /put HTTP/1.1\r\nHost: x\r\n"
#define CHUNKED PUT "Transfer-Encoding: chunked\r\n"

enum { END_OPEN, END_CLOSED };

static const struct row {
	const char *name;
	const char *bytes;
	size_t len; /* 0 = strlen */
	int statuses[3];
	int end;
} rows[] = {
    {"garbage", "GARBAGE\r\n\r\n", 0, {400}, END_CLOSED},
    {"a TLS hello", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 11, {400},
	END_CLOSED},
    {"HTTP/0.9", "GET /key\r\n\r\n", 0, {400}, END_CLOSED},
    {"HTTP/2.0", "GET /key HTTP/2.0\r\nHost: x\r\n\r\n", 0, {400}, END_CLOSED},
    {"HTTP/2 preface", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 0, {400},
	END_CLOSED},
    {"HTTP/1.2", "GET /key HTTP/1.2\r\nHost: x\r\n\r\n", 0, {400}, END_CLOSED},
    {"no Host", "GET /key HTTP/1.1\r\n\r\n", 0, {400}, END_CLOSED},
    {"two Hosts", GET "Host: y\r\n\r\n", 0, {400}, END_CLOSED},
    {"bare LF", "GET /key HTTP/1.1\nHost: x\n\n", 0, {400}, END_CLOSED},
    {"NUL in a value", GET "X: a\0b\r\n\r\n", sizeof(GET "X: a\0b\r\n\r\n") - 1,
	{400}, END_CLOSED},
    {"control byte in a value",
	GET "X: a\x01"
	    "b\r\n\r\n",
	0, {400}, END_CLOSED},
    {"CR in a value", GET "X: a\rb\r\n\r\n", 0, {400}, END_CLOSED},
    {"CR as delimiter (CVE-2023-30589)",
	PUT "X: \rTransfer-Encoding: chunked\r\n\r\n1\r\nA\r\n0\r\n\r\n", 0,
	{400}, END_CLOSED},
    {"CRLF CR ends the head (CVE-2025-23167)",
	GET "X: a\r\n\rZ: GET /key HTTP/1.1\r\nHost: x\r\n\r\n", 0, {400},
	END_CLOSED},
    {"folded length (CVE-2024-27982)", PUT " Content-Length: 4\r\n\r\nabcd", 0,
	{400}, END_CLOSED},
    {"blank before the colon", GET "X : a\r\n\r\n", 0, {400}, END_CLOSED},
    {"field without a name", GET ": a\r\n\r\n", 0, {400}, END_CLOSED},
    {"folded line", GET "X: a\r\n b\r\n\r\n", 0, {400}, END_CLOSED},
    {"length and coding",
	CHUNKED "Content-Length: 4\r\n\r\n0\r\n\r\n" GET "\r\n", 0, {400},
	END_CLOSED},
    {"coding and length",
	PUT "Content-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
	0, {400}, END_CLOSED},
    {"two lengths", PUT "Content-Length: 4\r\nContent-Length: 5\r\n\r\nabcde",
	0, {400}, END_CLOSED},
    {"the same length twice",
	PUT "Content-Length: 4\r\nContent-Length: 4\r\n\r\nabcd", 0, {400},
	END_CLOSED},
    {"length -5", PUT "Content-Length: -5\r\n\r\nabcde", 0, {400}, END_CLOSED},
    {"length +5", PUT "Content-Length: +5\r\n\r\nabcde", 0, {400}, END_CLOSED},
    {"length 5,5", PUT "Content-Length: 5,5\r\n\r\nabcde", 0, {400},
	END_CLOSED},
    {"length 0x5", PUT "Content-Length: 0x5\r\n\r\nabcde", 0, {400},
	END_CLOSED},
    {"length 2^64+5", PUT "Content-Length: 18446744073709551621\r\n\r\nabcde",
	0, {400}, END_CLOSED},
    {"empty length", PUT "Content-Length: \r\n\r\nabcde", 0, {400}, END_CLOSED},
    {"length with trailing space", PUT "Content-Length: 5 \r\n\r\nabcde", 0,
	{200}, END_OPEN},
    {"coding xchunked", PUT "Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n", 0,
	{400}, END_CLOSED},
    {"coding chunked, identity",
	PUT "Transfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\n", 0, {400},
	END_CLOSED},
    {"coding gzip, chunked",
	PUT "Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", 0, {400},
	END_CLOSED},
    {"coding twice", CHUNKED "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 0,
	{400}, END_CLOSED},
    {"coding in HTTP/1.0",
	"PUT /put HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 0,
	{400}, END_CLOSED},
    {"chunks, extension, trailer, next",
	CHUNKED "\r\n3;ext=1\r\nabc\r\n0\r\nX-T: 1\r\n\r\n" GET "\r\n", 0,
	{200, 200}, END_OPEN},
    {"bad chunk size", CHUNKED "\r\nZZ\r\nabc\r\n0\r\n\r\n", 0, {400},
	END_CLOSED},
    {"huge chunk size", CHUNKED "\r\nFFFFFFFFFFFFFFFFF\r\nabc\r\n0\r\n\r\n", 0,
	{400}, END_CLOSED},
    {"chunk over the limit", CHUNKED "\r\nFFFFFF\r\nabc", 0, {413}, END_CLOSED},
    {"chunk without its CRLF", CHUNKED "\r\n3\r\nabcX\r\n0\r\n\r\n", 0, {400},
	END_CLOSED},
    {"bare CR after the size", CHUNKED "\r\n1\rXa\r\n0\r\n\r\n", 0, {400},
	END_CLOSED},
    {"bare LF after the size", CHUNKED "\r\n1\na\r\n0\r\n\r\n", 0, {400},
	END_CLOSED},
    {"space in the size", CHUNKED "\r\n1 2\r\na\r\n0\r\n\r\n", 0, {400},
	END_CLOSED},
    {"line break in an extension", CHUNKED "\r\n1;a=\"\r\n\"\r\na\r\n0\r\n\r\n",
	0, {400}, END_CLOSED},
    {"no CRLF after the data", CHUNKED "\r\n1\r\naXX0\r\n\r\n", 0, {400},
	END_CLOSED},
    {"bare CR after the last chunk", CHUNKED "\r\n0\r\n\rX", 0, {400},
	END_CLOSED},
    {"bare LF in a trailer", CHUNKED "\r\n0\r\nX: 1\n\r\n", 0, {400},
	END_CLOSED},
    {"folded trailer", CHUNKED "\r\n0\r\nX: 1\r\n 2\r\n\r\n", 0, {400},
	END_CLOSED},
    {"line breaks in chunk data", CHUNKED "\r\n2\r\n\n\r\r\n0\r\n\r\n", 0,
	{200}, END_OPEN},
    {"unknown method", "FOO /key HTTP/1.1\r\nHost: x\r\n\r\n", 0, {400},
	END_CLOSED},
    {"absolute form", "GET http://x/key HTTP/1.1\r\nHost: x\r\n\r\n", 0, {200},
	END_OPEN},
    {"blank in the target", "GET /k ey HTTP/1.1\r\nHost: x\r\n\r\n", 0, {400},
	END_CLOSED},
    {"tab in the target", "GET /k\tey HTTP/1.1\r\nHost: x\r\n\r\n", 0, {400},
	END_CLOSED},
    {"CONNECT", "CONNECT a:1 HTTP/1.1\r\nHost: x\r\n\r\n", 0, {404},
	END_CLOSED},
    {"OPTIONS *", "OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n", 0, {404}, END_OPEN},
    {"dots in the path", "GET /a/../key HTTP/1.1\r\nHost: x\r\n\r\n", 0, {404},
	END_OPEN},
    {"body without a length", PUT "\r\n", 0, {200}, END_OPEN},
    {"length 0", PUT "Content-Length: 0\r\n\r\n", 0, {200}, END_OPEN},
    {"a GET with a body", GET "Content-Length: 5\r\n\r\nhello" GET "\r\n", 0,
	{200, 200}, END_OPEN},
    {"404 keeps the connection",
	"GET /nope HTTP/1.1\r\nHost: x\r\n\r\n" GET "\r\n", 0, {404, 200},
	END_OPEN},
    {"empty lines before a request", "\r\n\r\n" GET "\r\n\r\n" GET "\r\n", 0,
	{200, 200}, END_OPEN},
    {"HTTP/1.0", "GET /key HTTP/1.0\r\n\r\n", 0, {200}, END_CLOSED},
    {"HTTP/1.0 keep-alive",
	"GET /key HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", 0, {200},
	END_OPEN},
    {"Connection: close", GET "Connection: close\r\n\r\n" GET "\r\n", 0, {200},
	END_CLOSED},
    {"Upgrade: h2c",
	GET "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n"
	    "HTTP2-Settings: AAMAAABkAARAAAAAAAIAAAAA\r\n\r\n" GET "\r\n",
	0, {200, 200}, END_OPEN},
    {"upgrade with a body",
	PUT "Connection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 3\r\n"
	    "\r\nabc" GET "\r\n",
	0, {200, 200}, END_OPEN},
    {"refused from the head, small body",
	"PUT /refuse HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n"
	"\r\nabc" GET "\r\n",
	0, {404, 200}, END_OPEN},
    {"refused from the head, chunked",
	"PUT /refuse HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n"
	"\r\n3\r\nabc\r\n",
	0, {404}, END_CLOSED},
    {"the second is malformed", GET "\r\nGET /\x7f HTTP/1.1\r\n\r\n", 0,
	{200, 400}, END_CLOSED},
    {"the third is malformed after a pending response",
	PUT "\r\n" PUT "\r\nGET\r\n\r\n", 0, {200, 200, 400}, END_CLOSED},
};

static void row_run(struct fix *f, const struct row *r, size_t piece)
{
	size_t len = r->len ? r->len : strlen(r->bytes);
	struct peer p;

	peer_open(&p, f);
	p.what = r->name;
	if (piece)
		peer_send_slowly(&p, r->bytes, len, piece);
	else
		peer_send(&p, r->bytes, len);
	for (int i = 0; i < 3 && r->statuses[i]; i++) {
		struct response a;

		ck_assert_msg(cluster_reply(&p, false, &a),
		    "%s: answer %d is missing", r->name, i);
		ck_assert_msg(a.status == r->statuses[i],
		    "%s in pieces of %zu: answer %d is %d", r->name, piece, i,
		    a.status);
		response_fini(&a);
	}
	if (r->end == END_CLOSED) {
		peer_expect_eof(&p);
	} else {
		peer_send_str(&p, GET "\r\n");
		peer_expect(&p, 200, "value");
	}
	ck_assert_msg(p.in.len == 0, "%s: more than it should be", r->name);
	peer_close(&p);
}

START_TEST(requests_get_expected_status)
{
	static const size_t pieces[] = {0, 1, 7};
	struct fix f;

	fix_open(&f, NULL);
	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
		for (size_t k = 0; k < sizeof(pieces) / sizeof(pieces[0]); k++)
			row_run(&f, &rows[i], pieces[k]);
	fix_close(&f);
}
END_TEST

/* Build a request head with n extra fields and `filler` bytes of padding. */
static char *make_head(unsigned n, size_t filler)
{
	struct tally_buf b;

	tally_buf_init(&b, SIZE_MAX);
	tally_buf_str(&b, GET);
	for (unsigned i = 0; i < n; i++)
		tally_buf_printf(&b, "X%u: 1\r\n", i);
	if (filler)
		tally_buf_str(&b, "Y: ");
	for (size_t i = 0; i < filler; i++)
		tally_buf_u8(&b, 'y');
	tally_buf_str(&b, filler ? "\r\n\r\n" : "\r\n");
	tally_buf_u8(&b, 0);
	return (char *)b.p;
}

START_TEST(heads_have_limits)
{
	static const struct {
		unsigned n;
		size_t filler;
		int status;
	} cases[] = {{99, 0, 200}, {100, 0, 431}, {1000, 0, 431},
	    {0, 12000, 200}, {0, 16349, 200}, {0, 16350, 431},
	    {0, 100000, 431}};
	struct fix f;

	fix_open(&f, NULL);
	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
		char *head = make_head(cases[i].n, cases[i].filler);
		struct peer p;

		peer_open(&p, &f);
		peer_send_str(&p, head);
		peer_expect(&p, cases[i].status, NULL);
		if (cases[i].status != 200)
			peer_expect_eof(&p);
		peer_close(&p);
		free(head);
	}
	fix_close(&f);
}
END_TEST

START_TEST(errors_are_json)
{
	struct fix f;
	struct peer p;
	struct response a;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(&p, "GET /fail HTTP/1.1\r\nHost: x\r\n\r\n"
			  "GET /fail?bad=1 HTTP/1.1\r\nHost: x\r\n\r\n");
	peer_expect(&p, 405,
	    "{\"error\":\"\xc3\xa9\\\"\\n\","
	    "\"code\":\"TALLY_EMETHOD\"}\n");
	peer_expect(
	    &p, 405, "{\"error\":\"???\\\"\",\"code\":\"TALLY_EMETHOD\"}\n");
	peer_send_str(&p, "GET /nope HTTP/1.1\r\nHost: x\r\n\r\nGET\r\n\r\n");
	ck_assert(cluster_reply(&p, false, &a));
	ck_assert_str_eq(
	    response_header(&a, "Content-Type"), "application/json");
	ck_assert_ptr_nonnull(response_header(&a, "Date"));
	ck_assert_ptr_null(response_header(&a, "Connection"));
	response_fini(&a);
	ck_assert(cluster_reply(&p, false, &a));
	ck_assert_int_eq(a.status, 400);
	ck_assert_str_eq(response_header(&a, "Connection"), "close");
	tally_buf_u8(&a.body, 0);
	ck_assert_ptr_nonnull(strstr((char *)a.body.p, "\"TALLY_EINVAL\"}"));
	response_fini(&a);
	peer_expect_eof(&p);
	peer_close(&p);
	ck_assert_uint_eq(http_server_stats(f.server)->errors_4xx, 4);
	ck_assert_uint_eq(http_server_stats(f.server)->requests, 3);
	fix_close(&f);
}
END_TEST

START_TEST(head_has_no_body)
{
	struct fix f;
	struct peer p;
	struct response a;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(&p,
	    "HEAD /key HTTP/1.1\r\nHost: x\r\n\r\n" GET "\r\n"
	    "HEAD /stream?n=3 HTTP/1.1\r\nHost: x\r\n\r\n"
	    "HEAD /length?n=3 HTTP/1.1\r\nHost: x\r\n\r\n" GET "\r\n");
	ck_assert(cluster_reply(&p, true, &a));
	ck_assert_int_eq(a.status, 200);
	ck_assert_str_eq(response_header(&a, "Content-Length"), "5");
	response_fini(&a);
	peer_expect(&p, 200, "value");
	for (int i = 0; i < 2; i++) {
		ck_assert(cluster_reply(&p, true, &a));
		response_fini(&a);
	}
	peer_expect(&p, 200, "value");
	/* An error response that follows a HEAD request has a body. */
	peer_send_str(&p, "HEAD /key HTTP/1.1\r\nHost: x\r\n\r\nX\r\n\r\n");
	ck_assert(cluster_reply(&p, true, &a));
	response_fini(&a);
	ck_assert(cluster_reply(&p, false, &a));
	ck_assert_uint_gt(a.body.len, 0);
	response_fini(&a);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(handler_sees_the_request)
{
	static const struct {
		const char *request;
		const char *echo;
	} cases[] = {
	    {"GET /echo?a=1&b HTTP/1.1\r\nHost: x\r\nx-TEST: \t a b \t\r\n\r\n",
		"0 /echo a=1&b [a b] "},
	    {"POST /echo? HTTP/1.1\r\nHost: x\r\nX-Test:\r\n"
	     "Content-Length: 2\r\n\r\nhi",
		"2 /echo  [] hi"},
	    {"DELETE http://h:80?q=/x HTTP/1.1\r\nHost: x\r\n\r\n",
		"4 / q=/x none "},
	    {"PUT /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n"
	     "\r\n2\r\nab\r\n1\r\nc\r\n0\r\nX-Test: trailer\r\n\r\n",
		"3 /echo  none abc"},
	    {"PATCH /echo?x%20 HTTP/1.1\r\nHost: x\r\n\r\n",
		"5 /echo x%20 none "},
	};
	struct fix f;
	struct peer p;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
		const char *r = cases[i].request;

		peer_send_str(&p, r);
		peer_expect(&p, 200, cases[i].echo);
		peer_send_slowly(&p, r, strlen(r), 1);
		peer_expect(&p, 200, cases[i].echo);
	}
	peer_close(&p);
	ck_assert(f.last_peer.is_unix);
	ck_assert_uint_eq(f.last_peer.uid, getuid());
	ck_assert_int_eq(f.last_peer.pid, getpid());
	fix_close(&f);
}
END_TEST

START_TEST(pipelined_requests_keep_their_order)
{
	struct fix f;
	struct peer p;
	struct tally_buf b;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	tally_buf_init(&b, SIZE_MAX);
	for (int i = 0; i < 50; i++)
		tally_buf_str(&b, GET "\r\n");
	for (int i = 0; i < 20; i++)
		tally_buf_str(
		    &b, PUT "Content-Length: 3\r\n\r\nabc" GET "\r\n");
	peer_send(&p, b.p, b.len);
	for (int i = 0; i < 50; i++)
		peer_expect(&p, 200, "value");
	for (int i = 0; i < 20; i++) {
		peer_expect(&p, 200, "3 96354");
		peer_expect(&p, 200, "value");
	}
	ck_assert_uint_eq(p.in.len, 0);
	tally_buf_fini(&b);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(unread_input_is_bounded)
{
	static const char get[] = GET "\r\n";
	enum { N = 4000 };
	size_t all = N * strlen(get), sent = 0;
	struct fix f;
	struct peer p;
	int answers = 0;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(&p, "GET /hold HTTP/1.1\r\nHost: x\r\n\r\n");
	while (f.n_held == 0)
		fix_turn(&f);
	/* Input is bounded by the pipeline buffer plus the socket buffer. */
	for (int turns = 0; turns < 50; turns++) {
		const char *at = get + sent % strlen(get);
		ssize_t n = send(p.fd, at, strlen(at), MSG_NOSIGNAL);

		if (n > 0) {
			sent += (size_t)n;
			turns = 0;
		}
		ck_assert_uint_lt(sent, all);
		fix_turn(&f);
	}
	ck_assert_uint_le(
	    http_server_stats(f.server)->bytes_in, HTTP_PIPELINE_MAX + 100);
	fix_release(&f);
	peer_expect(&p, 200, "held");
	peer_send(
	    &p, get + sent % strlen(get), strlen(get + sent % strlen(get)));
	for (size_t n = sent / strlen(get) + 1; n; n--, answers++)
		peer_expect(&p, 200, "value");
	ck_assert_int_gt(answers, 500);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(bodies_are_reassembled)
{
	static const size_t sizes[] = {1, 4095, 30000, FIX_BODY_MAX};
	struct fix f;
	struct peer p;
	uint8_t body[FIX_BODY_MAX] = {0};
	char head[200], expected[64];

	fix_open(&f, NULL);
	peer_open(&p, &f);
	for (size_t i = 0; i < sizeof(body); i++)
		body[i] = (uint8_t)(i * 7);
	for (size_t k = 0; k < sizeof(sizes) / sizeof(sizes[0]); k++) {
		unsigned sum = 0;

		for (size_t i = 0; i < sizes[k]; i++)
			sum = sum * 31 + body[i];
		(void)snprintf(
		    expected, sizeof(expected), "%zu %u", sizes[k], sum);
		(void)snprintf(head, sizeof(head),
		    PUT "Content-Length: %zu\r\n\r\n", sizes[k]);
		peer_send_str(&p, head);
		peer_send(&p, body, sizes[k]);
		peer_expect(&p, 200, expected);
		peer_send_str(&p, head);
		peer_send_slowly(&p, body, sizes[k], 997);
		peer_expect(&p, 200, expected);
		(void)snprintf(
		    head, sizeof(head), CHUNKED "\r\n%zx\r\n", sizes[k]);
		peer_send_str(&p, head);
		peer_send_slowly(&p, body, sizes[k], 1999);
		peer_send_str(&p, "\r\n0\r\n\r\n");
		peer_expect(&p, 200, expected);
	}
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(large_bodies_are_refused)
{
	static const struct {
		size_t size;
		bool closes;
	} cases[] = {{FIX_BODY_MAX + 1, false}, {65536, false}, {70000, true},
	    {900000, true}};
	static uint8_t body[900000];
	struct fix f;

	fix_open(&f, NULL);
	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
		struct peer p;
		char head[200];

		peer_open(&p, &f);
		(void)snprintf(head, sizeof(head),
		    PUT "Content-Length: %zu\r\n\r\n", cases[i].size);
		peer_send_str(&p, head);
		peer_send(&p, body, cases[i].size);
		peer_expect(&p, 413, NULL);
		if (cases[i].closes) {
			peer_expect_eof(&p);
		} else {
			peer_send_str(&p, GET "\r\n");
			peer_expect(&p, 200, "value");
		}
		peer_close(&p);
	}
	fix_close(&f);
}
END_TEST

START_TEST(expect_continue_is_handled)
{
	struct fix f;
	struct peer p;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(
	    &p, PUT "Expect: 100-continue\r\nContent-Length: 3\r\n\r\n");
	peer_expect(&p, 100, NULL);
	peer_send_str(&p, "abc");
	peer_expect(&p, 200, "3 96354");
	/* No 100 Continue if the body has already arrived. */
	peer_send_str(
	    &p, PUT "Expect: 100-continue\r\nContent-Length: 3\r\n\r\nabc");
	peer_expect(&p, 200, "3 96354");
	/* A rejected request gets no 100 Continue and does not wait for the
	 * body. */
	peer_send_str(&p, "PUT /refuse HTTP/1.1\r\nHost: x\r\n"
			  "Expect: 100-continue\r\nContent-Length: 9\r\n\r\n");
	peer_expect(&p, 404, NULL);
	peer_expect_eof(&p);
	peer_close(&p);
	peer_open(&p, &f);
	peer_send_str(
	    &p, PUT "Expect: 100-continue\r\nContent-Length: 90000\r\n\r\n");
	peer_expect(&p, 413, NULL);
	peer_expect_eof(&p);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(half_closed_client_gets_responses)
{
	struct fix f;
	struct peer p;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(
	    &p, PUT "Content-Length: 3\r\n\r\nabc" PUT "\r\n" GET "\r\n");
	ck_assert_int_eq(shutdown(p.fd, SHUT_WR), 0);
	peer_expect(&p, 200, "3 96354");
	peer_expect(&p, 200, "0 0");
	peer_expect(&p, 200, "value");
	peer_expect_eof(&p);
	peer_close(&p);
	/* An incomplete request gets no response. */
	peer_open(&p, &f);
	peer_send_str(&p, GET "\r\n" PUT "Content-Length: 3\r\n\r\nab");
	ck_assert_int_eq(shutdown(p.fd, SHUT_WR), 0);
	peer_expect(&p, 200, "value");
	peer_expect_eof(&p);
	ck_assert_uint_eq(p.in.len, 0);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(aborted_requests_leave_nothing)
{
	static uint8_t junk[50000];
	struct fix f;
	struct peer p;

	fix_open(&f, NULL);
	for (int i = 0; i < 200; i++) {
		peer_open(&p, &f);
		peer_send_str(&p, PUT "Content-Length: 3\r\n\r\nabc");
		peer_close(&p);
	}
	for (int i = 0; i < 20; i++) {
		peer_open(&p, &f);
		peer_send_str(&p, PUT "Content-Length: 60000\r\n\r\n");
		peer_send(&p, junk, sizeof(junk));
		peer_close(&p);
	}
	peer_open(&p, &f);
	peer_send_str(&p, GET "\r\n");
	peer_expect(&p, 200, "value");
	while (http_server_stats(f.server)->conns > 1)
		fix_turn(&f);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

/* Whichever allocation fails, the request fails cleanly and others work. */
START_TEST(memory_may_run_out)
{
	static uint8_t body[30000];
	struct fix f;
	struct peer p, other;
	bool failed = true;
	unsigned long nth;

	fix_open(&f, NULL);
	for (nth = 1; failed; nth++) {
		struct response a;
		bool answered;

		peer_open(&p, &f);
		peer_open(&other, &f);
		(void)tally_buf_reserve(
		    &p.in, 1 << 20); /* the test's own buffer */
		(void)fail_nth(FAIL_ALLOC, nth, 0);
		peer_send_slowly(&p, PUT, strlen(PUT), 10);
		peer_send_str(&p, "Content-Length: 30000\r\n\r\n");
		peer_send_slowly(&p, body, sizeof(body), 10000);
		for (int i = 0; i < 20; i++)
			fix_turn(&f);
		failed = fail_nth(0, 0, 0) >= nth;
		answered = cluster_reply(&p, false, &a);
		if (answered)
			ck_assert(a.status == 200 || a.status == 503);
		response_fini(&a);
		peer_send_str(&other, GET "\r\n");
		peer_expect(&other, 200, "value");
		peer_close(&other);
		peer_close(&p);
	}
	ck_assert_uint_gt(nth, 5);
	fix_close(&f);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {requests_get_expected_status, heads_have_limits,
	    errors_are_json, head_has_no_body, handler_sees_the_request,
	    pipelined_requests_keep_their_order, unread_input_is_bounded,
	    bodies_are_reassembled, large_bodies_are_refused,
	    expect_continue_is_handled, half_closed_client_gets_responses,
	    aborted_requests_leave_nothing, memory_may_run_out};

	return RUN_TESTS("http", tests);
}
