// SPDX-License-Identifier: Apache-2.0
/* Loads or generates the cluster secret. */
#include <config.h>

#include "daemon/conf/secret.h"

#include <errno.h>
#include <fcntl.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/libc.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/redact.h"

enum { SECRET_PATH_MAX = 1024 };

static const char secret_hint[] =
    "generate one of at least 32 characters with (umask 077; openssl rand -hex 32 >FILE)";

static bool secret_is_blank(uint8_t c)
{
	return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

struct tally_bytes secret_trim(struct tally_bytes text)
{
	while (text.len && secret_is_blank(text.p[text.len - 1]))
		text.len--;
	while (text.len && secret_is_blank(*text.p))
		text = tally_bytes(text.p + 1, text.len - 1);
	return text;
}

int secret_derive(struct tally_bytes text, const char *where,
    uint8_t key[SECRET_LEN], struct tally_errmsg *msg)
{
	const struct tally_bytes trimmed = secret_trim(text);
	const size_t len = trimmed.len;

	if (len < SECRET_TEXT_MIN)
		return tally_fail(msg, TALLY_EINVAL,
		    "the secret in %s has only %zu characters: %s", where, len,
		    secret_hint);
	if (len > SECRET_TEXT_MAX)
		return tally_fail(msg, TALLY_EINVAL,
		    "the secret in %s has more than %d characters", where,
		    SECRET_TEXT_MAX);
	(void)crypto_generichash(key, SECRET_LEN, trimmed.p, len, NULL, 0);
	return 0;
}

static int secret_check_mode(int fd, const char *path, struct tally_errmsg *msg)
{
	mode_t forbidden = S_IRWXG | S_IRWXO;
	struct stat st;

	if (fstat(fd, &st) < 0)
		return tally_fail_errno(msg, "stat", path);
	/* Container platforms mount secrets as root:GROUP with mode 0440. */
	if (st.st_gid == getegid() || group_member(st.st_gid))
		forbidden &= ~(mode_t)S_IRGRP;
	if (st.st_mode & forbidden)
		return tally_fail(msg, TALLY_EPERM,
		    "%s is accessible to other users (mode %04o): "
		    "use chmod 600, or 640 with the daemon's group",
		    path, st.st_mode & 07777U);
	return 0;
}

/* TALLY_ENOTFOUND without a message if there is no such file. */
static int secret_read(
    const char *path, uint8_t key[SECRET_LEN], struct tally_errmsg *msg)
{
	/* Oversized to allow for whitespace and to detect a long secret. */
	char text[2 * SECRET_TEXT_MAX];
	size_t len = 0;
	ssize_t n = 1;
	int err, fd;

	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0 && errno == ENOENT)
		return TALLY_ENOTFOUND;
	if (fd < 0)
		return tally_fail_errno(
		    msg, "open", tally_redact_file_name(path));
	err = secret_check_mode(fd, path, msg);
	while (!err && n > 0 && len < sizeof(text)) {
		n = read(fd, text + len, sizeof(text) - len);
		len += n > 0 ? (size_t)n : 0;
	}
	if (!err && n < 0)
		err = tally_fail_errno(msg, "read", path);
	if (!err)
		err = secret_derive(tally_bytes(text, len), path, key, msg);
	sodium_memzero(text, sizeof(text));
	(void)close(fd);
	return err;
}

void secret_generate(char out[SECRET_RANDOM_LEN + 1])
{
	uint8_t random[SECRET_LEN];

	randombytes_buf(random, sizeof(random));
	(void)sodium_bin2hex(
	    out, SECRET_RANDOM_LEN + 1, random, sizeof(random));
	sodium_memzero(random, sizeof(random));
}

