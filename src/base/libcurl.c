// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "base/libcurl.h"

#include "base/library.h"

struct libcurl libcurl;

static int init(struct tally_errmsg *msg)
{
	if (libcurl.global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK)
		return 0;
	return tally_fail(msg, TALLY_ENOTSUP, "cannot initialize libcurl");
}

int libcurl_load(struct tally_errmsg *msg)
{
#define X(name) {"curl_" #name, &libcurl.name},
	static const struct library_symbol symbols[] = {
	    LIBCURL_FUNCTIONS(X){0}};
#undef X
	static struct library library = {.soname = "libcurl.so.4",
	    .advice = "libcurl 7.76 or later",
	    .symbols = symbols,
	    .init = init};

	return library_load(&library, msg);
}
