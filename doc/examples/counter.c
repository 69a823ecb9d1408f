// SPDX-License-Identifier: Apache-2.0
/* counter KEY: increment a number with a compare-and-swap loop. The pattern
 * suits any read-modify-write update; for plain addition use tally_bump.
 * cc -o counter counter.c $(pkg-config --cflags --libs tally) */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <tally.h>

/* Try one increment. Return TALLY_ECOMPARE after a concurrent update. */
static int counter_add(struct tally *t, struct tally_bytes key, long *out_value,
    struct tally_errmsg *msg)
{
	struct tally_buf old;
	uint64_t revision;
	char text[32];
	long value;
	int err;

	tally_buf_init(&old, 32);
	err = tally_get(t, key, &old, &revision, msg);
	tally_buf_u8(&old, 0);
	value = old.err ? 1 : strtol((const char *)old.p, NULL, 10) + 1;
	tally_buf_fini(&old);
	(void)snprintf(text, sizeof(text), "%ld", value);
	*out_value = value;
	if (err == TALLY_ENOTFOUND)
		err = tally_setnx(t, key, tally_bytes_str(text), 0, NULL, msg);
	else if (!err)
		err = tally_cas(t, key, tally_bytes(NULL, 0), revision,
		    tally_bytes_str(text), NULL, msg);
	/* Another client created or deleted the key in the meantime. */
	if (err == TALLY_EEXIST || err == TALLY_ENOKEY)
		err = TALLY_ECOMPARE;
	return err;
}

int main(int argc, char **argv)
{
	struct tally_opts opts = {.linearizable = true};
	struct tally_errmsg msg;
	struct tally *t;
	long value = 0;
	int err;

	if (argc != 2) {
		(void)fprintf(stderr, "usage: counter KEY\n");
		return 2;
	}
	err = tally_open(&opts, &t, &msg);
	if (err) {
		(void)fprintf(stderr, "counter: %s\n", msg.text);
		return 2;
	}
	do {
		err = counter_add(t, tally_bytes_str(argv[1]), &value, &msg);
	} while (err == TALLY_ECOMPARE);
	if (err)
		(void)fprintf(stderr, "counter: %s: %s\n", argv[1], msg.text);
	else
		(void)printf("%ld\n", value);
	tally_close(t);
	return err ? 1 : 0;
}
