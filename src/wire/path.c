// SPDX-License-Identifier: Apache-2.0
/* Validation and comparison of paths. */
#include <config.h>

#include "wire/path.h"

#include <string.h>

static int path_check_component(const uint8_t *p, size_t len)
{
	if (len == 0 || (len == 1 && p[0] == '.') ||
	    (len == 2 && p[0] == '.' && p[1] == '.'))
		return TALLY_EINVAL;
	return len > TALLY_NAME_MAX ? TALLY_ENAMETOOLONG : 0;
}

int tally_path_check(struct tally_bytes path)
{
	const uint8_t *end;
	const uint8_t *p = path.p;
	int err = 0;

	if (path.len == 0)
		return TALLY_EINVAL;
	if (path.len > TALLY_PATH_MAX)
		return TALLY_ENAMETOOLONG;
	if (memchr(path.p, 0, path.len))
		return TALLY_EINVAL;
	end = path.p + path.len;
	while (!err) {
		const uint8_t *q = memchr(p, '/', (size_t)(end - p));

		err = path_check_component(p, (size_t)((q ? q : end) - p));
		if (!q)
			break;
		p = q + 1;
	}
	return err;
}

int tally_path_check_name(struct tally_bytes name)
{
	if (name.len == 0 || memchr(name.p, '/', name.len) ||
	    memchr(name.p, 0, name.len))
		return TALLY_EINVAL;
	return path_check_component(name.p, name.len);
}

int tally_path_check_tenant(struct tally_bytes name)
{
	static const char ok[] = "abcdefghijklmnopqrstuvwxyz"
				 "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";

	if (name.len == 0 || name.p[0] == '.')
		return TALLY_EINVAL;
	if (name.len > TALLY_TENANT_MAX)
		return TALLY_ENAMETOOLONG;
	for (size_t i = 0; i < name.len; i++)
		if (!name.p[i] || !strchr(ok, name.p[i]))
			return TALLY_EINVAL;
	return 0;
}

size_t tally_path_parent(struct tally_bytes path)
{
	size_t n = path.len;

	while (n > 0 && path.p[n - 1] != '/')
		n--;
	return n > 0 ? n - 1 : 0;
}

bool tally_path_under(struct tally_bytes path, struct tally_bytes dir)
{
	if (dir.len == 0)
		return path.len > 0;
	return path.len > dir.len + 1 && path.p[dir.len] == '/' &&
	       memcmp(path.p, dir.p, dir.len) == 0;
}
