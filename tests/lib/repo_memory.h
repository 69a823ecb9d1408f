/* SPDX-License-Identifier: Apache-2.0
 *
 * Moves the location of repo_fix.h into memory, where a test can repeat an
 * operation cheaply and disturb each of its requests. The program must be
 * linked with --wrap=object_directory_open.
 */
#ifndef TALLY_TESTS_REPO_MEMORY_H
#define TALLY_TESTS_REPO_MEMORY_H

#include "lib/object_table.h"
#include "lib/repo_fix.h"

/* What happens to a request. Those of which one makes no sense are skipped. */
enum mishap {
	MISHAP_NONE,
	MISHAP_REFUSED,    /* it fails with TALLY_ECONN, without effect */
	MISHAP_UNANSWERED, /* likewise, but after it has taken effect */
	MISHAP_OUTAGE,     /* it is refused, and so are all later ones */
	MISHAP_FULL,       /* it and later uploads fail with TALLY_EFULL */
	MISHAP_CANCELLED,  /* fix.opts.progress is cancelled meanwhile */
	MISHAP_GARBLED,    /* a bit of the response is flipped */
	MISHAP_UNMOUNTED,  /* it finds an empty directory */
	MISHAP_STALLED,    /* another node acts before it arrives */
};

extern struct repo_memory {
	struct object_table objects;
	enum mishap mishap;
	unsigned long nth;      /* the request that suffers it */
	unsigned long requests; /* that could have */
	void (*other_node)(void);
} memory;

/* Open and close the fixture. */
void memory_open(void);
void memory_close(void);

/* Disturb the nth next request. */
void memory_disturb(enum mishap mishap, unsigned long nth);
/* End that, and report whether there was such a request. */
bool memory_calm(void);

/* Record the objects and the clocks. */
void memory_save(void);
/* Return to that record, with new handles for the first replica. */
void memory_rewind(void);
/* Return a hash of all objects but the locks and the probes. */
uint64_t memory_hash(void);
/* Remove the objects whose names contain text. */
void memory_remove(const char *text);

#endif
