// SPDX-License-Identifier: Apache-2.0
/* The HTTP protocol, and connection handling for both protocols. */
#include <config.h>

#include "bench/proto.h"

#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

const char proto_value[PROTO_VALUE_LEN + 1] =
    "vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv"
    "vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv";

void proto_drop(struct proto_conn *c, size_t len)
{
	c->in_len -= len;
	memmove(c->in, c->in + len, c->in_len);
}

/* --- HTTP: one request at a time */

/* Permute the 32-bit numbers with the finalizer of MurmurHash3. */
static uint64_t proto_scatter(uint64_t key)
{
	uint32_t x = (uint32_t)key;

	x = (x ^ x >> 16) * 0x85ebca6b;
	x = (x ^ x >> 13) * 0xc2b2ae35;
	return x ^ x >> 16;
}

static size_t proto_http_fill(enum proto_op op, uint64_t key,
    const char *bearer, char out[PROTO_REQUEST_MAX])
{
	char body[PROTO_REQUEST_MAX / 2];
	size_t len = 0;

	for (uint64_t i = 0; i < PROTO_BATCH; i++)
		len += (size_t)snprintf(body + len, sizeof(body) - len,
		    "%s{\"op\":\"set\",\"key\":\"bench/k%09" PRIu64
		    "\",\"value\":\"%s\"}",
		    i ? "," : "{\"then\":[",
		    op == PROTO_SCATTER ? proto_scatter(key + i) : key + i,
		    proto_value);
	return (size_t)snprintf(out, PROTO_REQUEST_MAX,
	    "POST /db/api/v1/txn HTTP/1.1\r\nHost: x\r\n"
	    "Content-Type: application/json\r\n"
	    "Content-Length: %zu\r\n%s%s%s\r\n%s]}",
	    len + 2, bearer ? "Authorization: Bearer " : "",
	    bearer ? bearer : "", bearer ? "\r\n" : "", body);
}

/* If BENCH_KEY is set, every request carries it as the API key. */
static size_t proto_http_request(struct proto_conn *c, enum proto_op op,
    uint64_t key, uint8_t out[PROTO_REQUEST_MAX], uint32_t *out_id)
{
	static const char *const routes[PROTO_OPS] = {
	    [PROTO_SET] = "set?key=bench/k",
	    [PROTO_GET] = "get?key=bench/k",
	    [PROTO_LOCAL] = "get?consistency=local&key=bench/k",
	    [PROTO_PROBE_SET] = "set?key=probe/k",
	    [PROTO_PROBE_GET] = "get?key=probe/k",
	    [PROTO_COUNT_SET] = "set?key=bench/count",
	    [PROTO_COUNT_GET] = "get?consistency=local&key=bench/count"};
	const char *bearer = getenv("BENCH_KEY");
	bool is_read = op == PROTO_GET || op == PROTO_LOCAL ||
		       op == PROTO_COUNT_GET || op == PROTO_PROBE_GET;
	char *text = (char *)out;
	const char *value = proto_value;
	char body[80] = "", count[PROTO_VALUE_LEN + 1];

	(void)c;
	*out_id = 0;
	if (op == PROTO_FILL || op == PROTO_SCATTER)
		return proto_http_fill(op, key, bearer, text);
	if (op == PROTO_COUNT_SET || op == PROTO_COUNT_GET) {
		(void)snprintf(count, sizeof(count), PROTO_COUNT_FORMAT, key);
		value = count;
		key = 0;
	}
	if (!is_read)
		(void)snprintf(body, sizeof(body),
		    "Content-Type: application/octet-stream\r\n"
		    "Content-Length: %zu\r\n",
		    strlen(value));
	return (size_t)snprintf(text, PROTO_REQUEST_MAX,
	    "%s /db/api/v1/%s%09" PRIu64 " HTTP/1.1\r\nHost: x\r\n"
	    "Accept: application/octet-stream\r\n%s%s%s%s\r\n%s",
	    is_read ? "GET" : "POST", routes[op], key,
	    bearer ? "Authorization: Bearer " : "", bearer ? bearer : "",
	    bearer ? "\r\n" : "", body, is_read ? "" : value);
}

static bool proto_http_take(
    struct proto_conn *c, uint32_t *out_id, bool *out_ok)
{
	const char *in = (const char *)c->in, *end, *len;
	size_t all;

