// SPDX-License-Identifier: Apache-2.0
/* Unwraps a backup's data file. It is read out of order, so every layer is
 * decoded into a file. */
#include <config.h>

#include "repo/restore/unpack.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/file.h"
#include "base/libarchive.h"
#include "repo/tar/tar.h"
#include "repo/tar/ustar.h"

enum { BLOCK_BYTES = 64 << 10, ARCHIVES_MAX = 3 };

struct unpack {
	int fd;
	const char *name;
	const struct repo_scratch *scratch;
	struct job_progress *progress;
	struct tally_errmsg *msg;
};

static int fail_to_decode(struct unpack *u, struct archive *a)
{
	const char *cause = libarchive.error_string(a);

	return tally_fail(u->msg, TALLY_ECORRUPT, "cannot unpack %s: %s",
	    u->name, cause ? cause : "it is truncated");
}

static int write_block(struct unpack *u, int fd, struct tally_bytes block)
{
	struct statvfs fs;

	if (job_is_cancelled(u->progress))
		return tally_fail(u->msg, TALLY_EINTR, "cancelled");
	if (fstatvfs(fd, &fs) == 0 &&
	    fs.f_bavail * fs.f_frsize < u->scratch->min_free_bytes)
		return tally_fail(u->msg, TALLY_EFULL,
		    "%s has too little free space to unpack %s",
		    u->scratch->dir, u->name);
	return tally_file_write(fd, block)
		   ? tally_fail_errno(
			 u->msg, "write a copy in", u->scratch->dir)
		   : 0;
}

/* Replace u->fd with a copy of the current member of a, which reads it. */
static int extract(struct unpack *u, struct archive *a)
{
	uint8_t block[BLOCK_BYTES];
	la_ssize_t n;
	int fd, err = tally_file_scratch(NULL, u->scratch->dir, &fd, u->msg);

	if (err)
		return err;
	while (!err && (n = libarchive.read_data(a, block, sizeof(block))) != 0)
		err = n < 0 ? fail_to_decode(u, a)
			    : write_block(u, fd, tally_bytes(block, (size_t)n));
	(void)close(u->fd);
	u->fd = fd;
	(void)lseek(fd, 0, SEEK_SET);
	return err;
}

/* Make u->fd a regular file that is not compressed, and that this process can
 * open again. Standard input may have been opened with greater privileges. */
static int decompress(struct unpack *u)
{
	char path[32];
	struct archive *a = libarchive.read_new();
	struct archive_entry *e;
	struct stat st;
	int err = 0, rc;

	(void)snprintf(path, sizeof(path), "/proc/self/fd/%d", u->fd);
	(void)libarchive.read_support_filter_bzip2(a);
	(void)libarchive.read_support_filter_gzip(a);
	(void)libarchive.read_support_filter_lz4(a);
	(void)libarchive.read_support_filter_xz(a);
	(void)libarchive.read_support_filter_zstd(a);
	(void)libarchive.read_support_format_empty(a);
	(void)libarchive.read_support_format_raw(a);
	rc = libarchive.read_open_fd(a, u->fd, BLOCK_BYTES);
	if (rc == ARCHIVE_OK)
		rc = libarchive.read_next_header(a, &e);
	if (rc == ARCHIVE_EOF)
		err = tally_fail(u->msg, TALLY_EINVAL, "%s is empty", u->name);
	else if (rc != ARCHIVE_OK)
		err = fail_to_decode(u, a);
	else if (libarchive.filter_count(a) > 1 || fstat(u->fd, &st) ||
		 !S_ISREG(st.st_mode) ||
		 faccessat(AT_FDCWD, path, R_OK, AT_EACCESS))
		err = extract(u, a);
	(void)libarchive.read_free(a);
	return err;
}

static struct archive *open_archive(int fd)
{
	struct archive *a = libarchive.read_new();

	(void)libarchive.read_support_format_tar(a);
	(void)libarchive.read_support_format_zip(a);
	(void)lseek(fd, 0, SEEK_SET);
	/* After a failure, so does the reading of the first header. */
	(void)libarchive.read_open_fd(a, fd, BLOCK_BYTES);
	return a;
}

/* Rank a member by how likely it is to be the backup; the lowest wins. A
 * backup's directory in a mount has the file "data", and also has tree/, where
 * keys may have that name. */
static size_t rank_member(const char *path)
{
	const char *base = path;
	size_t depth = 0;

	for (const char *p = path; (p = strchr(p, '/')); base = ++p)
		depth++;
	return strcmp(base, "data") == 0 ? depth : SIZE_MAX;
}

/* Find the number of the member that is the backup. */
static int find_member(struct unpack *u, size_t *out)
{
	struct archive *a = open_archive(u->fd);
	size_t best = SIZE_MAX, count = 0, i = 0;
	struct archive_entry *e;
	int err = 0, rc;

	for (; (rc = libarchive.read_next_header(a, &e)) == ARCHIVE_OK ||
	       rc == ARCHIVE_WARN;
	     i++) {
		const char *path = libarchive.entry_pathname(e);
		const size_t rank = rank_member(path ? path : "");

		if (libarchive.entry_filetype(e) != AE_IFREG || rank > best)
			continue;
		count = rank < best ? 1 : count + 1;
		best = rank;
		*out = i;
	}
	if (rc != ARCHIVE_EOF && i)
		err = fail_to_decode(u, a);
	else if (rc != ARCHIVE_EOF)
		err = tally_fail(u->msg, TALLY_EINVAL,
		    "%s is not a backup, nor a compressed file or a tar archive of one; "
		    "if another program has encrypted it, decrypt it first",
		    u->name);
	else if (count != 1)
		err = tally_fail(u->msg, TALLY_EINVAL,
		    "%s does not hold a single backup; "
		    "extract it first, and name the directory or file that results",
		    u->name);
	(void)libarchive.read_free(a);
	return err;
}

static int extract_member(struct unpack *u, size_t number)
{
	struct archive *a = open_archive(u->fd);
	struct archive_entry *e;
	int err = 0;

	for (size_t i = 0; !err && i <= number; i++)
		if (libarchive.read_next_header(a, &e) < ARCHIVE_WARN)
			err = fail_to_decode(u, a);
	if (!err)
		err = extract(u, a);
	(void)libarchive.read_free(a);
	return err;
}

/* A data file is itself a tar archive, which begins with its summary. An
 * archive from tar(1) differs in naming the owner, or in its magic number. */
static bool is_data_file(int fd)
{
	struct ustar_header h = {0};

	return pread(fd, &h, sizeof(h), 0) > 0 &&
	       strncmp(h.name, TAR_SUMMARY, sizeof(h.name)) == 0 && !*h.user &&
	       h.magic[strlen("ustar")] != ' ';
}

int repo_unpack(int *fd, const char *name, const struct repo_scratch *scratch,
    struct job_progress *progress, struct tally_errmsg *msg)
{
	struct unpack u = {*fd, name, scratch, progress, msg};
	int err = libarchive_load(msg);

	if (!err)
		err = decompress(&u);
	for (int i = 0; !err && i < ARCHIVES_MAX && !is_data_file(u.fd); i++) {
		size_t member = 0;

		if (!(err = find_member(&u, &member)) &&
		    !(err = extract_member(&u, member)))
			err = decompress(&u);
	}
	*fd = u.fd;
	return err;
}
