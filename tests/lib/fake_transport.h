/* SPDX-License-Identifier: Apache-2.0
 *
 * daemon/transport/transport.h without a network: links of one process that
 * reach each other by id, each with its P thread. Tests cut them, and lose or
 * change answers. Link it instead of libdaemon's link.
 */
#ifndef TALLY_TESTS_LIB_FAKE_TRANSPORT_H
#define TALLY_TESTS_LIB_FAKE_TRANSPORT_H

#include "base/buf.h"
#include "daemon/transport/transport.h"

typedef void (*fake_transport_request_fn)(struct transport_req *r, void *arg);

struct transport *fake_transport_new(
    uint64_t id, fake_transport_request_fn on_request, void *arg);
/* Who asks through l is a guest from now on. */
void fake_transport_set_guest(struct transport *l);
/* Calls from and to this id are not sent. */
void fake_transport_cut(uint64_t id, bool is_cut);
/* Called for each answer, before it goes; may change it. On any thread, one at
 * a time; may cut. *err TALLY_EUNKNOWN: it gets lost. */
typedef void (*fake_transport_answer_fn)(
    uint16_t type, int *err, struct tally_buf *body);
void fake_transport_on_answer(fake_transport_answer_fn fn);

#endif
