// SPDX-License-Identifier: Apache-2.0
/*
 * TLS 1.3 with an external pre-shared key and ephemeral X25519 (RFC 8446,
 * psk_dhe_ke; RFC 9257).
 *
 * OpenSSL receives from the socket directly into its record buffer, many
 * records at a time, and appends its output to the connection's send queue.
 */
#include <config.h>

#include "daemon/transport/transport_priv.h"

#include <errno.h>
#include <openssl/err.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "base/mem.h"
#include "daemon/metrics/metrics.h"

/* OpenSSL never changes the traffic key by itself (RFC 8446, section 5.5). */
enum { PSK_REKEY_BYTES = 16 << 20 };

/* A member appends this to the identity of its key, which TLS sends in the
 * clear. An empty node thereby learns of a cluster whose secret it lacks. */
enum { PSK_MEMBER_SUFFIX = 'm' };

/* --- keys */

static void psk_derive(const uint8_t *secret, struct transport_psk *out)
{
	static const char context[crypto_kdf_CONTEXTBYTES + 1] = "tallytls";
	uint8_t identity[TRANSPORT_IDENTITY_LEN / 2];

	static_assert(
	    (int)TRANSPORT_SECRET_LEN == (int)crypto_kdf_KEYBYTES, "kdf");
	(void)crypto_kdf_derive_from_key(
	    out->key, sizeof(out->key), 1, context, secret);
	(void)crypto_kdf_derive_from_key(
	    identity, sizeof(identity), 2, context, secret);
	(void)sodium_bin2hex(
	    out->identity, sizeof(out->identity), identity, sizeof(identity));
}

static void psk_derive_all(
    const struct transport_secrets *s, struct transport_psks *out)
{
	tally_assert(s->nold < TRANSPORT_SECRETS_MAX);
	*out = (struct transport_psks){.n = 1 + s->nold};
	psk_derive(s->current, &out->psk[0]);
	for (unsigned i = 0; i < s->nold; i++)
		psk_derive(s->old + i * TRANSPORT_SECRET_LEN, &out->psk[1 + i]);
}

static const struct transport_psk *psk_find(
    const struct transport *l, const void *identity, size_t len)
{
	for (unsigned i = 0; len == TRANSPORT_IDENTITY_LEN && i < l->psks.n;
	     i++)
		if (memcmp(l->psks.psk[i].identity, identity, len) == 0)
			return &l->psks.psk[i];
	return NULL;
}

struct psk_change {
	struct transport_work work;
	struct transport_psks psks;
	bool disconnect;
};

static void psk_change_free(struct psk_change *change)
{
	sodium_memzero(change, sizeof(*change));
	free(change);
}

static void do_set_secrets(struct transport *l, struct transport_work *w)
{
	struct psk_change *change = list_of(w, struct psk_change, work);

	l->psks = change->psks;
	list_each_safe(n, tmp, &l->conns)
	{
		struct transport_conn *c =
		    list_of(n, struct transport_conn, node);

		if (change->disconnect && *c->identity &&
		    !psk_find(l, c->identity, TRANSPORT_IDENTITY_LEN))
			transport_conn_kill(
			    c, TALLY_ECONN, "the secret was revoked");
	}
	psk_change_free(change);
}

void transport_set_secrets(struct transport *l,
    const struct transport_secrets *secrets, bool disconnect)
{
	struct psk_change *change = tally_new(struct psk_change);

	if (l->branch)
		transport_set_secrets(l->branch, secrets, disconnect);
	change->work.fn = do_set_secrets;
	change->disconnect = disconnect;
	psk_derive_all(secrets, &change->psks);
	if (!transport_push(l, &change->work))
		psk_change_free(change);
}

