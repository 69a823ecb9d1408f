// SPDX-License-Identifier: Apache-2.0
/* What the programs of `make dist-bin` have instead of base/libarchive.c and
 * base/openssl.c: they contain these libraries, and do not load them.
 *
 * Shared copies beside the programs would not do. The host's libcurl would be
 * bound to our libssl.so.3, which lacks symbols of the host's. */
#include <config.h>

#include <sodium.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/libarchive.h"
#include "base/openssl.h"

#define X(name) .name = archive_##name,
struct libarchive libarchive = {
    .error_number = archive_errno, LIBARCHIVE_FUNCTIONS(X)};
#undef X

int libarchive_load(struct tally_errmsg *msg)
{
	(void)msg;
	return 0;
}

#define X(name) .name = name,
struct openssl openssl = {OPENSSL_FUNCTIONS(X)};
#undef X

int openssl_load(struct tally_errmsg *msg)
{
	(void)msg;
	return 0;
}

/* The linker's --wrap option directs the libraries' calls to these. */
const char *__wrap_X509_get_default_cert_file(void);
void __wrap_arc4random_buf(void *p, size_t len);

/* Debian's OpenSSL looks for trusted certificates in /usr/lib/ssl, which other
 * distributions lack. The list is from Go's crypto/x509/root_linux.go. */
const char *__wrap_X509_get_default_cert_file(void)
{
	static const char *const bundles[] = {
	    "/etc/ssl/certs/ca-certificates.crt", /* Debian, Ubuntu, Arch */
	    "/etc/pki/tls/certs/ca-bundle.crt",   /* RHEL */
	    "/etc/ssl/ca-bundle.pem",             /* SUSE */
	    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", /* Fedora */
	    "/etc/ssl/cert.pem", NULL};
	const char *const *bundle = bundles;

	while (bundle[1] && access(*bundle, F_OK) != 0)
		bundle++;
	return *bundle;
}

/* Expat and libarchive call this function, which is new in glibc 2.36. */
void __wrap_arc4random_buf(void *p, size_t len)
{
	randombytes_buf(p, len);
}
