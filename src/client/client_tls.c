// SPDX-License-Identifier: Apache-2.0
/* TLS for https:// sources. The server certificate must match the host name or
 * address of the source (RFC 9110, section 4.3.4). */
#include <config.h>

#include "client/client_priv.h"

#include <arpa/inet.h>
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/mem.h"
#include "base/openssl.h"

static const char *tls_reason(void)
{
	const unsigned long first = openssl.ERR_peek_error();
	const char *why =
	    openssl.ERR_reason_error_string(openssl.ERR_peek_last_error());

	openssl.ERR_clear_error();
	if (ERR_SYSTEM_ERROR(first)) /* the last one only says "system lib" */
		return strerror(ERR_GET_REASON(first));
	if (ERR_GET_LIB(first) == ERR_LIB_SSL &&
	    ERR_GET_REASON(first) == SSL_R_WRONG_VERSION_NUMBER)
		return "wrong version number; "
		       "this port does not speak TLS, so check the URL and the node's tls.cert";
	return why ? why : "unknown TLS error";
}

/* --- socket BIO; OpenSSL's own would raise SIGPIPE in the application */

static int on_write(BIO *b, const char *p, int len)
{
	const struct tally_conn *c = openssl.BIO_get_data(b);
	ssize_t n = send(c->fd, p, (size_t)len, MSG_NOSIGNAL);

	openssl.BIO_clear_retry_flags(b);
	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		openssl.BIO_set_retry_write(b);
	return (int)n;
}

static int on_read(BIO *b, char *p, int len)
{
	const struct tally_conn *c = openssl.BIO_get_data(b);
	ssize_t n = recv(c->fd, p, (size_t)len, 0);

	openssl.BIO_clear_retry_flags(b);
	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		openssl.BIO_set_retry_read(b);
	return (int)n;
}

static long on_ctrl(BIO *b, int what, long num, void *p)
{
	(void)b;
	(void)num;
	(void)p;
	return what == BIO_CTRL_FLUSH;
}

static pthread_once_t tls_once = PTHREAD_ONCE_INIT;
static BIO_METHOD *tls_method; /* never freed; NULL if allocation failed */

static void tls_make_method(void)
{
	tls_method = openssl.BIO_meth_new(
	    openssl.BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "tally");
	if (!tls_method)
		return;
	(void)openssl.BIO_meth_set_write(tls_method, on_write);
	(void)openssl.BIO_meth_set_read(tls_method, on_read);
	(void)openssl.BIO_meth_set_ctrl(tls_method, on_ctrl);
}

static bool tls_attach(struct tally_conn *c)
{
	BIO *b = openssl.BIO_new(tls_method);

	if (!b)
		return false;
	openssl.BIO_set_data(b, c);
	openssl.BIO_set_init(b, 1);
	openssl.SSL_set_bio(c->tls, b, b);
	return true;
}

/* --- trusted certificates */

struct tally_tls {
	char *ca;             /* NULL for the system trust store */
	pthread_mutex_t lock; /* protects the remaining fields */
	SSL_CTX *context;
	struct stat loaded; /* the file before context was made from it */
};

static struct stat tls_stat(const struct tally_tls *tls)
{
	const char *file =
	    tls->ca ? tls->ca
		    : secure_getenv(openssl.X509_get_default_cert_file_env());
	struct stat st;

	if (stat(file ? file : openssl.X509_get_default_cert_file(), &st) < 0)
		return (struct stat){0};
	return st;
}

/* Replace the context. The previous one remains after an error. */
static int tls_load(struct tally_tls *tls, struct tally_errmsg *msg)
{
	const struct stat st = tls_stat(tls);
	SSL_CTX *context = openssl.SSL_CTX_new(openssl.TLS_client_method());

	if (!context)
		return tally_fail(msg, TALLY_ENOMEM, "out of memory");
	(void)openssl.SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION);
	(void)openssl.SSL_CTX_set_mode(
	    context, SSL_MODE_ENABLE_PARTIAL_WRITE |
			 SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
	openssl.SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
	if (tls->ca ? openssl.SSL_CTX_load_verify_file(context, tls->ca) != 1
		    : openssl.SSL_CTX_set_default_verify_paths(context) != 1) {
		(void)tally_fail(msg, TALLY_EINVAL,
		    "cannot load CA certificates from %s: %s",
		    tls->ca ? tls->ca : "the system trust store", tls_reason());
		openssl.SSL_CTX_free(context);
		return TALLY_EINVAL;
	}
	openssl.SSL_CTX_free(tls->context); /* its sessions hold references */
	tls->context = context;
	tls->loaded = st;
	return 0;
}

