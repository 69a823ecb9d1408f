/* SPDX-License-Identifier: Apache-2.0
 *
 * libcurl, loaded on first use (library.h).
 */
#ifndef TALLY_BASE_LIBCURL_H
#define TALLY_BASE_LIBCURL_H

#define CURL_DISABLE_DEPRECATION /* 7.76 lacks the successors */
#include <curl/curl.h>

#include "base/err.h"

#define LIBCURL_FUNCTIONS(X)                                                   \
	X(global_init)                                                         \
	X(share_init)                                                          \
	X(share_setopt)                                                        \
	X(easy_init)                                                           \
	X(easy_cleanup)                                                        \
	X(easy_setopt)                                                         \
	X(easy_perform)                                                        \
	X(easy_getinfo)                                                        \
	X(easy_strerror)                                                       \
	X(slist_append)                                                        \
	X(slist_free_all)

/* libcurl.NAME is curl_NAME(3). Valid after libcurl_load() has succeeded. */
extern struct libcurl {
#define X(name) typeof(curl_##name) *name;
	LIBCURL_FUNCTIONS(X)
#undef X
} libcurl;

/* Load and initialize the library once. Any thread. Returns TALLY_ENOTSUP if it
 * is missing or too old. */
int libcurl_load(struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
