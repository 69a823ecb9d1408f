// SPDX-License-Identifier: Apache-2.0
/* usage: lincheck FILE...
 *
 * Checks histories (see lin_read.c) for linearizability. Exits with 0 on
 * success, 1 after printing a counterexample, or 2 if a file is unreadable or
 * too large to search. */
#include <config.h>

#include <stdio.h>
#include <string.h>

#include "cluster/lin.h"

static int lincheck_parts(const char *path, const struct lin_history *h)
{
	size_t most = 0, broken = 0, gave_up = 0;

	for (size_t i = 0; i < h->nparts; i++) {
		const struct lin_part *p = &h->part[i];

		if (p->nops > most)
			most = p->nops;
		switch (lin_check((const struct lin_op *const *)p->op, p->nops,
		    (struct lin_window){INT64_MIN, INT64_MAX})) {
		case LIN_OK:
			break;
		case LIN_BROKEN:
			if (broken++ == 0)
				lin_explain(p, stdout);
			break;
		case LIN_GAVE_UP:
			gave_up++;
			(void)printf("gave up on %zu operations of key %s\n",
			    p->nops, p->key[0]);
			break;
		}
	}
	(void)printf(
	    "%s: %s: %zu operations, %zu with an unknown outcome, %zu not done; "
	    "%zu independent parts of at most %zu, %zu broken\n",
	    path,
	    broken    ? "BROKEN"
	    : gave_up ? "UNDECIDED"
		      : "OK",
	    h->nops, h->nunknown, h->nfailed, h->nparts, most, broken);
	return broken ? 1 : gave_up ? 2 : 0;
}

static int lincheck_file(const char *path)
{
	struct tally_errmsg msg = {0};
	struct lin_history h;
	FILE *f = fopen(path, "re");
	int rc = 2;

	if (!f) {
		perror(path);
		return rc;
	}
	if (lin_read(f, &h, &msg))
		(void)fprintf(stderr, "lincheck: %s: %s\n", path, msg.text);
	else if (h.nops == 0)
		(void)fprintf(stderr, "lincheck: %s: no operation\n", path);
	else
		rc = lincheck_parts(path, &h);
	lin_free(&h);
	(void)fclose(f);
	return rc;
}

int main(int argc, char **argv)
{
	int worst = argc < 2 ? 2 : 0, rc;

	if (argc < 2)
		(void)fprintf(stderr, "usage: lincheck FILE...\n");
	for (int i = 1; i < argc; i++) {
		rc = lincheck_file(argv[i]);
		if (rc == 1 || worst == 0)
			worst = rc;
	}
	return worst;
}
