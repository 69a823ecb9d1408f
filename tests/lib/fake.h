/* SPDX-License-Identifier: Apache-2.0
 *
 * A scripted server for client tests. A thread executes the steps in order,
 * waiting up to a minute for each. An unfinished script fails the test.
 */
#ifndef TALLY_TESTS_FAKE_H
#define TALLY_TESTS_FAKE_H

/* The header by which a client recognizes tallyd. */
#define FAKE_ID "X-Tally-Cluster: aa\r\n"
#define FAKE_OK "HTTP/1.1 200 OK\r\n" FAKE_ID

enum fake_do {
	FAKE_END,
	FAKE_LISTEN,
	FAKE_UNLISTEN, /* and remove the file */
	FAKE_ACCEPT,   /* the next connection is the current one */
	FAKE_ASIDE,    /* save the connection for FAKE_BACK */
	FAKE_BACK,
	FAKE_READ,      /* read one request; see fake_request() */
	FAKE_READ_SOME, /* read once and discard */
	FAKE_PEEK,      /* wait until something can be read */
	FAKE_SEND,      /* send text verbatim */
	FAKE_RESPOND,   /* text is "STATUS BODY" */
	FAKE_SERVE,     /* respond with text until the client closes */
	FAKE_CLOSE,
	FAKE_WAIT_CLOSE, /* wait until the other end closes, then close */
	FAKE_GATE,       /* wait for fake_open_gate() */
};

struct fake_step {
	enum fake_do what;
	const char *text;
};

struct fake;

/* Run steps, which end with FAKE_END and must outlive the server. A NULL path
 * selects TCP on loopback. */
struct fake *fake_start(const char *path, const struct fake_step *steps);
/* Return the TCP port; valid after FAKE_LISTEN. */
unsigned fake_port(struct fake *f);
void fake_open_gate(struct fake *f);
/* Wait until the given number of steps has completed. */
void fake_wait(struct fake *f, unsigned steps);
/* The nth request, from 0; valid until fake_finish. */
const char *fake_request(struct fake *f, unsigned n);
/* Wait for the end of the script and free. */
void fake_finish(struct fake *f);

#endif
