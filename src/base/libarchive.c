// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "base/libarchive.h"

#include "base/library.h"

struct libarchive libarchive;

int libarchive_load(struct tally_errmsg *msg)
{
#define X(name) {"archive_" #name, &libarchive.name},
	static const struct library_symbol symbols[] = {
	    {"archive_errno", &libarchive.error_number},
	    LIBARCHIVE_FUNCTIONS(X){0}};
#undef X
	static struct library library = {.soname = "libarchive.so.13",
	    .advice = "libarchive 3.6 or later",
	    .symbols = symbols};

	return library_load(&library, msg);
}
