// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "base/openssl.h"

struct openssl openssl;

static int init(struct tally_errmsg *msg)
{
	return openssl_check_version(openssl.OpenSSL_version_num(), msg);
}

int openssl_load(struct tally_errmsg *msg)
{
#define X(name) {#name, &openssl.name},
	static const struct library_symbol symbols[] = {
	    OPENSSL_FUNCTIONS(X){0}};
#undef X
	static struct library library = {.soname = "libssl.so.3",
	    .advice = "OpenSSL 3",
	    .symbols = symbols,
	    .init = init};

	return library_load(&library, msg);
}
