// SPDX-License-Identifier: Apache-2.0
/* TLS over OpenSSL memory BIOs. */
#include <config.h>

#include "daemon/util/tls.h"

#include <arpa/inet.h>
#include <limits.h>
#include <netinet/in.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/redact.h"

struct tls {
	SSL *ssl; /* owns both BIOs */
	BIO *in;  /* from the peer */
	BIO *out; /* to the peer */
	bool is_ended;
	bool is_fed; /* input has been received */
};

enum { TLS_SLICE = 1 << 16 }; /* memory BIOs never shrink */
/* More bytes than a HelloRetryRequest has, and fewer than a certificate. */
enum { TLS_RETRY_MAX = 256 };

static int tls_fail(struct tally_errmsg *msg, const char *path)
{
	/* The first queued error is the root cause. */
	unsigned long first = ERR_peek_error();
	const char *why = ERR_SYSTEM_ERROR(first)
			      ? strerror(ERR_GET_REASON(first))
			      : ERR_reason_error_string(ERR_peek_last_error());

	ERR_clear_error();
	return tally_fail(
	    msg, TALLY_EINVAL, "%s: %s", path, why ? why : "invalid PEM file");
}

int tls_keys_load(const char *cert, const char *key, struct tls_keys **out,
    struct tally_errmsg *msg)
{
	SSL_CTX *ctx = SSL_CTX_new(TLS_server_method());
	int err = 0;

	if (!ctx)
		return tally_fail(
		    msg, TALLY_ENOMEM, "%s", tally_err_text(TALLY_ENOMEM));
	(void)SSL_CTX_set_min_proto_version(ctx, TLS1_2_VERSION);
	(void)SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION);
	(void)SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS);
	/* A client busy sending a large body would not read session tickets. */
	(void)SSL_CTX_set_num_tickets(ctx, 0);
	if (SSL_CTX_use_certificate_chain_file(ctx, cert) != 1)
		err = tls_fail(msg, cert);
	else if (SSL_CTX_use_PrivateKey_file(ctx, key, SSL_FILETYPE_PEM) != 1 ||
		 SSL_CTX_check_private_key(ctx) != 1)
		err = tls_fail(msg, tally_redact_file_name(key));
	if (err)
		SSL_CTX_free(ctx);
	else
		*out = (struct tls_keys *)(void *)ctx;
	return err;
}

static SSL_CTX *tls_ctx(struct tls_keys *k)
{
	return (SSL_CTX *)(void *)k;
}

void tls_keys_free(struct tls_keys *k)
{
	SSL_CTX_free(tls_ctx(k));
}

static int64_t tls_seconds(const ASN1_TIME *time)
{
	struct tm tm;

	return ASN1_TIME_to_tm(time, &tm) == 1 ? MAX(timegm(&tm), 1) : 1;
}

struct tls_validity tls_keys_validity(struct tls_keys *k)
{
	struct tls_validity v = {.end_s = INT64_MAX};
	STACK_OF(X509) *chain = NULL;

	(void)SSL_CTX_get0_chain_certs(tls_ctx(k), &chain);
	for (int i = -1; i < MAX(sk_X509_num(chain), 0); i++) {
		const X509 *cert = i < 0 ? SSL_CTX_get0_certificate(tls_ctx(k))
					 : sk_X509_value(chain, i);
		const int64_t start_s = tls_seconds(X509_get0_notBefore(cert));
		const int64_t end_s = tls_seconds(X509_get0_notAfter(cert));

		v.start_s = MAX(v.start_s, start_s);
		v.end_s = MIN(v.end_s, end_s);
	}
	return v;
}

static struct tally_bytes tls_bytes(const ASN1_STRING *s)
{
	return tally_bytes(
	    ASN1_STRING_get0_data(s), (size_t)ASN1_STRING_length(s));
}

static bool has_first_label(struct tally_bytes name, const char *host)
{
	const struct tally_bytes label = tally_bytes_cut(&name, '.');

	if (tally_bytes_eq(label, tally_bytes_str("*")))
		return true;
	return label.len && label.len == strcspn(host, ".") &&
	       strncasecmp((const char *)label.p, host, label.len) == 0;
}

bool tls_keys_name_host(struct tls_keys *k, const char *host)
{
	X509 *cert = SSL_CTX_get0_certificate(tls_ctx(k));
	GENERAL_NAMES *names =
	    X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
	bool is_named = X509_check_ip_asc(cert, host, 0) == 1, has_dns = false;
	char common[256] = "";

	for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
		const GENERAL_NAME *n = sk_GENERAL_NAME_value(names, i);

		if (n->type != GEN_DNS)
			continue;
		has_dns = true;
		is_named |= has_first_label(tls_bytes(n->d.dNSName), host);
	}
	GENERAL_NAMES_free(names);
	/* Clients then use the common name (RFC 6125, section 6.4.4). */
	if (!has_dns)
		(void)X509_NAME_get_text_by_NID(X509_get_subject_name(cert),
		    NID_commonName, common, sizeof(common));
	return is_named || has_first_label(tally_bytes_str(common), host);
}