/* OpenSSL represents a pre-shared key as a session. */
static int psk_session(
    SSL *ssl, const struct transport_psk *psk, SSL_SESSION **out)
{
	static const uint8_t aes_128_gcm_sha256[] = {0x13, 0x01};
	const SSL_CIPHER *cipher = SSL_CIPHER_find(ssl, aes_128_gcm_sha256);
	struct transport_conn *c = SSL_get_app_data(ssl);
	SSL_SESSION *s = SSL_SESSION_new();

	if (!s || !cipher ||
	    !SSL_SESSION_set1_master_key(s, psk->key, sizeof(psk->key)) ||
	    !SSL_SESSION_set_cipher(s, cipher) ||
	    !SSL_SESSION_set_protocol_version(s, TLS1_3_VERSION)) {
		SSL_SESSION_free(s);
		return 0;
	}
	memcpy(c->identity, psk->identity, sizeof(c->identity));
	*out = s;
	return 1;
}

static int on_offer_psk(SSL *ssl, const EVP_MD *md,
    const unsigned char **out_id, size_t *out_len, SSL_SESSION **out)
{
	struct transport_conn *c = SSL_get_app_data(ssl);
	const struct transport *l = c->transport;
	/* The list may have shrunk since the connection attempt began. */
	const struct transport_psk *psk =
	    &l->psks.psk[c->dial->psk % l->psks.n];

	(void)md; /* there is only one cipher suite */
	if (!psk_session(ssl, psk, out))
		return 0;
	*out_id = (const unsigned char *)c->identity;
	*out_len = TRANSPORT_IDENTITY_LEN;
	if (l->opts.was_member || !hello_is_guest(&l->self))
		c->identity[(*out_len)++] = PSK_MEMBER_SUFFIX;
	return 1;
}

/* An unknown identity ends the handshake before any key is generated. */
static int on_find_psk(
    SSL *ssl, const unsigned char *id, size_t len, SSL_SESSION **out)
{
	const struct transport_conn *c = SSL_get_app_data(ssl);
	const struct transport_opts *opts = &c->transport->opts;
	const bool is_member = len == TRANSPORT_IDENTITY_LEN + 1 &&
			       id[len - 1] == PSK_MEMBER_SUFFIX;
	const struct transport_psk *psk =
	    psk_find(c->transport, id, len - is_member);

	if (is_member && opts->on_member_seen)
		opts->on_member_seen(c->from, psk != NULL, opts->arg);
	return psk && psk_session(ssl, psk, out);
}

/* --- the BIO */

static int on_bio_write(BIO *bio, const char *p, size_t len, size_t *out_len)
{
	struct transport_conn *c = BIO_get_data(bio);

	/* Compact only when half the buffer has been sent. */
	if (c->out_at && c->out_at >= c->out.len - c->out_at) {
		tally_buf_drop(&c->out, c->out_at);
		c->out_at = 0;
	}
	tally_buf_put(&c->out, p, len);
	if (c->out.err)
		return 0;
	c->queued += len;
	*out_len = len;
	return 1;
}

/* The end of the input is recorded rather than reported, so that the records
 * before it can still be read. */
static int on_bio_read(BIO *bio, char *p, size_t len, size_t *out_len)
{
	struct transport_conn *c = BIO_get_data(bio);
	ssize_t n;

	BIO_set_retry_read(bio);
	if (!c->reads_left)
		return 0;
	n = recv(c->tcp.fd, p, len, MSG_DONTWAIT);
	/* After a short read, another would only return EAGAIN. */
	c->reads_left = (size_t)n == len ? c->reads_left - 1 : 0;
	if (n == 0)
		c->ended = "closed by the peer";
	else if (n < 0 && errno != EAGAIN && errno != EINTR)
		c->ended = "the connection is broken";
	if (n <= 0)
		return 0;
	BIO_clear_retry_flags(bio);
	metrics_add(METRIC_LINK_BYTES_RECEIVED, (uint64_t)n);
	*out_len = (size_t)n;
	return 1;
}

static long on_bio_ctrl(BIO *bio, int command, long number, void *p)
{
	(void)bio;
	(void)number;
	(void)p;
	return command == BIO_CTRL_FLUSH;
}

/* --- the context */

