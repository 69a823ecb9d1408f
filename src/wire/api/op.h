/* SPDX-License-Identifier: Apache-2.0
 *
 * Descriptions of the API's operations, generated from op_table.h. The daemon
 * derives routing, validation and authorization from them; the CLI and the
 * mount derive commands, control files and help. All data is constant. */
#ifndef TALLY_WIRE_API_OP_H
#define TALLY_WIRE_API_OP_H

#include "base/bytes.h"
#include "wire/record/entry.h"
#include "wire/record/rollout.h"

/* In JSON, a number may also be a string, and BYTES, PATH and VALUE arguments
 * may be sent as "NAME_base64". */
enum op_type {
	ARG_TEXT,    /* UTF-8 without NUL */
	ARG_BYTES,   /* arbitrary bytes */
	ARG_PATH,    /* a key, as defined in path.h */
	ARG_VALUE,   /* at most max_value_size bytes */
	ARG_TENANT,  /* a tenant name */
	ARG_U64,     /* decimal */
	ARG_I64,     /* decimal, with an optional sign */
	ARG_OCTAL,   /* permission bits; a string in JSON */
	ARG_BOOL,    /* true or false; also 1 or 0 in a query */
	ARG_ENUM,    /* one of `choices`; decoded to its index */
	ARG_STRINGS, /* JSON array of strings, or one comma-separated string */
	ARG_JSON,    /* any JSON value, preserved as text */
	ARG_OBJECT,  /* JSON object described by `schema` */
	ARG_LIST,    /* JSON array of such objects */
};

enum op_arg_flags {
	ARG_REQUIRED = 1 << 0,   /* in a group: one member is required */
	ARG_POSITIONAL = 1 << 1, /* a shell word, in table order */
	ARG_TARGET = 1 << 2,     /* the path or prefix that is accessed */
	ARG_BODY = 1 << 3,       /* may be sent as the raw request body */
	ARG_ROOT_OK = 1 << 4,    /* may name the root of a namespace */
	ARG_SECRET = 1 << 5,     /* must not appear in logs */
	ARG_NUMBER_OK = 1 << 6,  /* a string that may be a JSON integer */
	ARG_POINT = 1 << 7,      /* a TEXT in the syntax of point.h */
	ARG_PREFIX = 1 << 8,     /* BYTES with which a path can begin */
	ARG_EMPTY_OK = 1 << 9,   /* selects nothing, so it may be empty */
	ARG_SECONDS = 1 << 15,   /* a U64 that may be written as "30d" */
	ARG_OPERAND = ARG_REQUIRED | ARG_POSITIONAL,
};

struct op_schema;

struct op_arg {
	const char *name;
	enum op_type type;
	unsigned flags; /* enum op_arg_flags */
	const char *help;
	const char *aliases; /* other accepted names, as "a|b" */
	const char *choices; /* ARG_ENUM: "a|b|c" */
	/* For the CLI and control files: the name in a usage line (default: the
	 * name in upper case), and the value of an omitted operand. */
	const char *placeholder, *preset;
	/* Bounds of a number, or of a length or element count. 0: none. */
	uint64_t min, max;
	unsigned group; /* arguments of one nonzero group exclude each other */
	unsigned needs; /* common arguments: the op_flags that enable it */
	const struct op_schema *(*schema)(void); /* ARG_OBJECT, ARG_LIST */
	size_t offset, has_offset; /* in the struct declared by op_args.h */
};

struct op_schema {
	const struct op_arg *args;
	size_t count;
	size_t size; /* of the decoded struct */
};

enum op_methods {
	OP_GET = 1 << 0, /* implies HEAD */
	OP_POST = 1 << 1,
	OP_PUT = 1 << 2,
	OP_DELETE = 1 << 3,
};

/* The role that a client needs. An operation that omits it is for admins. */
enum op_role { OP_ADMIN, OP_READWRITE, OP_READONLY, OP_ANYONE };

/* Selects the latency histogram. OP_SYSTEM operations count against the
 * "system" rate limit, all others against that of their namespace. */
enum op_kind { OP_SYSTEM, OP_READ, OP_WRITE, OP_LIST, OP_WATCH };

/* Which acknowledged writes must be visible before the handler runs. */
enum op_barrier {
	OP_BARRIER_NONE,
	OP_BARRIER_LOCKS, /* all, even if the client accepts stale data */
	OP_BARRIER_ALL,   /* all */
	OP_BARRIER_PATH,  /* those to the target path */
};

