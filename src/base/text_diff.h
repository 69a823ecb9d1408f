/* SPDX-License-Identifier: Apache-2.0
 *
 * Unified diffs of two texts, by diff(1).
 */
#ifndef TALLY_BASE_TEXT_DIFF_H
#define TALLY_BASE_TEXT_DIFF_H

#include "base/buf.h"

/* Append the hunks that turn old into new, which differ and contain no NUL.
 * Failures are recorded in out->err. Blocks for up to 2 s.
 *
 * If lines were only inserted or removed in one place, or one line changed, no
 * process is needed. If diff(1) fails or is too slow, one hunk replaces all
 * lines from the first difference to the last, which is correct but longer. */
void text_diff(
    struct tally_bytes old, struct tally_bytes new, struct tally_buf *out);

#endif