static bool can_bind(int family, const void *address, socklen_t len)
{
	const int fd = socket(family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	const bool is_bound = fd >= 0 && bind(fd, address, len) == 0;

	if (fd >= 0)
		(void)close(fd);
	return is_bound;
}

/* The service may not open the netlink socket that getifaddrs(3) needs. */
static bool is_local_address(struct tally_bytes ip)
{
	struct sockaddr_in v4 = {.sin_family = AF_INET};
	struct sockaddr_in6 v6 = {.sin6_family = AF_INET6};

	if (ip.len == sizeof(v4.sin_addr)) {
		memcpy(&v4.sin_addr, ip.p, ip.len);
		return ip.p[0] != IN_LOOPBACKNET &&
		       can_bind(AF_INET, &v4, sizeof(v4));
	}
	if (ip.len != sizeof(v6.sin6_addr))
		return false;
	memcpy(&v6.sin6_addr, ip.p, ip.len);
	return !IN6_IS_ADDR_LOOPBACK(&v6.sin6_addr) &&
	       can_bind(AF_INET6, &v6, sizeof(v6));
}

bool tls_keys_name_local_address(struct tls_keys *k)
{
	GENERAL_NAMES *names =
	    X509_get_ext_d2i(SSL_CTX_get0_certificate(tls_ctx(k)),
		NID_subject_alt_name, NULL, NULL);
	bool is_named = false;

	for (int i = 0; !is_named && i < sk_GENERAL_NAME_num(names); i++) {
		const GENERAL_NAME *n = sk_GENERAL_NAME_value(names, i);

		if (n->type == GEN_IPADD)
			is_named = is_local_address(tls_bytes(n->d.iPAddress));
	}
	GENERAL_NAMES_free(names);
	return is_named;
}

/* Python's clients accept no wildcard within a label. */
static bool has_name(X509 *cert, const char *name)
{
	return X509_check_host(cert, name, 0,
		   X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS, NULL) == 1;
}

/* Fail if a client can use this name with present only. As a host name, a
 * wildcard matches only itself. */
static int check_name(X509 *present, X509 *next, const ASN1_STRING *text,
    struct tally_errmsg *msg)
{
	const struct tally_bytes bytes = tls_bytes(text);
	struct in6_addr address;
	char name[256];

	(void)snprintf(
	    name, sizeof(name), "%.*s", (int)bytes.len, (const char *)bytes.p);
	/* No client looks for these among the names. */
	if (strpbrk(name, " :") || inet_pton(AF_INET, name, &address) == 1)
		return 0;
	if (!has_name(present, name) || has_name(next, name))
		return 0;
	return tally_fail(msg, TALLY_EINVAL, "lacks the name %s", name);
}

static int check_address(
    X509 *next, struct tally_bytes ip, struct tally_errmsg *msg)
{
	const bool is_v4 = ip.len == sizeof(struct in_addr);
	char text[INET6_ADDRSTRLEN];

	if (!is_v4 && ip.len != sizeof(struct in6_addr))
		return 0;
	if (X509_check_ip(next, ip.p, ip.len, 0) == 1)
		return 0;
	return tally_fail(msg, TALLY_EINVAL, "lacks the address %s",
	    inet_ntop(is_v4 ? AF_INET : AF_INET6, ip.p, text, sizeof(text)));
}

static int check_names(X509 *present, X509 *next, struct tally_errmsg *msg)
{
	GENERAL_NAMES *names =
	    X509_get_ext_d2i(present, NID_subject_alt_name, NULL, NULL);
	const X509_NAME *subject = X509_get_subject_name(present);
	int at = -1, err = 0;

	for (int i = 0; !err && i < sk_GENERAL_NAME_num(names); i++) {
		const GENERAL_NAME *n = sk_GENERAL_NAME_value(names, i);

		if (n->type == GEN_DNS)
			err = check_name(present, next, n->d.dNSName, msg);
		else if (n->type == GEN_IPADD)
			err =
			    check_address(next, tls_bytes(n->d.iPAddress), msg);
	}
	GENERAL_NAMES_free(names);
	while (!err && (at = X509_NAME_get_index_by_NID(
			    subject, NID_commonName, at)) >= 0)
		err = check_name(present, next,
		    X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)),
		    msg);
	return err;
}

/* Verify the chain as a client does. Returns NULL or the reason for failing. */
static const char *distrust(X509_STORE *trust, struct tls_keys *k)
{
	X509_STORE_CTX *ctx = X509_STORE_CTX_new();
	const char *why = tally_err_text(TALLY_ENOMEM);
	STACK_OF(X509) *chain = NULL;

	(void)SSL_CTX_get0_chain_certs(tls_ctx(k), &chain);
	if (ctx && X509_STORE_CTX_init(ctx, trust,
		       SSL_CTX_get0_certificate(tls_ctx(k)), chain) == 1) {
		(void)X509_STORE_CTX_set_default(ctx, "ssl_server");
		why = X509_verify_cert(ctx) == 1
			  ? NULL
			  : X509_verify_cert_error_string(
				X509_STORE_CTX_get_error(ctx));
	}
	X509_STORE_CTX_free(ctx);
	return why;
}