enum op_flags {
	OP_GROWS = 1 << 0,  /* may add data; refused if it would when full */
	OP_TENANT = 1 << 1, /* acts on the request's tenant */
	/* Reports node state that holds for every tenant. An operation with
	 * neither this flag nor OP_TENANT refuses X-Tally-Tenant. */
	OP_ANY_TENANT = 1 << 2,
	OP_NO_PREFIX = 1 << 3,  /* refused to API keys that have a prefix */
	OP_ANCESTORS = 1 << 4,  /* may target directories above that prefix */
	OP_RAW_BODY = 1 << 5,   /* the body is data, never JSON arguments */
	OP_STREAMED = 1 << 6,   /* the handler runs before the body arrives */
	OP_OWN_BUCKET = 1 << 7, /* rate-limited apart from other requests */
	/* Accepted request headers. */
	OP_IF_MATCH = 1 << 8,    /* If-Match: "REVISION" */
	OP_IF_ABSENT = 1 << 9,   /* If-None-Match: * */
	OP_IF_CHANGED = 1 << 10, /* If-None-Match: "REVISION" */
	OP_RANGE = 1 << 11,
	OP_IF_RANGE = 1 << 25,
	/* Accepted common arguments; see SCHEMA(common) in op_table.h. */
	OP_SPACE = 1 << 12,
	OP_INO = 1 << 13,
	OP_PARENT = 1 << 14,
	OP_OWNER = 1 << 15,
	OP_PERM = 1 << 16,
	OP_READ_OPTIONS = 1 << 17, /* implied by GET or a barrier */
	OP_IDEMPOTENCY = 1 << 18,  /* implied by kind OP_WRITE */

	OP_METADATA = 1 << 19,     /* needs no read permission on its target */
	OP_BACKUP_GROUP = 1 << 20, /* open to members of backup.group */
	OP_ACCEPTED = 1 << 21,     /* success has status 202 */
	OP_POINT = 1 << 22,        /* can read a past state */
	OP_BACKUP_KEY = 1 << 23,   /* open to API keys with "backups" */
	/* Its path selects entries of several namespaces, unless it has
	 * OP_SPACE and the argument "space" is given. */
	OP_ALL_SPACES = 1 << 24,
};

enum { OP_ROUTES_MAX = 4 };

struct op {
	const char *name;
	const char *section; /* heading in help and documentation */
	const struct op_schema *(*schema)(void); /* its own arguments */
	/* The first is canonical. "{name}" matches a path component, which
	 * becomes the argument of that name. */
	const char *routes[OP_ROUTES_MAX];
	unsigned methods; /* enum op_methods */
	enum op_role role;
	enum op_kind kind;
	enum op_barrier barrier;
	enum tally_space space; /* 0: keys, or the `space` argument */
	unsigned flags;         /* enum op_flags */
	bool slow;              /* clients wait beyond their usual deadline */
	/* Open to the API keys of all tenants, although it is administrative or
	 * lacks OP_TENANT. The handler must confine them to their tenant. */
	bool for_tenants;
	bool may_lack_tenant; /* serves a restore, which creates the tenant */
	bool is_download; /* exports data in bulk, and so is always audited */
	bool returns_secret; /* clients must not retain the response */
	const char *cli;     /* command words; NULL: none */
	const char *ctl;     /* control file in the mount; NULL: none */
	const char *help;    /* a lower-case phrase */
	const char *details; /* full sentences; may be NULL */
	const char *result;  /* shape of the response body */
};

extern const struct op op_table[];
extern const size_t op_count;

/* Return the operation with this name, or NULL. */
const struct op *op_find(const char *name);

/* The path component that matched "{name}". Both are empty if none did. */
struct op_capture {
	struct tally_bytes name, value;
};

/* Return the operation that serves path (without the query) for one of the
 * given methods, or NULL. out->value points into path. */
const struct op *op_route(
    struct tally_bytes path, unsigned methods, struct op_capture *out);

/* Return the name of the first method in a nonempty set of op_methods. */
const char *op_method_name(unsigned methods);

/* Return the arguments that several operations share. */
const struct op_schema *op_common(void);

/* Report whether an API key that is confined to its tenant may use op. */
static inline bool op_is_for_tenants(const struct op *op)
{
	return op->for_tenants || op->role == OP_ANYONE ||
	       (op->flags & OP_TENANT && op->role != OP_ADMIN);
}

/* Report whether op streams a body of unlimited size in either direction. */
static inline bool op_is_transfer(const struct op *op)
{
	return op->is_download || op->flags & OP_STREAMED ||
	       (op->space == TALLY_SPACE_BLOBS && op->kind != OP_LIST &&
		   op->methods & OP_GET);
}

/* Report whether arg may be given but empty. Only data may: anything else would
 * let an unset variable select everything, or a default. */
static inline bool op_arg_may_be_empty(const struct op_arg *arg)
{
	return arg->type == ARG_VALUE || arg->flags & (ARG_BODY | ARG_EMPTY_OK);
}

/* Report whether op accepts arg, which is a member of op_common(). */
bool op_accepts(const struct op *op, const struct op_arg *arg);

/* Return the argument with this name or alias, or NULL. */
const struct op_arg *op_arg_find(
    const struct op_schema *schema, struct tally_bytes name);

/* Return the index of word in a list like "a|b|c" (may be NULL), or -1. */
int op_choice(const char *choices, struct tally_bytes word);
/* The inverse of op_choice. Returns an empty word if index is out of range. */
struct tally_bytes op_choice_word(const char *choices, unsigned index);

#endif
