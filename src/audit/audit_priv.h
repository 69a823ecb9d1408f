/* SPDX-License-Identifier: Apache-2.0
 *
 * Helpers shared by the audit writer and verifier.
 */
#ifndef TALLY_AUDIT_AUDIT_PRIV_H
#define TALLY_AUDIT_AUDIT_PRIV_H

#include "audit/audit.h"

enum { AUDIT_PATH_MAX = 1100, AUDIT_HEX_LEN = 2 * AUDIT_HASH_LEN };

#define AUDIT_CURRENT "audit.log"
#define AUDIT_TIME ",\"timestamp\":\""
#define AUDIT_CHAIN ",\"chain\":\""

/* Compute the next chain hash. line excludes its "chain" member. */
void audit_chain_hash(const uint8_t before[AUDIT_HASH_LEN],
    struct tally_bytes line, uint8_t out[AUDIT_HASH_LEN]);
/* A parsed line. audit_parse() takes it without the newline and returns false
 * if it is malformed. */
struct audit_line {
	uint64_t n;
	struct tally_bytes body; /* the hashed prefix */
	uint8_t chain[AUDIT_HASH_LEN];
};
bool audit_parse(struct tally_bytes line, struct audit_line *out);
/* Return the text between name and the next quote. */
struct tally_bytes audit_member(struct tally_bytes line, const char *name);
bool audit_is_event(const struct audit_line *line, const char *event);
/* Return true if dir has the anchor's last line, with its chain value. */
bool audit_has_anchor(const char *dir, const struct audit_anchor *anchor);
/* List the files by first sequence number, oldest first; UINT64_MAX denotes the
 * current file. The caller frees *out. */
int audit_files(const char *dir, uint64_t **out, size_t *out_n);
void audit_path(const char *dir, uint64_t first, char out[AUDIT_PATH_MAX]);

#endif
