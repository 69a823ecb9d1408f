// SPDX-License-Identifier: Apache-2.0
/* Encodes, loads and stores the keyring. */
#include <config.h>

#include "daemon/conf/keyring.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/util/data_dir.h"

enum { KEYRING_VERSION = 1, CHECKSUM_LEN = 16 };

/* --- States */

int keyring_set_secret(
    struct keyring_state *s, struct tally_bytes text, struct tally_errmsg *msg)
{
	int err;

	text = secret_trim(text);
	err = secret_derive(text, "the request", s->key, msg);
	if (err)
		return err;
	memset(s->text, 0, sizeof(s->text));
	memcpy(s->text, text.p, text.len);
	return 0;
}

static void key_id(const uint8_t key[SECRET_LEN], uint8_t out[KEYRING_ID_LEN])
{
	(void)crypto_kdf_derive_from_key(
	    out, KEYRING_ID_LEN, 1, "tallyrot", key);
}

struct keyring_stamp keyring_stamp(const struct keyring_state *s)
{
	struct keyring_stamp stamp = {
	    .generation = s->generation, .is_complete = !s->nold};

	key_id(s->key, stamp.id);
	return stamp;
}

bool keyring_is_newer(
    const struct keyring_stamp *a, const struct keyring_stamp *b)
{
	const int order = memcmp(a->id, b->id, KEYRING_ID_LEN);

	if (a->generation != b->generation)
		return a->generation > b->generation;
	return order ? order > 0 : a->is_complete && !b->is_complete;
}

/* --- Encoding */

void keyring_state_encode(const struct keyring_state *s, struct tally_buf *out)
{
	/* Growing the buffer later would leave copies of the secrets. */
	(void)tally_buf_reserve(out, KEYRING_BYTES_MAX - out->len);
	tally_buf_u8(out, KEYRING_VERSION);
	tally_buf_le64(out, s->generation);
	tally_buf_u8(out, s->is_emergency);
	tally_buf_u8(out, s->nold);
	tally_buf_u8(out, s->nrecipients);
	tally_buf_put(out, s->old, (size_t)s->nold * SECRET_LEN);
	for (unsigned i = 0; i < s->nrecipients; i++)
		tally_buf_le64(out, s->recipients[i]);
	tally_buf_str(out, s->text);
}

int keyring_state_decode(struct tally_bytes in, struct keyring_state *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct tally_bytes old, text;
	struct tally_errmsg ignored;

	if (rd_u8(&r) != KEYRING_VERSION)
		return r.bad ? TALLY_ECORRUPT : TALLY_EVERSION;
	*out = (struct keyring_state){.generation = rd_le64(&r)};
	out->is_emergency = rd_u8(&r);
	out->nold = rd_u8(&r);
	out->nrecipients = rd_u8(&r);
	if (!out->generation || out->generation > INT64_MAX ||
	    out->nold > KEYRING_OLD_MAX || out->nrecipients > MSG_MEMBERS_MAX)
		return TALLY_ECORRUPT;
	old = rd_bytes(&r, (size_t)out->nold * SECRET_LEN);
	for (unsigned i = 0; i < out->nrecipients; i++)
		out->recipients[i] = rd_le64(&r);
	text = rd_bytes(&r, r.left);
	if (r.bad || !text.len || memchr(text.p, '\0', text.len) ||
	    keyring_set_secret(out, text, &ignored))
		return TALLY_ECORRUPT;
	if (old.len)
		memcpy(out->old, old.p, old.len);
	return 0;
}

void keyring_stamp_encode(const struct keyring_stamp *s, struct tally_buf *out)
{
	tally_buf_u8(out, KEYRING_VERSION);
	tally_buf_le64(out, s->generation);
	tally_buf_u8(out, s->is_complete);
	tally_buf_put(out, s->id, sizeof(s->id));
}

int keyring_stamp_decode(struct tally_bytes in, struct keyring_stamp *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);

	if (rd_u8(&r) != KEYRING_VERSION)
		return r.bad ? TALLY_ECORRUPT : TALLY_EVERSION;
	out->generation = rd_le64(&r);
	out->is_complete = rd_u8(&r);
	if (r.bad || r.left != sizeof(out->id))
		return TALLY_ECORRUPT;
	memcpy(out->id, r.p, sizeof(out->id));
	return 0;
}

void keyring_buf_fini(struct tally_buf *b)
{
	if (b->p)
		sodium_memzero(b->p, b->cap);
	tally_buf_fini(b);
}

/* The file is the state, the history, its length and a checksum. */
static void file_encode(const struct keyring *k, struct tally_buf *out)
{
	uint8_t checksum[CHECKSUM_LEN];

	keyring_state_encode(&k->state, out);
	tally_buf_put(out, k->history, (size_t)k->nhistory * KEYRING_ID_LEN);
	tally_buf_le32(out, k->nhistory);
	(void)crypto_generichash(
	    checksum, sizeof(checksum), out->p, out->len, NULL, 0);
	tally_buf_put(out, checksum, sizeof(checksum));
}

