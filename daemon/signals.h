/* SPDX-License-Identifier: Apache-2.0
 *
 * The signals of tallyd, and the requests that have the same effects. SIGHUP
 * reloads the configuration. The first SIGTERM or SIGINT drains requests and
 * stops the loop; a second one kills the process. API thread only.
 */
#ifndef TALLY_DAEMON_SIGNALS_H
#define TALLY_DAEMON_SIGNALS_H

#include "daemon/api/api.h"

struct signals;

/* Install the handlers, once per process. The arguments must remain valid. */
struct signals *signals_start(
    uv_loop_t *loop, struct conf *conf, int argc, char **argv);
/* Call this before the loop runs. */
void signals_connect(struct signals *s, struct api *api);

/* The callbacks of struct host_opts. arg is the struct signals. */
int signals_on_reload(
    void *arg, struct tally_buf *out, struct tally_errmsg *msg);
int signals_on_change(
    void *arg, const char *name, const char *text, struct tally_errmsg *msg);
void signals_on_shutdown(void *arg);

#endif
