// SPDX-License-Identifier: Apache-2.0
/* Encodes and decodes the headers of tar members. */
#include <config.h>

#include "repo/tar/ustar.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static_assert(sizeof(struct ustar_header) == USTAR_BLOCK, "ustar header");

static void put_octal(char *field, size_t size, uint64_t value)
{
	for (size_t i = size - 1; i-- > 0; value >>= 3)
		field[i] = (char)('0' + (value & 7));
	field[size - 1] = '\0';
}

static uint64_t get_octal(const char *field, size_t size)
{
	uint64_t value = 0;

	for (size_t i = 0; i < size && field[i] >= '0' && field[i] <= '7'; i++)
		value = value << 3 | (uint64_t)(field[i] - '0');
	return value;
}

static uint64_t checksum(struct ustar_header h)
{
	uint64_t sum = 0;

	memset(h.checksum, ' ', sizeof(h.checksum));
	for (size_t i = 0; i < sizeof(h); i++)
		sum += ((const uint8_t *)&h)[i];
	return sum;
}

void ustar_encode(
    const char *name, uint64_t size, uint64_t mtime_s, struct ustar_header *out)
{
	const char *slash = strrchr(name, '/'),
		   *base = slash ? slash + 1 : name;

	*out = (struct ustar_header){
	    .type = '0', .magic = "ustar", .version = {'0', '0'}};
	memcpy(out->name, base, strlen(base));
	if (slash)
		memcpy(out->prefix, name, (size_t)(slash - name));
	put_octal(out->mode, sizeof(out->mode), 0600);
	put_octal(out->uid, sizeof(out->uid), 0);
	put_octal(out->gid, sizeof(out->gid), 0);
	put_octal(out->size, sizeof(out->size), size);
	put_octal(out->mtime, sizeof(out->mtime), mtime_s);
	put_octal(out->checksum, sizeof(out->checksum), checksum(*out));
}

bool ustar_decode(const struct ustar_header *h, char name[USTAR_NAME_SIZE],
    uint64_t *out_size)
{
	*out_size = get_octal(h->size, sizeof(h->size));
	*name = '\0';
	if (h->type == '0')
		(void)snprintf(name, USTAR_NAME_SIZE, "%.155s%s%.100s",
		    h->prefix, *h->prefix ? "/" : "", h->name);
	return memcmp(h->magic, "ustar", strlen("ustar")) == 0 &&
	       get_octal(h->checksum, sizeof(h->checksum)) == checksum(*h);
}