static int file_decode(struct tally_bytes in, struct keyring *k)
{
	uint8_t checksum[CHECKSUM_LEN];
	size_t len;

	if (in.len < 4 + CHECKSUM_LEN)
		return TALLY_ECORRUPT;
	in.len -= CHECKSUM_LEN;
	(void)crypto_generichash(
	    checksum, sizeof(checksum), in.p, in.len, NULL, 0);
	if (memcmp(checksum, in.p + in.len, sizeof(checksum)) != 0)
		return TALLY_ECORRUPT;
	in.len -= 4;
	k->nhistory = get_le32(in.p + in.len);
	len = (size_t)k->nhistory * KEYRING_ID_LEN;
	if (k->nhistory > KEYRING_HISTORY_MAX || len > in.len)
		return TALLY_ECORRUPT;
	in.len -= len;
	memcpy(k->history, in.p + in.len, len);
	return keyring_state_decode(in, &k->state);
}

/* --- The history */

static bool was_replaced(const struct keyring *k, const uint8_t *key)
{
	uint8_t id[KEYRING_ID_LEN];

	key_id(key, id);
	for (unsigned i = 0; i < k->nhistory; i++)
		if (memcmp(k->history[i], id, sizeof(id)) == 0)
			return true;
	return false;
}

/* The configured secret is never forgotten; it would take effect again. */
static void remember(struct keyring *k, const uint8_t *key)
{
	if (was_replaced(k, key))
		return;
	if (k->nhistory == KEYRING_HISTORY_MAX) {
		const size_t i =
		    !memcmp(k->history[0], k->configured, KEYRING_ID_LEN);

		memmove(k->history[i], k->history[i + 1],
		    (--k->nhistory - i) * KEYRING_ID_LEN);
	}
	key_id(key, k->history[k->nhistory++]);
}

/* --- Secret files */

static bool is_own_writable_file(const struct stat *st)
{
	return S_ISREG(st->st_mode) && (st->st_mode & S_IWUSR) &&
	       st->st_uid == geteuid();
}

/* Replace a regular, writable file. Several nodes may share it through its
 * group, which can read the new file only if it could read the old one. */
static bool replace_file(const char *path, struct tally_bytes data)
{
	struct tally_new_file d;
	struct stat st;
	bool ok;

	if (lstat(path, &st) < 0 || !is_own_writable_file(&st))
		return false;
	if (tally_new_file_open_output(path, 0640, &d, NULL))
		return false;
	ok = !tally_file_write(d.fd, data) && !tally_new_file_commit(&d, NULL);
	tally_new_file_discard(&d);
	return ok;
}

/* Write the secret where operators look for it. The node itself needs only the
 * keyring, so a failure is not an error; the next start tries again. */
static void publish(const struct keyring *k)
{
	char line[SECRET_TEXT_MAX + 2];
	const struct tally_bytes data = tally_bytes(
	    line, (size_t)snprintf(line, sizeof(line), "%s\n", k->state.text));
	int err = tally_file_put(k->data_dir, "secret", data);

	if (err)
		tally_log(TALLY_LOG_WARN,
		    "cannot write the new secret to DATA_DIR/secret",
		    F_ERR(err), F_END);
	if (k->file && !(*k->file && replace_file(k->file, data)))
		tally_log(TALLY_LOG_WARN,
		    "the configured secret is obsolete and cannot be updated; "
		    "give new nodes the one in DATA_DIR/secret",
		    F_STR("file", *k->file ? k->file : "instance_secret"),
		    F_END);
	sodium_memzero(line, sizeof(line));
}

/* --- Life cycle */

static struct keyring *keyring_alloc(void)
{
	struct keyring *k = tally_new(struct keyring);

	(void)sodium_mlock(k, sizeof(*k)); /* secret_load warns of a failure */
	return k;
}

static void keyring_erase(struct keyring *k)
{
	(void)sodium_munlock(k, sizeof(*k)); /* also zeroes it */
	free(k);
}

void keyring_free(struct keyring *k)
{
	if (!k)
		return;
	free(k->data_dir);
	free(k->file);
	keyring_erase(k);
}

