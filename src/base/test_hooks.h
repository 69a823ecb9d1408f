/* SPDX-License-Identifier: Apache-2.0
 *
 * All that distinguishes a test build. The first two hooks expose a pointer
 * which is used after a wait. A sanitizer cannot: a reused buffer stays
 * allocated, and most waits are rare.
 *
 * They do nothing in the installed programs. The test builds link the same
 * objects with tests/lib/hooks.c in place of test_hooks.c. Any thread.
 */
#ifndef TALLY_BASE_TEST_HOOKS_H
#define TALLY_BASE_TEST_HOOKS_H

#include <stddef.h>

/* Declare that len bytes of a reused buffer are released. A test build
 * overwrites them. p may be NULL if len is 0. */
void tally_poison(void *p, size_t len);

/* Report whether a request must wait although it could proceed. Call this
 * wherever timing decides that. */
bool tally_wait_is_forced(void);

/* Report whether a client must try its URLs in the given order. */
bool tally_order_is_forced(void);

/* Report whether a mount must treat its kernel as one that expires no names. */
bool tally_old_kernel_is_forced(void);

/* Return the size of a batch, or the limit from which work is divided into
 * batches. A test build may lower both. */
unsigned tally_batch_entries(unsigned usual);

/* Declare that the daemon has refused a request as malformed. A test build
 * records that, since the caller may hide the failure behind a fallback. */
void tally_report_malformed(
    const char *method, const char *target, const char *error);

#endif
