// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "base/openssl.h"

#include "base/library.h"

struct openssl openssl;

int openssl_load(struct tally_errmsg *msg)
{
#define X(name) {#name, &openssl.name},
	static const struct library_symbol symbols[] = {
	    OPENSSL_FUNCTIONS(X){0}};
#undef X
	static struct library library = {
	    .soname = "libssl.so.3", .advice = "OpenSSL 3", .symbols = symbols};

	return library_load(&library, msg);
}
