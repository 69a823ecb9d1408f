/* SPDX-License-Identifier: Apache-2.0
 *
 * Decodes and validates the arguments of a request against the operation table.
 * Any argument may come from the query or from a JSON body, but only once.
 */
#ifndef TALLY_DAEMON_API_ARGS_H
#define TALLY_DAEMON_API_ARGS_H

#include "base/err.h"
#include "daemon/util/arena.h"
#include "wire/api/name.h"
#include "wire/api/op_args.h"

struct args_input {
	const struct op *op;
	struct op_capture capture;
	struct tally_bytes query; /* still percent-encoded */
	struct tally_bytes body;
	bool is_raw;         /* Content-Type is application/octet-stream */
	size_t value_max;    /* bytes in an ARG_VALUE */
	bool has_empty_root; /* an empty prefix or path may name the root */
};

struct args {
	struct common_args common;
	void *own;               /* the operation's struct NAME_args */
	struct tally_bytes path; /* its ARG_TARGET */
	bool has_path;
	bool has_traversal; /* a path was refused that has a ".." component */
	/* The failure is due to the size, range or content of a value that
	 * could be decoded. Any other TALLY_EINVAL means
	 * a malformed request. */
	bool has_bad_value;
	const struct op_arg *target; /* NULL if the operation has none */
};

/* Decode in into *out, which must be zeroed. Strings are copied to the arena,
 * except that a raw body is referenced. Returns 0, or TALLY_EINVAL,
 * TALLY_ENAMETOOLONG or TALLY_ETOOBIG with a message that names
 * the argument. */
int args_decode(const struct args_input *in, struct arena *arena,
    struct args *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Parse text that consists only of digits in base 8 or 10. */
bool args_parse_u64(struct tally_bytes text, unsigned base, uint64_t *out);
/* Parse a decimal number with an optional sign. */
bool args_parse_i64(struct tally_bytes text, int64_t *out);
/* Report whether a component of path is "..". */
bool args_has_parent_component(struct tally_bytes path);
/* Validate a tenant name. Those of internal tenants give TALLY_EINVAL. */
int args_check_tenant(struct tally_bytes name) TALLY_MUST_CHECK;

#endif
