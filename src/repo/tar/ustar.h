/* SPDX-License-Identifier: Apache-2.0
 *
 * The header of a tar member (POSIX.1-2017, pax, "ustar Interchange Format").
 * libarchive cannot be used here, because it neither writes nor reads at
 * offsets.
 */
#ifndef TALLY_REPO_USTAR_H
#define TALLY_REPO_USTAR_H

#include <stdint.h>

enum { USTAR_BLOCK = 512, USTAR_NAME_SIZE = 155 + 1 + 100 + 1 };

struct ustar_header {
	char name[100];
	char mode[8], uid[8], gid[8], size[12], mtime[12], checksum[8];
	char type;
	char link[100];
	char magic[6], version[2];
	char user[32], group[32], major[8], minor[8];
	char prefix[155];
	char padding[12];
};

/* Describe a regular file of less than 8 GiB. Its directory and its last
 * component must fit into prefix and name. */
void ustar_encode(const char *name, uint64_t size, uint64_t mtime_s,
    struct ustar_header *out);
/* Returns false unless h is a valid header. The name is "" unless the member is
 * a regular file. */
bool ustar_decode(const struct ustar_header *h, char name[USTAR_NAME_SIZE],
    uint64_t *out_size);

#endif
