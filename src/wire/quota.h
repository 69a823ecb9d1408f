/* SPDX-License-Identifier: Apache-2.0
 *
 * The kinds of per-tenant limits.
 */
#ifndef TALLY_WIRE_QUOTA_H
#define TALLY_WIRE_QUOTA_H

/* These numbers are stored on disk and must not change. */
enum quota {
	QUOTA_BYTES = 0, /* of keys, blobs and events */
	QUOTA_ENTRIES = 1,
	QUOTA_CACHE = 2,       /* bytes of the cache */
	QUOTA_EVENTS = 3,      /* published within 24 hours */
	QUOTA_SUBSCRIBERS = 4, /* across all nodes */
	QUOTA_RATE = 5,        /* data requests per second */
	QUOTA_EVENT_RATE = 6,  /* event requests per second */
	QUOTA_CHURN = 7, /* bytes of recently unused chunks; see fsm_chunk.c */
	QUOTAS
};

#endif
