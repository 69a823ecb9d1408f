// SPDX-License-Identifier: Apache-2.0
/* client.conf. tests/fs/test_client_conf.py compares Python's parser with this
 * one. */
#include <config.h>

#include "client/settings.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static char home[] = "/tmp/tally-fuzz-XXXXXX";
static int home_fd, conf_fd = -1;

static void remove_home(void)
{
	(void)unlinkat(home_fd, "tally/client.conf", 0);
	(void)unlinkat(home_fd, "tally", AT_REMOVEDIR);
	(void)rmdir(home);
}

static void create_home(void)
{
	static const char *const hidden[] = {"TALLY_URL", "TALLY_SOCKET",
	    "TALLY_KEY", "TALLY_CA", "TALLY_TENANT", NULL};

	tally_assert(mkdtemp(home));
	home_fd = open(home, O_RDONLY);
	tally_assert(mkdirat(home_fd, "tally", 0700) == 0);
	conf_fd = openat(home_fd, "tally/client.conf", O_RDWR | O_CREAT, 0600);
	tally_assert(atexit(remove_home) == 0);
	tally_assert(setenv("XDG_CONFIG_HOME", home, 1) == 0);
	for (size_t i = 0; hidden[i]; i++)
		(void)unsetenv(hidden[i]);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	/* No line of the file can name this socket. */
	const struct tally_opts other = {.source = "/a\nb"}, none = {0};
	struct tally_settings s;
	struct tally_errmsg msg;

	if (conf_fd < 0)
		create_home();
	tally_assert(pwrite(conf_fd, data, size, 0) == (ssize_t)size);
	tally_assert(ftruncate(conf_fd, (off_t)size) == 0);
	if (tally_settings_init(&s, &none, 0, &msg))
		return 0;
	if (s.key_file) {
		tally_assert(*s.key_file == '/');
		tally_assert(memmem(data, size, s.source, strlen(s.source)));
	}
	tally_settings_fini(&s);
	tally_assert(tally_settings_init(&s, &other, 0, &msg) == 0);
	tally_assert(!s.key_file && !s.ca_file && !s.tenant);
	tally_settings_fini(&s);
	return 0;
}
