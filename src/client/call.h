/* SPDX-License-Identifier: Apache-2.0
 *
 * The request builder that the CLI and the mount's control files share. From a
 * row of the operation table it derives a command syntax, its help text, and
 * the HTTP request:
 *
 *   - Positional arguments are operands, in table order.
 *   - Every other argument is an option: --name VALUE, --name=VALUE, or --name
 *     for a boolean. Underscores in its name become hyphens.
 *   - An operand that is the path of an entry is a name, as in wire/api/name.h.
 * Its namespace may replace the operation, as "get" with "cache_get".
 *
 * Functions that take msg return 0, or TALLY_EINVAL with a message that names
 * the argument. A struct call belongs to one thread.
 */
#ifndef TALLY_CLIENT_CALL_H
#define TALLY_CLIENT_CALL_H

#include "client/client.h"
#include "wire/api/name.h"
#include "wire/api/op.h"

struct call_value;

struct call {
	const struct op *op;
	const char *omit; /* arguments left out of the syntax, as "a|b" */
	const char
	    *require;      /* optional arguments that must be given, likewise */
	const char *offer; /* common arguments that are options, likewise */
	/* If document.p is set, this JSON text is sent in place of the
	 * operation's own arguments. It is not copied. */
	struct tally_bytes document;
	/* The namespace of relative names (0: keys), and that of the names that
	 * have been parsed (0: there were none). */
	enum tally_space relative, space;
	struct call_value *values;     /* private */
	struct tally_buf target, body; /* private */
};

void call_init(struct call *call, const struct op *op);
void call_fini(struct call *call);

/* --- arguments supplied by the program */

/* Copy value into the argument of this name, which the operation must accept,
 * replacing any earlier value. The value is not validated. */
void call_put(struct call *call, const char *name, struct tally_bytes value);
void call_put_text(struct call *call, const char *name, const char *text);
void call_put_number(struct call *call, const char *name, uint64_t number);
/* Unset the argument of this name, which the operation must accept. */
void call_unset(struct call *call, const char *name);
/* Return the NUL-terminated value of an argument, or NULL if it has none.
 * Numbers are in decimal, and durations in seconds. */
const char *call_get(const struct call *call, const char *name);
/* Return true if a boolean argument is set, and true. */
bool call_is_true(const struct call *c, const char *name);

/* --- arguments supplied by the user */

/* Return true if word is "--" followed by a lower-case letter. Other words,
 * such as "-5" and "-----BEGIN", can be operands without a preceding "--". */
bool call_is_option(struct tally_bytes word);
/* Return true if word is a point, other than a backup's bare label. */
bool call_is_point(struct tally_bytes word);
/* Return the argument for the option "--NAME" or "--NAME=VALUE", or NULL. */
const struct op_arg *call_find_option(
    const struct call *call, struct tally_bytes word);
/* Validate and store the option that starts at words[*at], and advance *at
 * past it and its value. */
int call_parse_option(struct call *call, const struct tally_bytes *words,
    size_t count, size_t *at, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Validate and store all operands, and check that no required argument is
 * missing. Call this once, after the options. */
int call_parse_operands(struct call *call, const struct tally_bytes *words,
    size_t count, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Make the call act on this namespace, unless it is 0. call->op may change,
 * and then loses the arguments that the new operation lacks. */
int call_set_space(struct call *call, enum tally_space space,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Parse a decimal number. With is_seconds it may end in s, m, h or d. Return
 * false if text is malformed or the result exceeds 64 bits. */
bool call_parse_number(const char *text, bool is_seconds, uint64_t *out);

/* --- syntax */

/* Return true if op has lists among its arguments, and is therefore given one
 * JSON document rather than words. */
bool call_needs_document(const struct op *op);
/* Return true if the arguments of op can be sent as a JSON document. */
bool call_accepts_document(const struct op *op);
/* Return true if arg, an argument of op, is given as the name of an entry. */
bool call_is_name(const struct op *op, const struct op_arg *arg);
/* Iterate over the operands or the options that the user may still give. Start
 * with previous NULL; NULL marks the end. */
const struct op_arg *call_next_operand(
    const struct call *call, const struct op_arg *previous);
const struct op_arg *call_next_option(
    const struct call *call, const struct op_arg *previous);

enum { CALL_NAME_MAX = 64 };
/* Write the name that the user sees, such as "KEY" or "--ttl", and return
 * out. */
const char *call_arg_name(const struct op_arg *arg, char out[CALL_NAME_MAX]);
/* Append the operands as in a usage line, each preceded by a space. */
void call_put_synopsis(const struct call *call, struct tally_buf *out);
/* Append an indented line of help for each operand, option or JSON field. */
void call_put_help(const struct call *call, struct tally_buf *out);
/* Append an empty line and text, wrapped to 76 columns. text may be NULL. */
void call_put_paragraph(const char *text, struct tally_buf *out);

/* --- encoding */

/* Set the method, target, body, type and is_read of *request, leaving its other
 * fields unchanged. They are valid until the next call_encode or call_fini.
 * Also fails with TALLY_ETOOBIG or TALLY_ENOMEM. */
int call_encode(struct call *call, struct tally_request *request,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
