/* SPDX-License-Identifier: Apache-2.0
 *
 * The dashboard as text, for `cat dashboard` and `tally top`.
 */
#ifndef TALLY_DAEMON_UI_SCREEN_H
#define TALLY_DAEMON_UI_SCREEN_H

#include "daemon/status/status.h"

/* Append a drawing of a STATUS_DASHBOARD document, in UTF-8 or ASCII. It has at
 * most 79 columns and, without activity, at most 24 lines. Errors are reported
 * in out->err. */
void screen_draw(const struct status *doc, const struct status_extras *extras,
    bool is_ascii, struct tally_buf *out);

#endif