static int check_trust(struct tls_keys *present, struct tls_keys *next,
    const char *const files[2], struct tally_errmsg *msg)
{
	X509_STORE *trust = X509_STORE_new();
	const char *why;

	if (!trust)
		return tally_fail(msg, TALLY_EINVAL, "cannot be verified");
	(void)X509_STORE_set_default_paths(trust);
	for (int i = 0; i < 2; i++) {
		const char *slash = strrchr(files[i], '/');
		char path[PATH_MAX];

		(void)snprintf(path, sizeof(path), "%.*sca.pem",
		    slash ? (int)(slash + 1 - files[i]) : 0, files[i]);
		(void)X509_STORE_load_file(trust, path); /* it is optional */
	}
	/* Otherwise the clients trust something that this node cannot see. */
	why = distrust(trust, present) ? NULL : distrust(trust, next);
	X509_STORE_free(trust);
	return why ? tally_fail(msg, TALLY_EINVAL,
			 "is not trusted by ca.pem or the system (%s)", why)
		   : 0;
}

int tls_keys_check_successor(struct tls_keys *present, struct tls_keys *next,
    const char *const files[2], struct tally_errmsg *msg)
{
	X509 *cert = SSL_CTX_get0_certificate(tls_ctx(next));
	int err =
	    X509_check_purpose(cert, X509_PURPOSE_SSL_SERVER, 0) == 1
		? check_names(
		      SSL_CTX_get0_certificate(tls_ctx(present)), cert, msg)
		: tally_fail(msg, TALLY_EINVAL, "is not for a TLS server");

	if (!err)
		err = check_trust(present, next, files, msg);
	ERR_clear_error();
	return err;
}

struct tls *tls_new(struct tls_keys *k)
{
	struct tls *t = tally_new(struct tls);

	t->ssl = SSL_new(tls_ctx(k));
	t->in = BIO_new(BIO_s_mem());
	t->out = BIO_new(BIO_s_mem());
	if (!t->ssl || !t->in || !t->out) {
		BIO_free(t->in);
		BIO_free(t->out);
		SSL_free(t->ssl);
		free(t);
		return NULL;
	}
	SSL_set_bio(t->ssl, t->in, t->out);
	SSL_set_accept_state(t->ssl);
	return t;
}

void tls_free(struct tls *t)
{
	if (!t)
		return;
	SSL_free(t->ssl);
	free(t);
}

bool tls_is_ready(const struct tls *t)
{
	return SSL_is_init_finished(t->ssl);
}

bool tls_is_new(const struct tls *t)
{
	return !t->is_fed;
}

bool tls_has_presented(const struct tls *t)
{
	return BIO_number_written(t->out) > TLS_RETRY_MAX;
}

int tls_feed(struct tls *t, struct tally_bytes wire)
{
	tally_assert(wire.len <= INT_MAX);
	t->is_fed = true;
	/* Discard input after close_notify. */
	if (SSL_get_shutdown(t->ssl) & SSL_RECEIVED_SHUTDOWN)
		return 0;
	return BIO_write(t->in, wire.p, (int)wire.len) == (int)wire.len
		   ? 0
		   : TALLY_ENOMEM;
}

int tls_open(struct tls *t, uint8_t *buf, size_t size, size_t *out_len)
{
	int why;

	*out_len = 0;
	ERR_clear_error();
	if (SSL_read_ex(t->ssl, buf, size, out_len) == 1)
		return 0;
	why = SSL_get_error(t->ssl, 0);
	ERR_clear_error();
	return why == SSL_ERROR_WANT_READ || why == SSL_ERROR_WANT_WRITE ||
		       why == SSL_ERROR_ZERO_RETURN
		   ? 0
		   : TALLY_EINVAL;
}

/* Move pending ciphertext to wire. */
static int tls_take(struct tls *t, struct tally_buf *wire)
{
	size_t wait = BIO_ctrl_pending(t->out), n;
	uint8_t *p = wait ? tally_buf_reserve(wire, wait) : NULL;

	if (!wait)
		return 0;
	if (!p || BIO_read_ex(t->out, p, wait, &n) != 1)
		return TALLY_ENOMEM;
	wire->len += n;
	return 0;
}

int tls_seal(struct tls *t, struct tally_buf *plain, struct tally_buf *wire)
{
	size_t at = 0, n;
	int err = 0;

	ERR_clear_error();
	while (!err && at < plain->len && tls_is_ready(t)) {
		size_t len = plain->len - at;

		if (len > TLS_SLICE)
			len = TLS_SLICE;
		/* Writes to a memory BIO are never partial. */
		if (SSL_write_ex(t->ssl, plain->p + at, len, &n) != 1)
			return TALLY_EIO;
		at += len;
		err = tls_take(t, wire);
	}
	if (at)
		tally_buf_reset(plain);
	return err ? err : tls_take(t, wire);
}

bool tls_end(struct tls *t)
{
	if (t->is_ended)
		return false;
	t->is_ended = true;
	ERR_clear_error();
	if (tls_is_ready(t))
		(void)SSL_shutdown(t->ssl);
	return true;
}
