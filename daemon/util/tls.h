/* SPDX-License-Identifier: Apache-2.0
 *
 * Server-side TLS 1.2 and 1.3 (RFC 8446) over memory buffers, with OpenSSL's
 * default ciphers. The caller performs the socket I/O.
 */
#ifndef TALLY_DAEMON_UTIL_TLS_H
#define TALLY_DAEMON_UTIL_TLS_H

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

struct tls_keys; /* a certificate and its key */
struct tls;      /* one connection */

/* Load a PEM certificate chain and its private key. Returns TALLY_EINVAL with
 * the file and cause in msg. Free *out with tls_keys_free(). */
int tls_keys_load(const char *cert, const char *key, struct tls_keys **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Release k, which may be NULL. Existing connections are unaffected. */
void tls_keys_free(struct tls_keys *k);
/* The Unix times in seconds between which the whole chain is valid. */
struct tls_validity {
	int64_t start_s, end_s;
};
struct tls_validity tls_keys_validity(struct tls_keys *k);
/* Report whether the certificate has a name that may be that of host, which is
 * a DNS name or an IP address. Only first labels are compared, because a node
 * does not know which domain its clients use. */
bool tls_keys_name_host(struct tls_keys *k, const char *host);
/* Report whether it has an IP address of this machine, other than loopback. */
bool tls_keys_name_local_address(struct tls_keys *k);
/* Return TALLY_EINVAL if a client that accepts present would refuse next for
 * its purpose, its names or its issuer; msg then completes "the certificate".
 * Clients are taken to trust the system's authorities, and those in a ca.pem
 * beside either of the two certificate files. */
int tls_keys_check_successor(struct tls_keys *present, struct tls_keys *next,
    const char *const files[2], struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Create a connection; returns NULL if out of memory. */
struct tls *tls_new(struct tls_keys *k);
void tls_free(struct tls *t); /* t may be NULL */
/* Return true if no input has been received yet. */
bool tls_is_new(const struct tls *t);
/* Return true once the costly part of the handshake is done, in which the
 * server presents its certificate. */
bool tls_has_presented(const struct tls *t);
/* Return true once the handshake is complete. */
bool tls_is_ready(const struct tls *t);

/* Buffer received ciphertext. Returns 0 or TALLY_ENOMEM. */
int tls_feed(struct tls *t, struct tally_bytes wire) TALLY_MUST_CHECK;
/* Decrypt up to size bytes. *out_len is 0 if more input is needed or the peer
 * has closed. Returns TALLY_EINVAL on a protocol error. */
int tls_open(
    struct tls *t, uint8_t *buf, size_t size, size_t *out_len) TALLY_MUST_CHECK;
/* Append pending handshake output to wire. After the handshake, also encrypt
 * and clear plain. */
int tls_seal(struct tls *t, struct tally_buf *plain,
    struct tally_buf *wire) TALLY_MUST_CHECK;
/* Queue close_notify for the next tls_seal(); false if already queued. */
bool tls_end(struct tls *t);

#endif
