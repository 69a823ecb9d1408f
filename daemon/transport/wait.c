// SPDX-License-Identifier: Apache-2.0
/* Peer requests for threads that may block. */
#include <config.h>

#include "daemon/transport/transport.h"

#include "base/completion.h"

struct waiter {
	struct completion done;
	int err;
	struct tally_buf *response;
};

static void on_response(int err, struct tally_bytes body, void *arg)
{
	struct waiter *w = arg;

	tally_buf_put(w->response, body.p, body.len);
	w->err = err ? err : w->response->err;
	completion_signal(&w->done);
}

int transport_call_wait(struct transport *l, const struct transport_call *c,
    struct tally_buf *response)
{
	struct waiter w = {.response = response};
	struct transport_call call = *c;

	call.cb = on_response;
	call.arg = &w;
	tally_buf_reset(response);
	transport_call(l, &call);
	completion_wait(&w.done);
	return w.err;
}