int transport_tls_init(struct transport *l, struct tally_errmsg *msg)
{
	SSL_CTX *ctx = l->tls = SSL_CTX_new(TLS_method());
	char groups[] = "X25519"; /* OpenSSL takes a pointer to non-const */

	psk_derive_all(&l->opts.secrets, &l->psks);
	l->bio = BIO_meth_new(BIO_TYPE_SOURCE_SINK, "peer");
	if (!ctx || !l->bio || !BIO_meth_set_write_ex(l->bio, on_bio_write) ||
	    !BIO_meth_set_read_ex(l->bio, on_bio_read) ||
	    !BIO_meth_set_ctrl(l->bio, on_bio_ctrl) ||
	    !SSL_CTX_set_min_proto_version(ctx, TLS1_3_VERSION) ||
	    !SSL_CTX_set_ciphersuites(ctx, "TLS_AES_128_GCM_SHA256") ||
	    !SSL_CTX_set1_groups_list(ctx, groups) ||
	    !SSL_CTX_set_num_tickets(ctx, 0)) {
		const char *why = ERR_reason_error_string(ERR_peek_error());

		ERR_clear_error();
		return tally_fail(msg, TALLY_EINTERNAL,
		    "cannot set up TLS 1.3 for peer connections: %s",
		    why ? why : "check openssl.cnf");
	}
	(void)SSL_CTX_clear_options(
	    ctx, SSL_OP_ALLOW_NO_DHE_KEX | SSL_OP_ENABLE_MIDDLEBOX_COMPAT);
	(void)SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
	(void)SSL_CTX_set_read_ahead(ctx, 1);
	SSL_CTX_set_default_read_buffer_len(ctx, TRANSPORT_READ_LEN);
	SSL_CTX_set_psk_use_session_callback(ctx, on_offer_psk);
	SSL_CTX_set_psk_find_session_callback(ctx, on_find_psk);
	return 0;
}

void transport_tls_fini(struct transport *l)
{
	SSL_CTX_free(l->tls);
	BIO_meth_free(l->bio);
	sodium_memzero(&l->psks, sizeof(l->psks));
}

/* --- connections */

int transport_tls_begin(struct transport_conn *c)
{
	BIO *bio = BIO_new(c->transport->bio);

	SSL_free(c->ssl);
	c->ssl = SSL_new(c->transport->tls);
	if (!c->ssl || !bio || !SSL_set_app_data(c->ssl, c)) {
		BIO_free(bio);
		ERR_clear_error();
		return TALLY_ENOMEM;
	}
	BIO_set_data(bio, c);
	BIO_set_init(bio, 1);
	SSL_set_bio(c->ssl, bio, bio);
	if (c->is_initiator) {
		/* No certificate is trusted, so only the key
		 * can authenticate. */
		SSL_set_verify(c->ssl, SSL_VERIFY_PEER, NULL);
		SSL_set_connect_state(c->ssl);
	} else {
		SSL_set_accept_state(c->ssl);
	}
	return 0;
}

/* Translate a failure. OpenSSL's error queue is empty between calls. */
static int tls_error(struct transport_conn *c)
{
	if (SSL_get_error(c->ssl, 0) == SSL_ERROR_WANT_READ)
		return TALLY_EAGAIN;
	ERR_clear_error();
	return c->out.err ? TALLY_ENOMEM : TALLY_ECORRUPT;
}

int transport_tls_handshake(struct transport_conn *c)
{
	if (SSL_do_handshake(c->ssl) != 1)
		return tls_error(c);
	return SSL_session_reused(c->ssl) ? 0 : TALLY_ECORRUPT;
}

int transport_tls_read(
    struct transport_conn *c, uint8_t *p, size_t len, size_t *got)
{
	while (*got < len) {
		size_t n;

		if (SSL_read_ex(c->ssl, p + *got, len - *got, &n) != 1)
			return tls_error(c);
		*got += n;
	}
	return 0;
}

int transport_tls_write(struct transport_conn *c, struct tally_bytes plain)
{
	size_t n;

	if (!plain.len)
		return 0;
	if (c->queued - c->rekeyed >= PSK_REKEY_BYTES &&
	    SSL_key_update(c->ssl, SSL_KEY_UPDATE_NOT_REQUESTED) == 1)
		c->rekeyed = c->queued;
	if (SSL_write_ex(c->ssl, plain.p, plain.len, &n) == 1)
		return 0;
	ERR_clear_error();
	return TALLY_ENOMEM;
}