/* Generate a secret and store it atomically. */
static int secret_create(
    const char *dir, const char *path, struct tally_errmsg *msg)
{
	char text[SECRET_RANDOM_LEN + 1];
	int err;

	secret_generate(text);
	text[SECRET_RANDOM_LEN] = '\n';
	err = tally_file_put(dir, "secret", tally_bytes(text, sizeof(text)));
	sodium_memzero(text, sizeof(text));
	if (err)
		return tally_fail(
		    msg, err, "cannot write %s: %s", path, tally_err_text(err));
	tally_log(TALLY_LOG_INFO,
	    "generated the cluster secret; copy it to nodes that join",
	    F_STR("file", path), F_END);
	return 0;
}

static int secret_from_file(const struct secret_opts *opts,
    uint8_t key[SECRET_LEN], struct tally_errmsg *msg)
{
	char path[SECRET_PATH_MAX];
	int err;

	if (*opts->file) {
		err = secret_read(opts->file, key, msg);
		return err == TALLY_ENOTFOUND
			   ? tally_fail(msg, err,
				 "secret file %s does not exist: %s",
				 tally_redact_file_name(opts->file),
				 secret_hint)
			   : err;
	}
	if (snprintf(path, sizeof(path), "%s/secret", opts->data_dir) >=
	    (int)sizeof(path))
		return tally_fail(
		    msg, TALLY_ENAMETOOLONG, "data directory path is too long");
	err = secret_read(path, key, msg);
	if (err == TALLY_ENOTFOUND && opts->may_create) {
		if (opts->check_only)
			return 0;
		err = secret_create(opts->data_dir, path, msg);
		return err ? err : secret_read(path, key, msg);
	}
	return err == TALLY_ENOTFOUND
		   ? tally_fail(msg, err,
			 "the cluster secret is missing: "
			 "copy DATA_DIR/secret from the first node and pass it with --secret-file, or store it as %s; "
			 "for the systemd service, run `ssh MEMBER sudo tallyd-setup invite | sudo tallyd-setup join --force` instead",
			 path)
		   : err;
}

/* Allocate key memory that is excluded from swap and core dumps. */
static uint8_t *secret_alloc(void)
{
	uint8_t *key = tally_alloc(SECRET_LEN);

	if (sodium_mlock(key, SECRET_LEN) < 0)
		tally_log(TALLY_LOG_WARN,
		    "the secret may be swapped to disk: cannot lock memory",
		    F_STR("reason", strerror(errno)), F_END);
	(void)prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
	return key;
}

int secret_load(
    const struct secret_opts *opts, uint8_t **out_key, struct tally_errmsg *msg)
{
	uint8_t *key = secret_alloc();
	int err;

	if (*opts->text && *opts->file)
		err = tally_fail(msg, TALLY_EINVAL,
		    "instance_secret and instance_secret_file are both set: remove one");
	else if (*opts->text)
		err = secret_derive(
		    tally_bytes_str(opts->text), "the configuration", key, msg);
	else
		err = secret_from_file(opts, key, msg);
	if (err)
		secret_free(key);
	else
		*out_key = key;
	return err;
}

int secret_load_old(
    const struct secret_opts *opts, uint8_t **out_key, struct tally_errmsg *msg)
{
	char path[SECRET_PATH_MAX];
	uint8_t *key;
	int err;

	*out_key = NULL;
	if (*opts->text)
		return 0;
	if (snprintf(path, sizeof(path), "%s%s.old",
		*opts->file ? opts->file : opts->data_dir,
		*opts->file ? "" : "/secret") >= (int)sizeof(path))
		return tally_fail(
		    msg, TALLY_ENAMETOOLONG, "secret file path is too long");
	key = secret_alloc();
	err = secret_read(path, key, msg);
	if (err) {
		secret_free(key);
		return err == TALLY_ENOTFOUND ? 0 : err;
	}
	tally_log(TALLY_LOG_WARN,
	    "the previous secret is still accepted; remove its file once all nodes use the new one",
	    F_STR("file", path), F_END);
	*out_key = key;
	return 0;
}

void secret_free(uint8_t *key)
{
	if (!key)
		return;
	(void)sodium_munlock(key, SECRET_LEN); /* also zeroes the key */
	free(key);
}