static int read_file(struct keyring *k, struct tally_errmsg *msg)
{
	const struct tally_path path = data_dir_path(k->data_dir, "keyring");
	struct tally_buf data = tally_buf(KEYRING_BYTES_MAX);
	int err;

	err = access(path.s, F_OK) ? TALLY_ENOTFOUND
				   : tally_file_get(path.s, &data, msg);
	if (!err)
		err = file_decode(tally_buf_bytes(&data), k);
	if (err == TALLY_ECORRUPT || err == TALLY_EVERSION ||
	    err == TALLY_EIO || err == TALLY_ETOOBIG)
		err = tally_fail(msg,
		    err == TALLY_EVERSION ? err : TALLY_ECORRUPT,
		    "%s is corrupt or from a newer version: "
		    "remove it, and configure the secret in DATA_DIR/secret of another member",
		    path.s);
	keyring_buf_fini(&data);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Use the configured secret, which the operator may have changed by hand. */
static int use_configured(struct keyring *k, const struct secret_opts *opts,
    const uint8_t *key, struct tally_errmsg *msg)
{
	struct keyring_state *s = &k->state;
	uint8_t *old = NULL;
	int err = secret_load_old(opts, &old, msg);

	if (s->generation)
		remember(k, s->key);
	*s = (struct keyring_state){0};
	memcpy(s->key, key, SECRET_LEN);
	if (old && memcmp(old, key, SECRET_LEN) != 0) {
		memcpy(s->old[s->nold++], old, SECRET_LEN);
		remember(k, old);
	}
	secret_free(old);
	return err;
}

/* Every rotation also writes its secret to DATA_DIR/secret. Continue with that
 * one, until the leader has sent the current state again. */
static int use_published(struct keyring *k, const uint8_t *configured)
{
	const struct secret_opts opts = {
	    .text = "", .file = "", .data_dir = k->data_dir};
	uint8_t *key = NULL;

	if (secret_load(&opts, &key, NULL))
		return TALLY_ECORRUPT;
	tally_log(TALLY_LOG_WARN,
	    "DATA_DIR/keyring is corrupt; using the secret in DATA_DIR/secret",
	    F_END);
	k->state = (struct keyring_state){0};
	k->nhistory = 0;
	memcpy(k->state.key, key, SECRET_LEN);
	if (memcmp(configured, key, SECRET_LEN) != 0)
		remember(k, configured);
	secret_free(key);
	return 0;
}

/* Choose between the configured secret and the keyring. */
static int use_newest(struct keyring *k, const struct secret_opts *opts,
    const uint8_t *key, struct tally_errmsg *msg)
{
	int err = read_file(k, msg);

	key_id(key, k->configured);
	if (err)
		return err == TALLY_ECORRUPT ? use_published(k, key) : err;
	if (was_replaced(k, key)) {
		if (!opts->check_only)
			publish(k);
		return 0;
	}
	if (k->state.generation && memcmp(key, k->state.key, SECRET_LEN) == 0)
		return 0;
	return use_configured(k, opts, key, msg);
}

/* Restore an unusable DATA_DIR/secret from the keyring, or else return err. */
static int use_keyring(
    struct keyring *k, const struct secret_opts *opts, int err)
{
	if (k->file || err == TALLY_EPERM || read_file(k, NULL) ||
	    !k->state.generation)
		return err;
	tally_log(TALLY_LOG_WARN,
	    "DATA_DIR/secret is unusable; restoring it from DATA_DIR/keyring",
	    F_END);
	key_id(k->state.key, k->configured);
	if (!opts->check_only)
		publish(k);
	return 0;
}

int keyring_load(const struct secret_opts *opts, struct keyring **out,
    struct tally_errmsg *msg)
{
	struct keyring *k = keyring_alloc();
	uint8_t *key = NULL;
	int err = secret_load(opts, &key, msg);

	k->data_dir = tally_strdup(opts->data_dir);
	if (*opts->file || *opts->text)
		k->file = tally_strdup(opts->file);
	err = err ? use_keyring(k, opts, err) : use_newest(k, opts, key, msg);
	secret_free(key);
	if (err)
		keyring_free(k);
	else
		*out = k;
	return err;
}

int keyring_update(struct keyring *k, const struct keyring_state *state,
    struct tally_errmsg *msg)
{
	const bool is_new = memcmp(state->key, k->state.key, SECRET_LEN) != 0;
	struct keyring *next;
	struct tally_buf data = tally_buf(KEYRING_BYTES_MAX);
	int err;

	if (is_new && was_replaced(k, state->key))
		return tally_fail(msg, TALLY_EINVAL,
		    "this secret has been used and replaced before; choose a new one");
	next = keyring_alloc();
	*next = *k;
	next->state = *state;
	if (is_new)
		remember(next, k->state.key);
	for (unsigned i = 0; i < state->nold; i++)
		remember(next, state->old[i]);
	file_encode(next, &data);
	err = data.err ? data.err
		       : tally_file_put(
			     k->data_dir, "keyring", tally_buf_bytes(&data));
	if (!err)
		*k = *next;
	keyring_buf_fini(&data);
	keyring_erase(next);
	if (err)
		return tally_fail(msg, err, "cannot write %s/keyring: %s",
		    k->data_dir, tally_err_text(err));
	if (is_new)
		publish(k);
	return 0;
}
