/* SPDX-License-Identifier: Apache-2.0
 *
 * An in-process replacement for daemon/transport/transport.h, with one peer
 * thread per instance. Tests can cut connections and drop or
 * modify responses. */
#ifndef TALLY_TESTS_LIB_FAKE_TRANSPORT_H
#define TALLY_TESTS_LIB_FAKE_TRANSPORT_H

#include "base/buf.h"
#include "daemon/transport/transport.h"

typedef void (*fake_transport_request_fn)(struct transport_req *r, void *arg);

struct transport *fake_transport_new(
    uint64_t id, fake_transport_request_fn on_request, void *arg);
/* Mark future requests from l as coming from a non-member. */
void fake_transport_set_guest(struct transport *l);
/* Calls from and to this id are not sent. */
void fake_transport_cut(uint64_t id, bool is_cut);
/* Called serially, on any thread, before each response is delivered. May modify
 * it or cut connections; setting *err to TALLY_EUNKNOWN drops it. */
typedef void (*fake_transport_answer_fn)(
    uint16_t type, int *err, struct tally_buf *body);
void fake_transport_on_answer(fake_transport_answer_fn fn);

#endif
