/* SPDX-License-Identifier: Apache-2.0
 *
 * Reads a dump, or the output of `etcdctl get -w json` or `consul kv export`,
 * in bounded memory.
 */
#ifndef TALLY_CLI_DUMP_READER_H
#define TALLY_CLI_DUMP_READER_H

#include <stdio.h>

#include "wire/api/dump.h"

/* Checks the order of records. Zero it before the first one. */
struct dump_sequence {
	uint64_t records;
	uint64_t entries;
	uint64_t blob_left; /* bytes that data records have yet to supply */
	bool is_open;       /* after a header and before its end record */
	bool is_base;       /* blobs have chunks instead of data */
};

/* Account for the next record. A DUMP_ERROR record gives TALLY_EIO, and one
 * that is out of place TALLY_EINVAL. */
int dump_sequence_add(struct dump_sequence *s, const struct dump_record *r,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_EINVAL if the input may not end here. */
int dump_sequence_end(
    const struct dump_sequence *s, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Receives an entry with a valid key or, after a blob, data records that add up
 * to its size. r is valid during the call. Returns nonzero to stop. */
typedef int (*dump_record_fn)(const struct dump_record *r, void *arg);

/* Read all of in. Returns 0, the nonzero result of on_record, or a negative
 * code with msg, which names the line. *out_leases receives the number of etcd
 * keys whose lease was dropped. */
int dump_read(FILE *in, dump_record_fn on_record, void *arg,
    uint64_t *out_leases, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Whether the next byte of in, which is not consumed, can begin the input of
 * dump_read. `tally import` recommends `tally load` only if so, and the reverse
 * only if not, so they never refer to each other for the same input. */
bool dump_may_be_next(FILE *in);

/* Advice for input of the form {"KEY": VALUE, ...}. */
#define DUMP_FLAT_ADVICE                                                       \
	"for a JSON object of keys and values, use `jq -c 'to_entries[] | .value |= tostring' FILE | tally load`"

#endif
