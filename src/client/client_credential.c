// SPDX-License-Identifier: Apache-2.0
/* Obtains credentials from the host's mount, for a user who may not read the
 * host's API key. The Python module implements the same rules.
 *
 * Any user can mount something that looks like TallyFS, and root may have
 * mounted several clusters. A mount is therefore used only if the kernel says
 * that it is root's, and it says itself that it uses that key file and one of
 * the client's addresses.
 *
 * A call to a mount can block for ever, so a helper thread makes it. Renewal
 * begins early, and so neither delays requests nor needs the mount at once. */
#include <config.h>

#include "client/client_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "client/mount_table.h"
#include "wire/record/api_key.h"

enum {
	RENEW_AGE_MS = CREDENTIAL_LIFETIME_MS / 5,
	USABLE_AGE_MS = CREDENTIAL_LIFETIME_MS - RENEW_AGE_MS,
	RETRY_MS = 250, /* between the attempts of a client that waits */
	SETTINGS_MAX = 16384,
};

/* tally_shared_lock() protects the fields that are not constant. */
struct tally_credentials {
	char *sources;  /* constant */
	char *key_file; /* constant */
	unsigned refs;  /* of the client and the helper thread */
	pid_t fetcher;  /* the process in which that thread runs, or 0 */
	char text[CLIENT_KEY_MAX + 1]; /* the newest credential, or "" */
	/* Times count suspend, as the cluster's clock does. */
	tally_msec obtained_ms; /* 0 = it has never had one */
	uint64_t fetches;       /* that have ended */
	tally_msec failed_ms;   /* when the last of them failed, or 0 */
	int err;                /* its result */
	struct tally_errmsg msg;
};

/* --- The helper thread */

static int fail_no_mount(const char *key_file, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EACCES,
	    "this user may not read the API key in %s, and has no access to a mount of root that uses it; "
	    "start that mount, use sudo, or name a key of your own in TALLY_KEY (see tally-client.conf(5))",
	    key_file);
}

static bool shares_address(const char *ours, const char *theirs)
{
	struct tally_source *all;
	bool shares = false;
	unsigned n;

	if (tally_sources_parse(ours, &all, &n, NULL))
		return false;
	for (unsigned i = 0; i < n; i++)
		shares |= tally_sources_have(theirs, &all[i]);
	tally_sources_free(all, n);
	return shares;
}

/* The path of a mount may have come to name something else. */
static bool is_on_device(int fd, const char *device)
{
	char text[32];
	struct stat st;

	if (fstat(fd, &st))
		return false;
	(void)snprintf(
	    text, sizeof(text), "%u:%u", major(st.st_dev), minor(st.st_dev));
	return strcmp(text, device) == 0;
}

/* root is a descriptor with O_PATH, which fgetxattr(2) refuses. */
static bool has_settings(const struct tally_credentials *c, int root)
{
	char path[32], value[SETTINGS_MAX + 1] = "", *sources;

	(void)snprintf(path, sizeof(path), "/proc/self/fd/%d", root);
	if (getxattr(path, TALLY_MOUNT_SETTINGS, value, SETTINGS_MAX) < 0)
		return false;
	sources = strrchr(value, '\n');
	if (!sources)
		return false;
	*sources++ = '\0';
	return strcmp(value, c->key_file) == 0 &&
	       shares_address(c->sources, sources);
}

