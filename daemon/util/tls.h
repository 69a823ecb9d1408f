/* SPDX-License-Identifier: Apache-2.0
 *
 * TLS of one side of a connection, the server's, apart from any socket: bytes
 * of the peer go in, what it says comes out, and the other way round. TLS 1.2
 * and 1.3 (RFC 8446), as OpenSSL has them set by default.
 */
#ifndef TALLY_DAEMON_UTIL_TLS_H
#define TALLY_DAEMON_UTIL_TLS_H

#include <stdbool.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

struct tls_keys; /* a certificate and its key */
struct tls;      /* of one connection */

/* Files in PEM; the certificate's has the chain behind it. TALLY_EINVAL: msg
 * says which one is wrong, and why. The caller frees *out. */
int tls_keys_load(const char *cert, const char *key, struct tls_keys **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Connections that were begun with them go on. NULL is fine. */
void tls_keys_free(struct tls_keys *k);

/* NULL: no memory. */
struct tls *tls_new(struct tls_keys *k);
void tls_free(struct tls *t); /* NULL is fine */
/* Has nothing come from the peer yet? */
bool tls_is_new(const struct tls *t);
/* Has the handshake ended? */
bool tls_is_ready(const struct tls *t);

/* What came from the peer; taken whole. TALLY_ENOMEM. */
int tls_feed(struct tls *t, struct tally_bytes wire) TALLY_MUST_CHECK;
/* The next of what it says: up to size bytes, 0 of them if more must come first
 * or it has ended. TALLY_EINVAL: this is no TLS, or it was broken. */
int tls_open(
    struct tls *t, uint8_t *buf, size_t size, size_t *out_len) TALLY_MUST_CHECK;
/* Append to wire what is to be sent: of the handshake, and once that has ended
 * of plain, which is emptied. */
int tls_seal(struct tls *t, struct tally_buf *plain,
    struct tally_buf *wire) TALLY_MUST_CHECK;
/* There will be no more of ours: tls_seal says so. False: it was called
 * before. */
bool tls_end(struct tls *t);

#endif
