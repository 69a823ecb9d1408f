/* SPDX-License-Identifier: Apache-2.0
 *
 * Global libtally client and response for tests against a scripted server
 * (fake.h).
 */
#ifndef TALLY_TESTS_CLIENT_FIX_H
#define TALLY_TESTS_CLIENT_FIX_H

#include "client/client.h"
#include "lib/fake.h"

#define OK_EMPTY FAKE_OK "Content-Length: 0\r\n\r\n"
#define BUSY "503 {\"code\":\"TALLY_EBUSY\"}"

extern char *fix_dir;      /* temporary directory */
extern char fix_path[128]; /* socket in fix_dir */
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
/* Assert that the response body equals text. */
void fix_body(const char *text);

#endif
