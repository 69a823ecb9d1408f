/* SPDX-License-Identifier: Apache-2.0
 *
 * The secrets that a node accepts, and how a rotation changes them.
 *
 * The configured secret may be read-only, so a rotation is recorded in
 * DATA_DIR/keyring. That file overrides the configured secret if the secret is
 * one that it has replaced. It is never part of the store, and so never reaches
 * the Raft log, a backup or the archive. See doc/dev/FORMAT.md.
 */
#ifndef TALLY_DAEMON_CONF_KEYRING_H
#define TALLY_DAEMON_CONF_KEYRING_H

#include "base/buf.h"
#include "daemon/conf/secret.h"
#include "wire/replication/msg.h"

enum {
	KEYRING_OLD_MAX = 3,
	KEYRING_ID_LEN = 16,
	KEYRING_HISTORY_MAX = 256, /* replaced secrets that are remembered */
	KEYRING_BYTES_MAX = 8192,  /* of either encoding */
};

/* What all members converge on. */
struct keyring_state {
	uint64_t
	    generation; /* 0 = as configured; else ms since 1970, at least */
	bool is_emergency;
	uint8_t key[SECRET_LEN];
	char text[SECRET_TEXT_MAX + 1]; /* of key; "" in generation 0 */
	uint8_t nold; /* keys that are still accepted, newest first */
	uint8_t old[KEYRING_OLD_MAX][SECRET_LEN];
	uint8_t
	    nrecipients; /* in an emergency, the members that may receive it */
	uint64_t recipients[MSG_MEMBERS_MAX];
};

/* Identifies a state without revealing its secrets. */
struct keyring_stamp {
	uint64_t generation;
	uint8_t id[KEYRING_ID_LEN]; /* of the current key */
	bool is_complete;           /* no old key is accepted */
};

struct keyring {
	struct keyring_state state;
	/* private */
	char *data_dir;
	char *file; /* configured; "" = instance_secret, NULL = the default */
	uint8_t configured[KEYRING_ID_LEN];
	unsigned nhistory;
	uint8_t history[KEYRING_HISTORY_MAX][KEYRING_ID_LEN]; /* oldest first */
};

/* Load the configured secret and DATA_DIR/keyring. Blocks. After a rotation,
 * that file and DATA_DIR/secret can each replace the other. Fails like
 * secret_load, or with TALLY_ECORRUPT or TALLY_EVERSION. Release *out with
 * keyring_free. */
int keyring_load(const struct secret_opts *opts, struct keyring **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void keyring_free(struct keyring *k);
/* Durably replace the state, and then update DATA_DIR/secret and, if it is
 * writable, the configured file. Blocks. Fails with TALLY_EINVAL if the secret
 * has been replaced before. On failure, k is unchanged. */
int keyring_update(struct keyring *k, const struct keyring_state *state,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Set the text and key of s. Fails with TALLY_EINVAL for an unusable secret. */
int keyring_set_secret(struct keyring_state *s, struct tally_bytes text,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
struct keyring_stamp keyring_stamp(const struct keyring_state *s);
/* Return true if a supersedes b. This is a total order. */
bool keyring_is_newer(
    const struct keyring_stamp *a, const struct keyring_stamp *b);

/* The encoders record failures in out->err. The decoders return 0,
 * TALLY_EVERSION or TALLY_ECORRUPT. A state of generation 0 has no encoding. */
void keyring_state_encode(const struct keyring_state *s, struct tally_buf *out);
int keyring_state_decode(
    struct tally_bytes in, struct keyring_state *out) TALLY_MUST_CHECK;
void keyring_stamp_encode(const struct keyring_stamp *s, struct tally_buf *out);
int keyring_stamp_decode(
    struct tally_bytes in, struct keyring_stamp *out) TALLY_MUST_CHECK;
/* Erase and release a buffer that held an encoded state. */
void keyring_buf_fini(struct tally_buf *b);

#endif