static bool tls_has_changed(const struct stat *st, const struct stat *old)
{
	return st->st_ino != old->st_ino || st->st_size != old->st_size ||
	       st->st_ctim.tv_sec != old->st_ctim.tv_sec ||
	       st->st_ctim.tv_nsec != old->st_ctim.tv_nsec;
}

/* Loading takes milliseconds, so it is done only if the file has changed. */
static SSL *tls_new_session(struct tally_tls *tls)
{
	const struct stat st = tls_stat(tls);
	SSL *ssl;

	(void)pthread_mutex_lock(&tls->lock);
	if (S_ISREG(st.st_mode) && tls_has_changed(&st, &tls->loaded))
		(void)tls_load(tls, NULL);
	ssl = openssl.SSL_new(tls->context);
	(void)pthread_mutex_unlock(&tls->lock);
	return ssl;
}

static int tls_setup(struct tally *t, const char *ca, struct tally_errmsg *msg)
{
	const int err = openssl_load(msg);

	if (err)
		return err;
	(void)pthread_once(&tls_once, tls_make_method);
	if (!tls_method)
		return tally_fail(msg, TALLY_ENOMEM, "out of memory");
	t->tls = tally_new(struct tally_tls);
	t->tls->ca = ca ? tally_absolute_path(ca) : NULL;
	(void)pthread_mutex_init(&t->tls->lock, NULL);
	for (unsigned i = 0; i < t->n_sources; i++)
		t->sources[i].tls = t->sources[i].is_tls ? t->tls : NULL;
	return tls_load(t->tls, msg);
}

int tally_tls_setup(struct tally *t, const char *ca, struct tally_errmsg *msg)
{
	bool wanted = false;
	int err;

	for (unsigned i = 0; i < t->n_sources; i++)
		wanted |= t->sources[i].is_tls;
	if (!wanted)
		return 0;
	tally_fork_block();
	err = tls_setup(t, ca, msg);
	tally_fork_unblock();
	return err;
}

void tally_tls_free(struct tally_tls *tls)
{
	if (!tls)
		return;
	tally_fork_block();
	openssl.SSL_CTX_free(tls->context);
	tally_fork_unblock();
	(void)pthread_mutex_destroy(&tls->lock);
	free(tls->ca);
	free(tls);
}

/* --- sessions */

/* Require a certificate for host. The parameter is not const only because of an
 * OpenSSL macro. */
static bool tls_expect(SSL *ssl, char *host)
{
	uint8_t address[sizeof(struct in6_addr)];

	if (inet_pton(AF_INET, host, address) == 1 ||
	    inet_pton(AF_INET6, host, address) == 1)
		return openssl.X509_VERIFY_PARAM_set1_ip_asc(
			   openssl.SSL_get0_param(ssl), host) == 1;
	return openssl.SSL_set1_host(ssl, host) == 1 &&
	       openssl.SSL_set_tlsext_host_name(ssl, host) == 1;
}

static const char *tls_advice(long verified)
{
	switch (verified) {
	case X509_V_ERR_CERT_HAS_EXPIRED:
	case X509_V_ERR_CERT_NOT_YET_VALID:
		return "renew the certificate, or correct this host's clock";
	case X509_V_ERR_HOSTNAME_MISMATCH:
	case X509_V_ERR_IP_ADDRESS_MISMATCH:
		return "use a name that the certificate has";
	default:
		return "set TALLY_CA to the file containing the CA certificate";
	}
}

static int tls_fail(struct tally_conn *c, int why, struct tally_errmsg *msg)
{
	long verified = openssl.SSL_get_verify_result(c->tls);

	if (verified != X509_V_OK)
		return tally_fail(msg, TALLY_EAUTH,
		    "%s: certificate verification failed: %s; %s",
		    c->source->text,
		    openssl.X509_verify_cert_error_string(verified),
		    tls_advice(verified));
	if (why == SSL_ERROR_SSL)
		return tally_fail(
		    msg, TALLY_EINVAL, "%s: %s", c->source->text, tls_reason());
	return tally_fail(msg, TALLY_ECONN,
	    "lost the connection to %s during the TLS handshake",
	    c->source->text);
}

