/* SPDX-License-Identifier: Apache-2.0
 *
 * Error codes of the whole project. A function that can fail returns 0 or one
 * negative TALLY_E code; foreign codes (errno, LMDB, raft, libuv) are
 * translated where they enter and nowhere else.
 */
#ifndef TALLY_BASE_ERR_H
#define TALLY_BASE_ERR_H

#define TALLY_MUST_CHECK __attribute__((warn_unused_result))
#define TALLY_PRINTF(fmt, args) __attribute__((format(printf, fmt, args)))

enum tally_err {
#define X(name, code, sys, http, text) name = (code),
#include "base/err_table.h"
#undef X
};

/* A human-readable message that accompanies an error code. */
struct tally_errmsg {
	char text[512];
};

/* Return the static description of err; never NULL. */
const char *tally_err_text(int err);
/* Return the symbolic name of err; "TALLY_EINTERNAL" for unknown codes. */
const char *tally_err_name(int err);
/* Return the code with this symbolic name, or 0 if there is none. */
int tally_err_by_name(const char *name);
/* Map err to a positive errno; EIO for unknown codes. */
int tally_err_errno(int err);
/* Map err to an HTTP status; 500 for unknown codes. */
int tally_err_http(int err);
/* Map a positive errno to the closest error code. */
int tally_err_from_errno(int sys);

/* Format a message into msg, which may be NULL, and return err. */
int tally_fail(struct tally_errmsg *msg, int err, const char *fmt, ...)
    TALLY_PRINTF(3, 4);
/* Format "cannot VERB PATH: reason" from errno and return its error code. */
int tally_fail_errno(
    struct tally_errmsg *msg, const char *verb, const char *path);
/* Prepend "context: " to the message. msg may be NULL. */
void tally_fail_prefix(struct tally_errmsg *msg, const char *fmt, ...)
    TALLY_PRINTF(2, 3);

/* Abort on a programming error, in release builds too. Never use this to
 * validate external input. */
#define tally_assert(cond)                                                     \
	((cond) ? (void)0 : tally_panic(__FILE__, __LINE__, #cond))
[[noreturn]] void tally_panic(const char *file, int line, const char *what);

#endif
