/* SPDX-License-Identifier: Apache-2.0
 *
 * Lists of CIDR ranges, such as "10.0.0.0/8,192.0.2.7,fd00::/8" (RFC 4632, RFC
 * 4291). IPv4 addresses are stored mapped, as ::ffff:a.b.c.d.
 */
#ifndef TALLY_DAEMON_UTIL_NET_H
#define TALLY_DAEMON_UTIL_NET_H

#include <stdint.h>

#include "base/bytes.h"

enum { NET_LEN = 16, NET_TEXT_MAX = 64 };

/* Parse a single address; returns false if it is malformed. */
bool net_parse(struct tally_bytes text, uint8_t out[NET_LEN]);
/* Return true if list is well-formed or empty. */
bool net_list_ok(const char *list);
/* Return true if any range in list contains address. */
bool net_list_has(const char *list, const uint8_t address[NET_LEN]);
/* Return the host within address, which is HOST:PORT, [HOST]:PORT or "". It is
 * empty if there is none, or if it is localhost or a loopback address. */
struct tally_bytes net_external_host(const char *address);
/* Format as "192.0.2.7" or "2001:db8::1". */
void net_text(const uint8_t address[NET_LEN], char out[NET_TEXT_MAX]);

#endif
