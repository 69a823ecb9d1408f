// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/push.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "fs/blob/job.h"

struct push {
	struct fs *fs;
	unsigned first; /* the oldest */
	struct {
		uint64_t i;
		struct blob_job job; /* without data: none */
	} chunks[PUSH_MAX];
};

struct push *push_new(struct fs *fs)
{
	struct push *p = tally_new(struct push);

	p->fs = fs;
	return p;
}

void push_free(struct push *p)
{
	if (!p)
		return;
	for (unsigned i = 0; i < PUSH_MAX; i++) {
		job_stop(&p->chunks[i].job);
		tally_buf_fini(&p->chunks[i].job.data);
	}
	free(p);
}

/* The nth chunk has arrived, and there is room. */
static int push_end(
    struct push *p, unsigned n, struct caller *c, uint8_t *hashes)
{
	struct blob_job *j = &p->chunks[n % PUSH_MAX].job;
	int err;

	if (!j->data.p)
		return 0;
	err = job_wait(j, c);
	if (err)
		return err;
	memcpy(hashes + p->chunks[n % PUSH_MAX].i * BLOB_HASH_LEN, j->hash,
	    BLOB_HASH_LEN);
	tally_buf_fini(&j->data);
	return 0;
}

int push_add(struct push *p, struct caller *c, uint64_t i,
    const struct tally_buf *data, uint8_t *hashes)
{
	struct blob_job *j = &p->chunks[p->first].job;
	int err = push_end(p, p->first, c, hashes);

	if (err)
		return err;
	p->chunks[p->first].i = i;
	p->first = (p->first + 1) % PUSH_MAX;
	*j = (struct blob_job){.fs = p->fs, .is_put = true, .data = *data};
	job_start(j);
	return 0;
}

bool push_has(const struct push *p, uint64_t i)
{
	for (unsigned k = 0; k < PUSH_MAX; k++)
		if (p->chunks[k].job.data.p && p->chunks[k].i == i)
			return true;
	return false;
}

int push_wait(struct push *p, struct caller *c, uint8_t *hashes)
{
	int err = 0;

	for (unsigned i = 0; !err && i < PUSH_MAX; i++)
		err = push_end(p, p->first + i, c, hashes);
	return err;
}
