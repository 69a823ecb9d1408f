/* SPDX-License-Identifier: Apache-2.0
 *
 * The unencrypted timeline that a cluster leaves when it gets a key.
 *
 * The key cannot authenticate it, so nothing in it is believed: its manifests
 * are known only by their names, and expire only on the evidence of encrypted
 * ones. Which chunks they pin is unknown too, so all chunks remain until the
 * last manifest has gone.
 *
 * An unencrypted timeline of another branch is counted, but does not expire,
 * since it holds writes that no encrypted copy has (superseded.h).
 */
#ifndef TALLY_REPO_RETENTION_PLAINTEXT_H
#define TALLY_REPO_RETENTION_PLAINTEXT_H

#include "repo/retention/inventory.h"

/* Zeroed before its first use, and while the live timeline is not encrypted. */
struct plaintext {
	struct timeline_id id; /* of the live branch */
	bool has_manifests;
	bool has_remains;      /* other objects, which no manifest pins */
	uint64_t journal_end;  /* see timeline_peek_end */
	size_t backups, bases; /* of any branch */
};

/* Update p for the live timeline own, which r writes. With CHUNKS_ASSUME, this
 * lists objects only to learn whether remains have been deleted. */
[[nodiscard]] int plaintext_scan(struct repo *r, const struct catalog *c,
    const struct timeline_id *own, enum chunk_evidence evidence,
    struct plaintext *p, struct tally_errmsg *msg);

/* Report whether the archive of p has expired. oldest is the encrypted base
 * before which everything has (policy_oldest_base). */
bool plaintext_archive_is_expired(const struct plaintext *p,
    const struct catalog *c, const struct manifest *oldest);
/* Delete its segments and bases. An interrupted call can be repeated. */
[[nodiscard]] int plaintext_delete_archive(struct repo *r,
    const struct catalog *c, const struct plaintext *p,
    struct tally_errmsg *msg);

#endif
