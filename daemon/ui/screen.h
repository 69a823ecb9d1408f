/* SPDX-License-Identifier: Apache-2.0
 *
 * The dashboard as text, for `cat dashboard` and `tally top`.
 */
#ifndef TALLY_DAEMON_UI_SCREEN_H
#define TALLY_DAEMON_UI_SCREEN_H

#include "base/buf.h"

/* Append a drawing of the document that status_put_dashboard has produced, in
 * UTF-8 or ASCII. It has at most 79 columns and, unless the document includes
 * activity, at most 24 lines. Returns 0, TALLY_ENOMEM or out->err. */
int screen_draw(struct tally_bytes document, bool is_ascii,
    struct tally_buf *out) TALLY_MUST_CHECK;

#endif