/* Advance the handshake. *out_events is what it waits for, or 0 at its end. */
static int tls_step(
    struct tally_conn *c, short *out_events, struct tally_errmsg *msg)
{
	int rc, why;

	if (!c->tls) {
		c->tls = tls_new_session(c->source->tls);
		if (!c->tls || !tls_attach(c) ||
		    !tls_expect(c->tls, c->source->host))
			return tally_fail(msg, TALLY_ENOMEM, "out of memory");
	}
	openssl.ERR_clear_error();
	rc = openssl.SSL_connect(c->tls);
	why = rc == 1 ? SSL_ERROR_NONE : openssl.SSL_get_error(c->tls, rc);
	if (why == SSL_ERROR_NONE)
		*out_events = 0;
	else if (why == SSL_ERROR_WANT_READ)
		*out_events = POLLIN;
	else if (why == SSL_ERROR_WANT_WRITE)
		*out_events = POLLOUT;
	else
		return tls_fail(c, why, msg);
	return 0;
}

int tally_tls_begin(
    struct tally_conn *c, const struct tally_wait *w, struct tally_errmsg *msg)
{
	int err = 0;

	if (!c->source->tls)
		return 0;
	while (!err) {
		short events = 0;

		tally_fork_block();
		err = tls_step(c, &events, msg);
		tally_fork_unblock();
		if (err || !events)
			break;
		err = tally_wait_fd(w, c->fd, events, 0);
	}
	return err;
}

/* Begin a call of OpenSSL on an established session. */
static void tls_enter(void)
{
	tally_fork_block();
	openssl.ERR_clear_error();
}

static void tls_leave(void)
{
	openssl.ERR_clear_error();
	tally_fork_unblock();
}

void tally_tls_end(struct tally_conn *c)
{
	if (!c->tls)
		return;
	tls_enter();
	if (c->fd >= 0)
		(void)openssl.SSL_shutdown(c->tls);
	openssl.SSL_free(c->tls);
	tls_leave();
}

/* End a call, and convert its result to the convention of -1 and errno. */
static ssize_t tls_leave_with(struct tally_conn *c, int rc, size_t n)
{
	int why = rc == 1 ? SSL_ERROR_NONE : openssl.SSL_get_error(c->tls, rc);

	tls_leave();
	if (why == SSL_ERROR_NONE)
		return (ssize_t)n;
	if (why == SSL_ERROR_ZERO_RETURN)
		return 0;
	errno = why == SSL_ERROR_WANT_READ || why == SSL_ERROR_WANT_WRITE
		    ? EAGAIN
		    : ECONNRESET;
	return -1;
}

ssize_t tally_tls_send(struct tally_conn *c, const struct iovec *iov)
{
	const struct iovec *v = iov[0].iov_len ? &iov[0] : &iov[1];
	struct iovec both = {c->buf, iov[0].iov_len + iov[1].iov_len};
	size_t n = 0;
	int rc;

	/* Coalesce headers and body into one TLS record if they fit. */
	if (iov[0].iov_len && iov[1].iov_len &&
	    both.iov_len <= SSL3_RT_MAX_PLAIN_LENGTH) {
		memcpy(c->buf, iov[0].iov_base, iov[0].iov_len);
		memcpy(
		    c->buf + iov[0].iov_len, iov[1].iov_base, iov[1].iov_len);
		v = &both;
	}
	tls_enter();
	rc = openssl.SSL_write_ex(c->tls, v->iov_base, v->iov_len, &n);
	return tls_leave_with(c, rc, n);
}

bool tally_tls_has_data(struct tally_conn *c)
{
	uint8_t byte;
	size_t n;
	int rc;

	if (!c->tls)
		return true;
	tls_enter();
	rc = openssl.SSL_peek_ex(c->tls, &byte, 1, &n);
	return tls_leave_with(c, rc, n) >= 0 || errno != EAGAIN;
}

ssize_t tally_tls_recv(struct tally_conn *c)
{
	size_t n = 0;
	int rc;

	tls_enter();
	rc = openssl.SSL_read_ex(c->tls, c->buf, sizeof(c->buf), &n);
	return tls_leave_with(c, rc, n);
}
