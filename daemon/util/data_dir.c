// SPDX-License-Identifier: Apache-2.0
/* Creates and locks the data directory. */
#include <config.h>

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "repo/restore/restore.h"
#include "base/clock.h"
#include "base/file.h"
#include "base/mem.h"
#include "base/owner.h"
#include "daemon/util/data_dir.h"

enum {
	DATA_DIR_LOCK_MS = 2000, /* wait for a previous daemon to exit */
	DATA_DIR_RETRY_MS = 20,
};

struct tally_path data_dir_path(const char *dir, const char *name)
{
	struct tally_path path;

	if (tally_file_join(dir, name, &path, NULL))
		*path.s = '\0';
	return path;
}

/* Like mkdir -p; mode applies to the last component only. */
static int data_dir_mkdir(
    const char *path, mode_t mode, struct tally_errmsg *msg)
{
	char *copy = tally_strdup(path);
	const char *parent = dirname(copy);
	int err = access(parent, F_OK) == 0
		      ? 0
		      : tally_dir_make(NULL, parent, 0755, msg);

	free(copy);
	if (!err)
		err = tally_dir_make(NULL, path, mode, msg);
	return err == TALLY_ENOTDIR
		   ? tally_fail(msg, err, "cannot create %s: %s", path,
			 strerror(ENOTDIR))
		   : err;
}

/* Create only the last component, so that a mistyped path is reported. */
static int data_dir_socket(const char *socket, struct tally_errmsg *msg)
{
	char *dir = tally_strdup(socket);
	char *slash = strrchr(dir, '/');
	int err = 0;

	if (slash && slash != dir) {
		*slash = '\0';
		if (mkdir(dir, 0755) < 0 && errno != EEXIST)
			err = tally_fail(msg, tally_err_from_errno(errno),
			    "cannot create %s for the socket: %s%s", dir,
			    strerror(errno),
			    errno == ENOENT
				? "; only the last directory of the path is created"
				: "");
	}
	free(dir);
	return err;
}

/* Retries briefly, because the previous daemon may still be exiting. */
static int data_dir_lock(const char *dir, int *out_fd, struct tally_errmsg *msg)
{
	tally_msec until = tally_clock_mono_ms() + DATA_DIR_LOCK_MS;
	const struct tally_path lock = data_dir_path(dir, "LOCK");
	int sys = 0;

	*out_fd = open(lock.s, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
	if (*out_fd < 0)
		sys = errno;
	while (!sys && flock(*out_fd, LOCK_EX | LOCK_NB) < 0) {
		if (errno != EWOULDBLOCK || tally_clock_mono_ms() >= until)
			sys = errno;
		else
			(void)poll(NULL, 0, DATA_DIR_RETRY_MS);
	}
	if (sys)
		(void)tally_fail(msg, TALLY_EBUSY, "cannot lock %s: %s", lock.s,
		    sys == EWOULDBLOCK
			? "another tallyd uses this data directory"
			: strerror(sys));
	return sys ? TALLY_EBUSY : 0;
}

int data_dir_try_lock(const char *dir, struct tally_errmsg *msg)
{
	const struct tally_path lock = data_dir_path(dir, "LOCK");
	int fd = open(lock.s, O_RDWR | O_CLOEXEC);
	int err = 0;

	if (fd < 0 && errno != ENOENT)
		err = tally_fail_errno(msg, "lock", lock.s);
	if (fd >= 0 && flock(fd, LOCK_EX | LOCK_NB) < 0) {
		err = TALLY_EBUSY;
		(void)close(fd);
	}
	return err;
}

int data_dir_open(const char *dir, const char *socket, int *out_lock_fd,
    struct tally_errmsg *msg)
{
	int err = data_dir_mkdir(dir, 0700, msg);

	if (!err)
		err = data_dir_socket(socket, msg);
	return err ? err : data_dir_lock(dir, out_lock_fd, msg);
}

int data_dir_check_user(const char *dir, struct tally_errmsg *msg)
{
	const uid_t owner = owner_of_data_dir(dir);

	if (geteuid() != 0 || owner == 0)
		return 0;
	return tally_fail(msg, TALLY_EPERM,
	    "%s belongs to user %u, whose daemon could not use root's files; "
	    "run tallyd as that user, as `systemctl start tallyd` does, "
	    "or give the directory to root with chown -R",
	    dir, (unsigned)owner);
}

void data_dir_explain_failure(const char *dir, struct tally_errmsg *msg)
{
	struct tally_errmsg cause = *msg, finding;
	struct stat st;

	/* In another user's directory, the mistake is the choice of user. */
	if (stat(dir, &st) < 0 || st.st_uid != geteuid())
		return;
	if (owner_check_files(dir, geteuid(), &finding))
		(void)tally_fail(msg, 0, "%s (%s)", cause.text, finding.text);
}

/* An interrupted restore must not pass for an empty directory, nor an
 * interrupted recovery for a member of the old cluster. */
int data_dir_check(const char *dir, struct tally_errmsg *msg)
{
	const struct tally_path restoring = data_dir_path(dir, RESTORE_TMP);
	int err = 0;

	if (access(restoring.s, F_OK) == 0)
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "a restore into %s did not finish: remove %s and run it again",
		    dir, restoring.s);
	else if (access(data_dir_path(dir, "RECOVERING").s, F_OK) == 0)
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "a recover did not finish: run `tally recover -D %s --yes` again",
		    dir);
	return err;
}
