/* SPDX-License-Identifier: Apache-2.0
 *
 * Shared libraries that are loaded on first use. Mapping and relocating them
 * takes longer than all the rest of a command such as `tally get`, and a host
 * that does not use them need not have them. Each has a header with a table of
 * its functions: libarchive.h, libcurl.h and openssl.h.
 */
#ifndef TALLY_BASE_LIBRARY_H
#define TALLY_BASE_LIBRARY_H

#include "base/err.h"

struct library_symbol {
	const char *name; /* NULL ends an array */
	void *pointer;    /* the function pointer that receives its address */
};

struct library {
	const char *soname;
	const char *advice; /* follows "install" in an error */
	const struct library_symbol *symbols;
	int (*init)(struct tally_errmsg *msg); /* may be NULL */
	bool is_loaded;                        /* private */
};

/* Load and initialize the library, unless that has been done. Any thread.
 * Returns TALLY_ENOTSUP if it is missing or its version is unsupported. */
int library_load(struct library *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#define LIBRARY_VERSION(major, minor, patch)                                   \
	((major)*1000000 + (minor)*1000 + (patch))

/* Fail with TALLY_ENOTSUP unless first <= found < end, which are results of
 * LIBRARY_VERSION. configure.ac has the same limits, but a shared library can
 * be replaced after the build. */
int library_check_version(const char *name, int found, int first, int end,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