	c->in[c->in_len] = '\0';
	end = strstr(in, "\r\n\r\n");
	len = strstr(in, "Content-Length: ");
	if (!end || !len)
		return false;
	all = (size_t)(end - in) + 4 + strtoul(len + 16, NULL, 10);
	if (c->in_len < all)
		return false;
	*out_id = 0;
	*out_ok = memcmp(in + 9, "200", 3) == 0;
	proto_drop(c, all);
	return true;
}

/* --- Protocol selection and connections */

const struct proto *proto_find(const char *name)
{
	static const struct proto http = {.name = "tally",
	    .request = proto_http_request,
	    .take = proto_http_take};
	const struct proto *const all[] = {&http, &proto_etcd};

	for (size_t i = 0; i < sizeof(all) / sizeof(all[0]); i++)
		if (strcmp(all[i]->name, name) == 0)
			return all[i];
	return NULL;
}

void proto_address(const char *list, unsigned n, char out[256])
{
	unsigned count = 1;
	const char *p = list;

	for (const char *s = list; *s; s++)
		count += *s == ',';
	for (n %= count; n > 0; n--)
		p = strchr(p, ',') + 1;
	(void)snprintf(out, 256, "%.*s", (int)strcspn(p, ","), p);
}

int proto_connect(const char *address, bool is_nonblocking)
{
	union {
		struct sockaddr any;
		struct sockaddr_un un;
		struct sockaddr_in in;
	} a = {.any = {.sa_family = AF_UNIX}};
	const char *colon = strrchr(address, ':');
	size_t len = strlen(address);
	socklen_t size = sizeof(a.un);
	char host[64] = "";
	int fd, on = 1;

	if (*address != '/' && colon && (size_t)(colon - address) < 64) {
		memcpy(host, address, (size_t)(colon - address));
		a.in.sin_family = AF_INET;
		a.in.sin_port = htons((uint16_t)strtoul(colon + 1, NULL, 10));
		size = sizeof(a.in);
		if (inet_pton(AF_INET, host, &a.in.sin_addr) != 1) {
			errno = EINVAL;
			return -1;
		}
	} else if (len < sizeof(a.un.sun_path)) {
		memcpy(a.un.sun_path, address, len + 1);
	} else {
		errno = ENAMETOOLONG;
		return -1;
	}
	fd = socket(a.any.sa_family,
	    SOCK_STREAM | SOCK_CLOEXEC | (is_nonblocking ? SOCK_NONBLOCK : 0),
	    0);
	if (fd < 0)
		return -1;
	if (connect(fd, &a.any, size) < 0 && errno != EINPROGRESS) {
		(void)close(fd);
		return -1;
	}
	if (a.any.sa_family == AF_INET)
		(void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
	return fd;
}

bool proto_open(struct proto_conn *c, const char *address)
{
	static const char begin[] = "tls:";
	static SSL_CTX *ctx;
	bool has_tls = strncmp(address, begin, sizeof(begin) - 1) == 0;

	c->fd =
	    proto_connect(address + (has_tls ? sizeof(begin) - 1 : 0), false);
	c->tls = NULL;
	if (c->fd < 0 || !has_tls)
		return c->fd >= 0;
	if (!ctx)
		ctx = SSL_CTX_new(TLS_client_method());
	c->tls = SSL_new(ctx);
	errno = EPROTO;
	return SSL_set_fd(c->tls, c->fd) == 1 && SSL_connect(c->tls) == 1;
}

bool proto_write(struct proto_conn *c, const void *p, size_t len)
{
	ssize_t n =
	    c->tls ? SSL_write(c->tls, p, (int)len) : write(c->fd, p, len);

	return n == (ssize_t)len;
}

ssize_t proto_read(struct proto_conn *c)
{
	ssize_t all = 0, n;

	do {
		size_t room = PROTO_IN - 1 - c->in_len;

		n = c->tls ? SSL_read(c->tls, c->in + c->in_len, (int)room)
			   : read(c->fd, c->in + c->in_len, room);
		if (n <= 0)
			return n;
		c->in_len += (size_t)n;
		all += n;
	} while (c->tls && SSL_pending(c->tls) > 0);
	return all;
}
