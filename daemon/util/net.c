// SPDX-License-Identifier: Apache-2.0
/* Parses and matches IP address ranges. */
#include <config.h>

#include "daemon/util/net.h"

#include <arpa/inet.h>
#include <string.h>

enum { NET_V4_OFFSET = 12, NET_V4_PREFIX_BITS = 96, NET_BITS = 128 };

static const uint8_t net_v4_prefix[NET_V4_OFFSET] = {[10] = 0xff, 0xff};

struct net_range {
	uint8_t address[NET_LEN];
	unsigned bits; /* prefix length */
};

/* Parse an address; *out_bits is 32 for IPv4 and 128 for IPv6. */
static bool net_read(
    struct tally_bytes text, uint8_t out[NET_LEN], unsigned *out_bits)
{
	char s[NET_TEXT_MAX];

	if (text.len >= sizeof(s))
		return false;
	memcpy(s, text.p, text.len);
	s[text.len] = '\0';
	memcpy(out, net_v4_prefix, sizeof(net_v4_prefix));
	*out_bits = NET_BITS - NET_V4_PREFIX_BITS;
	if (inet_pton(AF_INET, s, out + NET_V4_OFFSET) == 1)
		return true;
	*out_bits = NET_BITS;
	return inet_pton(AF_INET6, s, out) == 1;
}

bool net_parse(struct tally_bytes text, uint8_t out[NET_LEN])
{
	unsigned bits;

	return net_read(text, out, &bits);
}

static bool net_read_range(struct tally_bytes text, struct net_range *out)
{
	const uint8_t *slash = memchr(text.p, '/', text.len);
	size_t len = slash ? (size_t)(slash - text.p) : text.len;
	unsigned max_bits, bits = 0;

	if (!net_read(tally_bytes(text.p, len), out->address, &max_bits))
		return false;
	out->bits = NET_BITS;
	if (!slash)
		return true;
	if (text.len - len < 2 || text.len - len > 4)
		return false;
	for (size_t i = len + 1; i < text.len; i++) {
		if (text.p[i] < '0' || text.p[i] > '9')
			return false;
		bits = bits * 10 + (unsigned)(text.p[i] - '0');
	}
	out->bits = NET_BITS - max_bits + bits;
	return bits <= max_bits;
}

static bool net_is_in(const struct net_range *r, const uint8_t address[NET_LEN])
{
	unsigned whole = r->bits / 8, rest = r->bits % 8;
	uint8_t mask = (uint8_t)(0xff00u >> rest);

	return memcmp(r->address, address, whole) == 0 &&
	       (!rest || !((r->address[whole] ^ address[whole]) & mask));
}

/* Return the next comma-separated item and advance *list. */
static struct tally_bytes net_next(const char **list)
{
	struct tally_bytes text = tally_bytes(*list, strcspn(*list, ","));

	*list += text.len;
	*list += **list == ',';
	return text;
}

bool net_list_ok(const char *list)
{
	struct net_range r;

	while (*list)
		if (!net_read_range(net_next(&list), &r))
			return false;
	return true;
}

bool net_list_has(const char *list, const uint8_t address[NET_LEN])
{
	struct net_range r;

	while (*list)
		if (net_read_range(net_next(&list), &r) &&
		    net_is_in(&r, address))
			return true;
	return false;
}

struct tally_bytes net_external_host(const char *address)
{
	const struct tally_bytes none = tally_bytes_str("");
	const char *colon = strrchr(address, ':');
	struct tally_bytes host;
	uint8_t ip[NET_LEN];

	if (!colon)
		return none;
	host = *address == '['
		   ? tally_bytes(address + 1, (size_t)(colon - address) - 2)
		   : tally_bytes(address, (size_t)(colon - address));
	if (net_parse(host, ip))
		return net_list_has("127.0.0.0/8,::1", ip) ? none : host;
	return tally_bytes_eq(host, tally_bytes_str("localhost")) ? none : host;
}

void net_text(const uint8_t address[NET_LEN], char out[NET_TEXT_MAX])
{
	bool is_v4 = memcmp(address, net_v4_prefix, sizeof(net_v4_prefix)) == 0;

	(void)inet_ntop(is_v4 ? AF_INET : AF_INET6,
	    is_v4 ? address + NET_V4_OFFSET : address, out, NET_TEXT_MAX);
}
