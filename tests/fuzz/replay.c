// SPDX-License-Identifier: Apache-2.0
/* Runs fuzz_NAME without libFuzzer: each file in tests/data/fuzz/NAME, then
 * $TEST_FUZZ_RUNS (default 2000) mutations. With arguments, runs only those
 * files. TEST_SEED selects other mutations. */
#include <config.h>

#include "lib/run.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/buf.h"

enum { REPLAY_FILES_MAX = 4096, REPLAY_SIZE_MAX = 1 << 20, REPLAY_RUNS = 2000 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct tally_buf replay_files[REPLAY_FILES_MAX];
static size_t n_replay_files;

static void replay_load(const char *path)
{
	struct tally_buf *b = &replay_files[n_replay_files];
	FILE *f = fopen(path, "rb");
	size_t n = 1;

	if (!f || n_replay_files == REPLAY_FILES_MAX) {
		perror(path);
		exit(EXIT_FAILURE);
	}
	n_replay_files++;
	tally_buf_init(b, REPLAY_SIZE_MAX);
	while (n) {
		uint8_t *q = tally_buf_reserve(b, 4096);

		n = q ? fread(q, 1, 4096, f) : 0;
		b->len += n;
	}
	(void)fclose(f);
}

static int replay_order(const struct dirent **a, const struct dirent **b)
{
	return strcmp((*a)->d_name, (*b)->d_name);
}

static void replay_load_corpus(const char *program)
{
	const char *name = strrchr(program, '/');
	struct dirent **list = NULL;
	char path[1024];
	int n;

	name = name ? name + 1 : program;
	name += strncmp(name, "fuzz_", 5) == 0 ? 5 : 0;
	(void)snprintf(path, sizeof(path), "%s/fuzz/%s", TEST_DATA, name);
	n = scandir(path, &list, NULL, replay_order);
	for (int i = 0; i < n; i++) {
		char file[2048];

		(void)snprintf(
		    file, sizeof(file), "%s/%s", path, list[i]->d_name);
		if (list[i]->d_name[0] != '.')
			replay_load(file);
		free(list[i]);
	}
	free(list);
}

static size_t replay_below(uint64_t *seed, size_t n)
{
	return n ? run_rand(seed) % n : 0;
}

/* Apply one random mutation. */
static void replay_mutate(struct tally_buf *b, uint64_t *seed)
{
	static const char *const bits[] = {"\r\n", "\n", "\0", "0", "-1", "{",
	    "}", "\"", "\xff", "99999999999999999999", ": ", "&", "%", "/"};
	size_t at = replay_below(seed, b->len + 1);
	size_t len = replay_below(seed, 9), left = b->len - at;
	const struct tally_buf *other;
	const char *bit;

	switch (replay_below(seed, 5)) {
	case 0:
		if (left)
			b->p[at] = (uint8_t)run_rand(seed);
		return;
	case 1:
		if (left)
			b->p[at] ^= (uint8_t)(1u << replay_below(seed, 8));
		return;
	case 2: /* delete */
		len = len < left ? len : left;
		memmove(b->p + at, b->p + at + len, left - len);
		b->len -= len;
		return;
	case 3: /* insert */
		bit = bits[replay_below(seed, sizeof(bits) / sizeof(bits[0]))];
		len = *bit ? strlen(bit) : 1;
		if (!tally_buf_reserve(b, len))
			return;
		memmove(b->p + at + len, b->p + at, left);
		memcpy(b->p + at, bit, len);
		b->len += len;
		return;
	default: /* splice with another file */
		other = &replay_files[replay_below(seed, n_replay_files)];
		len = replay_below(seed, other->len + 1);
		b->len = at;
		tally_buf_put(b, other->p + len, other->len - len);
		return;
	}
}

static void replay_mutations(size_t runs)
{
	uint64_t seed = run_choose_seed(1);
	struct tally_buf b;

	tally_buf_init(&b, REPLAY_SIZE_MAX);
	for (size_t i = 0; i < runs; i++) {
		const struct tally_buf *from =
		    &replay_files[replay_below(&seed, n_replay_files)];
		size_t changes = replay_below(&seed, 8) + 1;
		uint8_t *exact;

		tally_buf_reset(&b);
		(void)tally_buf_reserve(&b, from->len + 1);
		tally_buf_put(&b, from->p, from->len);
		while (changes--)
			replay_mutate(&b, &seed);
		/* An exact-size copy lets sanitizers detect overreads. */
		exact = malloc(b.len ? b.len : 1);
		if (!exact)
			abort();
		memcpy(exact, b.p, b.len);
		(void)LLVMFuzzerTestOneInput(exact, b.len);
		free(exact);
	}
	tally_buf_fini(&b);
}

int main(int argc, char **argv)
{
	const char *env = getenv("TEST_FUZZ_RUNS");
	size_t runs = env ? strtoul(env, NULL, 10) : REPLAY_RUNS;

	for (int i = 1; i < argc; i++)
		replay_load(argv[i]);
	if (argc == 1)
		replay_load_corpus(argv[0]);
	if (n_replay_files == 0) {
		(void)fprintf(stderr, "%s: the corpus has no file\n", argv[0]);
		return EXIT_FAILURE;
	}
	for (size_t i = 0; i < n_replay_files; i++)
		(void)LLVMFuzzerTestOneInput(
		    replay_files[i].p, replay_files[i].len);
	if (argc > 1)
		runs = 0;
	replay_mutations(runs);
	(void)printf("%zu files, %zu mutations\n", n_replay_files, runs);
	for (size_t i = 0; i < n_replay_files; i++)
		tally_buf_fini(&replay_files[i]);
	return EXIT_SUCCESS;
}
