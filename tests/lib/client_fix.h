/* SPDX-License-Identifier: Apache-2.0
 *
 * A client and an answer for tests of libtally, opposite a scripted peer
 * (fake.h). One test at a time.
 */
#ifndef TALLY_TESTS_CLIENT_FIX_H
#define TALLY_TESTS_CLIENT_FIX_H

#include "client/tally.h"
#include "lib/fake.h"

#define OK_EMPTY "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
#define BUSY "503 {\"code\":\"TALLY_EBUSY\"}"

extern char *fix_dir;      /* of this test */
extern char fix_path[128]; /* of the socket in it */
extern struct tally *client;
extern struct tally_response ans;

void fix_mkdir(void);
/* Open client with these options and the socket of this test. */
void fix_open(struct tally_opts opts);
void fix_close(void);
/* Play the script while fn talks to it through client. */
void fix_script(const struct fake_step *steps, void (*fn)(struct fake *));

/* GET /x, and POST /w with the body {}. 0 = the client's deadline. */
int fix_read(unsigned deadline_ms);
int fix_write(unsigned deadline_ms, const char *idempotency);
/* The answer's body is this text. */
void fix_body(const char *text);

#endif
