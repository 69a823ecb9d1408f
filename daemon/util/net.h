/* SPDX-License-Identifier: Apache-2.0
 *
 * Ranges of addresses as people write them: "10.0.0.0/8,192.0.2.7,fd00::/8"
 * (RFC 4632, RFC 4291). Addresses are of IPv6; one of IPv4 is ::ffff:a.b.c.d.
 */
#ifndef TALLY_DAEMON_UTIL_NET_H
#define TALLY_DAEMON_UTIL_NET_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"

enum { NET_LEN = 16, NET_TEXT_MAX = 64 };

/* A single address. */
bool net_parse(struct tally_bytes text, uint8_t out[NET_LEN]);
/* Is it a list of these, or empty? */
bool net_list_ok(const char *list);
/* Is the address in one of the ranges? Not in an empty list. */
bool net_list_has(const char *list, const uint8_t address[NET_LEN]);
/* "192.0.2.7" or "2001:db8::1". */
void net_text(const uint8_t address[NET_LEN], char out[NET_TEXT_MAX]);

#endif
