/* SPDX-License-Identifier: Apache-2.0
 *
 * Resolving libcurl's functions with dlopen(3).
 */
#include <config.h>

#include "base/libcurl.h"

#include <dlfcn.h>
#include <pthread.h>
#include <stdbool.h>
#include <string.h>

struct libcurl libcurl;

static bool resolve(void *library, const char *name, void *out_function)
{
	void *address = dlsym(library, name);

	memcpy(out_function, &address, sizeof(address));
	return address != NULL;
}

static int load(struct tally_errmsg *msg)
{
	void *library = dlopen("libcurl.so.4", RTLD_NOW);
	bool ok = library != NULL;

#define X(name) ok = ok && resolve(library, "curl_" #name, &libcurl.name);
	LIBCURL_FUNCTIONS(X)
#undef X
	if (!ok)
		return tally_fail(msg, TALLY_ENOTSUP,
		    "%s; install libcurl 7.88 or later", dlerror());
	if (libcurl.global_init(CURL_GLOBAL_DEFAULT))
		return tally_fail(
		    msg, TALLY_ENOTSUP, "cannot initialize libcurl");
	return 0;
}

int libcurl_load(struct tally_errmsg *msg)
{
	static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
	static bool is_loaded;
	int err;

	pthread_mutex_lock(&lock);
	err = is_loaded ? 0 : load(msg);
	is_loaded = !err;
	pthread_mutex_unlock(&lock);
	return err;
}
