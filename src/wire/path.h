/* SPDX-License-Identifier: Apache-2.0
 *
 * Validation of paths and names. A key is a relative path, so every key can be
 * reached through the mount. It may contain any byte except NUL.
 */
#ifndef TALLY_WIRE_PATH_H
#define TALLY_WIRE_PATH_H

#include "base/bytes.h"
#include "base/err.h"

enum {
	TALLY_PATH_MAX = 480,  /* bytes of a whole key */
	TALLY_NAME_MAX = 255,  /* bytes of one component */
	TALLY_TENANT_MAX = 64, /* bytes of a tenant's name */
	TALLY_XATTR_NAME_MAX = 255,
	TALLY_XATTRS_MAX = 4096, /* total bytes per entry */
	/* Default of max_value_size. cp and cat write 1 MiB, of which the
	 * kernel passes on more than this at once, so a larger file is refused
	 * whole. */
	TALLY_VALUE_MAX = 1020 << 10,
	/* Upper bound of max_value_size; a value must fit in a log entry. */
	TALLY_VALUE_HARD_MAX = (2 << 20) - (64 << 10),
};

/* Validate a path. Returns 0, TALLY_ENAMETOOLONG, or TALLY_EINVAL if it has a
 * NUL or a component that is empty, "." or "..". */
int tally_path_check(struct tally_bytes path);
/* Likewise validate a single component. */
int tally_path_check_name(struct tally_bytes name);
/* Likewise validate a tenant name: 1 to TALLY_TENANT_MAX letters, digits, '.',
 * '_' or '-', not starting with '.'. */
int tally_path_check_tenant(struct tally_bytes name);
/* Return the length of the parent's path; 0 if the parent is the root. */
size_t tally_path_parent(struct tally_bytes path);
/* Return true if path is strictly below dir. An empty dir is the root. */
bool tally_path_under(struct tally_bytes path, struct tally_bytes dir);

/* Return true if path is top or below it. An empty top is the root. */
static inline bool tally_path_within(
    struct tally_bytes path, struct tally_bytes top)
{
	return tally_bytes_eq(path, top) || tally_path_under(path, top);
}

/* Remove the final slashes of a path that a user has typed. */
static inline struct tally_bytes tally_path_trim(struct tally_bytes path)
{
	while (path.len && path.p[path.len - 1] == '/')
		path.len--;
	return path;
}

/* Report whether name is the tenant of the cluster's operator, which is also
 * that of requests that name none. */
static inline bool tally_tenant_is_default(struct tally_bytes name)
{
	return tally_bytes_eq(name, tally_bytes_str("default"));
}

#endif