/* Returns 0 or an errno value. */
static int read_credential(int root, char out[CLIENT_KEY_MAX + 1])
{
	int fd = openat(root, TALLY_MOUNT_CREDENTIAL, O_RDWR | O_CLOEXEC);
	ssize_t len;
	int error;

	/* A read-only view of the mount gives a read-only credential. */
	if (fd < 0 && (errno == EROFS || errno == EACCES))
		fd = openat(root, TALLY_MOUNT_CREDENTIAL, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return errno;
	len = read(fd, out, CLIENT_KEY_MAX);
	error = len < 0 ? errno : 0;
	(void)close(fd);
	out[len < 0 ? 0 : len] = '\0';
	out[strcspn(out, "\r\n")] = '\0';
	if (!error && !apikey_is_credential(tally_bytes_str(out)))
		return EIO;
	return error;
}

/* Returns TALLY_ENOTFOUND if this is not the mount that c needs. */
static int fetch_from(const struct tally_credentials *c,
    const struct mount_entry *e, char out[CLIENT_KEY_MAX + 1],
    struct tally_errmsg *msg)
{
	const int root = open(e->path, O_PATH | O_DIRECTORY | O_CLOEXEC);
	const bool fits =
	    root >= 0 && is_on_device(root, e->device) && has_settings(c, root);
	const int error = fits ? read_credential(root, out) : 0;

	if (root >= 0)
		(void)close(root);
	if (!error)
		return fits ? 0 : TALLY_ENOTFOUND;
	return tally_fail(msg,
	    error == EACCES || error == EPERM || error == ENXIO ? TALLY_EACCES
								: TALLY_ECONN,
	    "the mount %s cannot vouch for this user: %s; for the cause, read its ctl/last_error or run `tally health`",
	    e->path, strerror(error));
}

/* Try either the mounts that the table lists with one of the client's
 * addresses, or the others. */
static int fetch_from_table(const struct tally_credentials *c, bool is_listed,
    char out[CLIENT_KEY_MAX + 1], struct tally_errmsg *msg)
{
	FILE *table = fopen(MOUNT_TABLE_PATH, "re");
	int err = TALLY_ENOTFOUND;
	char *line = NULL;
	size_t size = 0;

	if (!table)
		return err;
	while (err == TALLY_ENOTFOUND && getline(&line, &size, table) > 0) {
		struct mount_entry e;

		if (mount_table_parse(line, &e) && e.is_roots &&
		    shares_address(c->sources, e.source) == is_listed)
			err = fetch_from(c, &e, out, msg);
	}
	free(line);
	(void)fclose(table);
	return err;
}

/* The caller holds the mutex. */
static void credentials_unref(struct tally_credentials *c)
{
	if (--c->refs)
		return;
	sodium_memzero(c->text, sizeof(c->text));
	free(c->sources);
	free(c->key_file);
	free(c);
}

static void fetch_end(struct tally_credentials *c, int err)
{
	c->err = err;
	c->failed_ms = err ? tally_clock_boot_ms() : 0;
	c->fetcher = 0;
	c->fetches++;
	tally_shared_notify();
}

static void *fetch_main(void *arg)
{
	const tally_msec began_ms = tally_clock_boot_ms();
	struct tally_credentials *c = arg;
	struct tally_errmsg msg = {""};
	char text[CLIENT_KEY_MAX + 1];
	int err = fetch_from_table(c, true, text, &msg);

	/* The table retains the old addresses of a mount that was restarted.
	 * The others come last, since they may be of a cluster that hangs. */
	if (err == TALLY_ENOTFOUND)
		err = fetch_from_table(c, false, text, &msg);
	tally_shared_lock();
	if (err == TALLY_ENOTFOUND) {
		err = fail_no_mount(c->key_file, &msg);
		if (c->obtained_ms) /* it may be about to be mounted again */
			err = TALLY_ECONN;
	}
	if (!err) {
		memcpy(c->text, text, strlen(text) + 1);
		c->obtained_ms = began_ms;
	}
	c->msg = msg;
	fetch_end(c, err);
	credentials_unref(c);
	tally_shared_unlock();
	sodium_memzero(text, sizeof(text));
	return NULL;
}

/* --- The client's threads */

static bool has_mount_of_root(void)
{
	FILE *table = fopen(MOUNT_TABLE_PATH, "re");
	struct mount_entry e;
	bool has = false;
	char *line = NULL;
	size_t size = 0;

	if (!table)
		return false;
	while (!has && getline(&line, &size, table) > 0)
		has = mount_table_parse(line, &e) && e.is_roots;
	free(line);
	(void)fclose(table);
	return has;
}

int tally_credentials_open(const char *sources, const char *key_file,
    struct tally_credentials **out, struct tally_errmsg *msg)
{
	if (!has_mount_of_root())
		return fail_no_mount(key_file, msg);
	*out = tally_new(struct tally_credentials);
	(*out)->sources = tally_strdup(sources);
	(*out)->key_file = tally_strdup(key_file);
	(*out)->refs = 1;
	return 0;
}

void tally_credentials_close(struct tally_credentials *c)
{
	if (!c)
		return;
	tally_shared_lock();
	credentials_unref(c);
	tally_shared_unlock();
}

static bool is_younger(const struct tally_credentials *c, tally_msec age_ms)
{
	return *c->text && tally_clock_boot_ms() - c->obtained_ms < age_ms;
}

static void fetch_if_due(struct tally_credentials *c)
{
	if (is_younger(c, RENEW_AGE_MS) || c->fetcher == getpid())
		return;
	if (c->failed_ms && tally_clock_boot_ms() - c->failed_ms < RETRY_MS)
		return;
	c->fetcher = getpid();
	if (tally_lookup_start_thread(fetch_main, c))
		c->refs++;
	else
		fetch_end(c, tally_fail(&c->msg, TALLY_ECONN,
				 "cannot start a thread to read a credential"));
}

int tally_credentials_get(struct tally_credentials *c,
    const struct tally_wait *w, tally_nsec retry_until_ns, char **out,
    struct tally_errmsg *msg)
{
	uint64_t earlier;
	int err = 0;

	tally_shared_lock();
	earlier = c->fetches;
	for (fetch_if_due(c); !err && !is_younger(c, USABLE_AGE_MS);
	     fetch_if_due(c)) {
		const bool has_failed = c->err && c->fetches > earlier;

		if (has_failed && (c->err != TALLY_ECONN ||
				      tally_clock_mono_ns() >= retry_until_ns))
			err = c->err;
		else
			err = tally_lookup_wait(w);
	}
	if (!err)
		*out = tally_strdup(c->text);
	else if (err == TALLY_EINTR)
		(void)tally_fail(msg, err, "interrupted");
	else if (c->err && c->fetches > earlier)
		err = tally_fail(msg, c->err, "%s", c->msg.text);
	else
		err = tally_fail(msg, TALLY_ECONN,
		    "the host's mount, which must vouch for this user, is not responding");
	tally_shared_unlock();
	return err;
}

void tally_credentials_discard(struct tally_credentials *c, const char *text)
{
	tally_shared_lock();
	if (strcmp(c->text, text) == 0)
		c->text[0] = '\0';
	tally_shared_unlock();
}
