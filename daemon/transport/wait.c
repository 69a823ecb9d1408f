// SPDX-License-Identifier: Apache-2.0
/* Peer requests for threads that may block. */
#include <config.h>

#include "daemon/transport/transport.h"

#include <pthread.h>

struct waiter {
	pthread_mutex_t lock;
	pthread_cond_t done;
	bool is_done;
	int err;
	struct tally_buf *response;
};

static void on_response(int err, struct tally_bytes body, void *arg)
{
	struct waiter *w = arg;

	pthread_mutex_lock(&w->lock);
	tally_buf_put(w->response, body.p, body.len);
	w->err = err ? err : w->response->err;
	w->is_done = true;
	(void)pthread_cond_signal(&w->done);
	pthread_mutex_unlock(&w->lock);
}

int transport_call_wait(struct transport *l, const struct transport_call *c,
    struct tally_buf *response)
{
	struct waiter w = {.lock = PTHREAD_MUTEX_INITIALIZER,
	    .done = PTHREAD_COND_INITIALIZER,
	    .response = response};
	struct transport_call call = *c;

	call.cb = on_response;
	call.arg = &w;
	tally_buf_reset(response);
	transport_call(l, &call);
	pthread_mutex_lock(&w.lock);
	while (!w.is_done)
		(void)pthread_cond_wait(&w.done, &w.lock);
	pthread_mutex_unlock(&w.lock);
	(void)pthread_cond_destroy(&w.done);
	(void)pthread_mutex_destroy(&w.lock);
	return w.err;
}
