/* SPDX-License-Identifier: Apache-2.0
 *
 * A small store with records of every kind, for tests of the store's file.
 */
#ifndef TALLY_TESTS_SAMPLE_H
#define TALLY_TESTS_SAMPLE_H

#include "lib/fsm.h"

/* Like tfsm_open, with a journal. Stores the keys "d/file" (with the link
 * "d/link"), "brief" (which expires) and "big" (several pages), as well as
 * blobs, events, a lock, an API key and the tenant "shop". */
void sample_open(struct tfsm *f);
/* Read the file of the store; the caller frees out. */
void sample_save(struct tfsm *f, struct tally_buf *out);
/* Create dir if necessary, and write bytes to data.mdb in it. */
void sample_write(const char *dir, struct tally_bytes bytes);

#endif
