/* SPDX-License-Identifier: Apache-2.0
 *
 * Decoded arguments: one `struct NAME_args` for each OP and SCHEMA in
 * op_table.h. ARG(ttl, U64, ...) yields the members `uint64_t ttl` and
 * `bool has_ttl`. An argument that was not given is zero or NULL. */
#ifndef TALLY_WIRE_API_OP_ARGS_H
#define TALLY_WIRE_API_OP_ARGS_H

#include "wire/api/op.h"

struct op_list {
	const void *items; /* array of the element schema's struct */
	size_t count;
};

#define ARG_TYPE_TEXT const char *
#define ARG_TYPE_BYTES struct tally_bytes
#define ARG_TYPE_PATH struct tally_bytes
#define ARG_TYPE_VALUE struct tally_bytes
#define ARG_TYPE_TENANT struct tally_bytes
#define ARG_TYPE_U64 uint64_t
#define ARG_TYPE_I64 int64_t
#define ARG_TYPE_OCTAL uint32_t
#define ARG_TYPE_BOOL bool
#define ARG_TYPE_ENUM unsigned
#define ARG_TYPE_STRINGS const char * /* joined with commas */
#define ARG_TYPE_JSON struct tally_bytes
#define ARG_TYPE_OBJECT const void *
#define ARG_TYPE_LIST struct op_list

#define ARG_AS(member, name, type, ...)                                        \
	ARG_TYPE_##type member;                                                \
	bool has_##member;
#define SCHEMA(name, members)                                                  \
	struct name##_args {                                                   \
		members                                                        \
	};
#define OP(name, members, ...)                                                 \
	struct name##_args {                                                   \
		members                                                        \
	};
#define OP_NO_ARGS(name, ...)
#define OP_LIKE(name, base, ...)
#include "wire/api/op_table.h"
#undef ARG_AS

#endif
