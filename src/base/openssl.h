/* SPDX-License-Identifier: Apache-2.0
 *
 * OpenSSL, loaded on first use (library.h).
 */
#ifndef TALLY_BASE_OPENSSL_H
#define TALLY_BASE_OPENSSL_H

#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/ssl.h>

#include "base/library.h"

/* configure checks this too, but does not run again after an upgrade. */
static_assert(OPENSSL_VERSION_NUMBER >> 28 == 3, "OpenSSL 3 is required");

#define OPENSSL_FUNCTIONS(X)                                                   \
	X(BIO_clear_flags)                                                     \
	X(BIO_get_data)                                                        \
	X(BIO_get_new_index)                                                   \
	X(BIO_meth_new)                                                        \
	X(BIO_meth_set_ctrl)                                                   \
	X(BIO_meth_set_read)                                                   \
	X(BIO_meth_set_write)                                                  \
	X(BIO_new)                                                             \
	X(BIO_set_data)                                                        \
	X(BIO_set_flags)                                                       \
	X(BIO_set_init)                                                        \
	X(ERR_clear_error)                                                     \
	X(ERR_peek_error)                                                      \
	X(ERR_peek_last_error)                                                 \
	X(ERR_reason_error_string)                                             \
	X(EVP_DigestFinal_ex)                                                  \
	X(EVP_DigestInit_ex)                                                   \
	X(EVP_DigestUpdate)                                                    \
	X(EVP_EncodeBlock)                                                     \
	X(EVP_MD_CTX_free)                                                     \
	X(EVP_MD_CTX_new)                                                      \
	X(EVP_Q_digest)                                                        \
	X(EVP_sha256)                                                          \
	X(OpenSSL_version_num)                                                 \
	X(SSL_CTX_ctrl)                                                        \
	X(SSL_CTX_free)                                                        \
	X(SSL_CTX_load_verify_file)                                            \
	X(SSL_CTX_new)                                                         \
	X(SSL_CTX_set_default_verify_paths)                                    \
	X(SSL_CTX_set_verify)                                                  \
	X(SSL_connect)                                                         \
	X(SSL_ctrl)                                                            \
	X(SSL_free)                                                            \
	X(SSL_get0_param)                                                      \
	X(SSL_get_error)                                                       \
	X(SSL_get_verify_result)                                               \
	X(SSL_new)                                                             \
	X(SSL_peek_ex)                                                         \
	X(SSL_read_ex)                                                         \
	X(SSL_set1_host)                                                       \
	X(SSL_set_bio)                                                         \
	X(SSL_shutdown)                                                        \
	X(SSL_write_ex)                                                        \
	X(TLS_client_method)                                                   \
	X(X509_VERIFY_PARAM_set1_ip_asc)                                       \
	X(X509_get_default_cert_file)                                          \
	X(X509_get_default_cert_file_env)                                      \
	X(X509_verify_cert_error_string)

/* openssl.NAME is NAME(3ssl), once openssl_load() has succeeded. NAME may also
 * be a macro that calls one of these. */
extern struct openssl {
#define X(name) typeof(name) *name;
	OPENSSL_FUNCTIONS(X)
#undef X
} openssl;

/* Check a result of OpenSSL_version_num(3ssl); see library_check_version(). */
static inline int openssl_check_version(
    unsigned long n, struct tally_errmsg *msg)
{
	return library_check_version("OpenSSL",
	    (int)LIBRARY_VERSION(n >> 28, n >> 20 & 0xff, n >> 4 & 0xff),
	    LIBRARY_VERSION(3, 0, 0), LIBRARY_VERSION(4, 0, 0), msg);
}

/* See library_load(). */
int openssl_load(struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
