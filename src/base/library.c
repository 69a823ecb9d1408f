// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "base/library.h"

#include <dlfcn.h>
#include <pthread.h>
#include <string.h>

static int load(const struct library *l, struct tally_errmsg *msg)
{
	void *handle = dlopen(l->soname, RTLD_NOW), *address = handle;

	for (const struct library_symbol *s = l->symbols; address && s->name;
	     s++) {
		address = dlsym(handle, s->name);
		memcpy(s->pointer, &address, sizeof(address));
	}
	if (!address)
		return tally_fail(
		    msg, TALLY_ENOTSUP, "%s; install %s", dlerror(), l->advice);
	return l->init ? l->init(msg) : 0;
}

int library_load(struct library *l, struct tally_errmsg *msg)
{
	static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
	int err;

	pthread_mutex_lock(&lock);
	err = l->is_loaded ? 0 : load(l, msg);
	l->is_loaded = !err;
	pthread_mutex_unlock(&lock);
	return err;
}

#define PARTS(version)                                                         \
	(version) / 1000000, (version) / 1000 % 1000, (version) % 1000

int library_check_version(
    const char *name, int found, int first, int end, struct tally_errmsg *msg)
{
	if (found < first)
		return tally_fail(msg, TALLY_ENOTSUP,
		    "%s %d.%d.%d is too old; install %d.%d.%d or later", name,
		    PARTS(found), PARTS(first));
	if (found >= end)
		return tally_fail(msg, TALLY_ENOTSUP,
		    "%s %d.%d.%d is not supported; install a version before %d.%d.%d",
		    name, PARTS(found), PARTS(end));
	return 0;
}
