// SPDX-License-Identifier: Apache-2.0
/* The command bench, which measures writes and reads of temporary keys. Each
 * client is a thread with one request in flight. */
#include <config.h>

#include "cli/columns.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/thread.h"
#include "wire/api/units.h"

enum {
	BENCH_KEYS = 1000,
	BENCH_VALUE_BYTES = 100,
	CLIENTS_DEFAULT = 16,
	CLIENTS_MAX = 512,
	SECONDS_DEFAULT = 5,
	SECONDS_MAX = 3600,
	/* The keys of an interrupted run expire this long after its end. */
	EXPIRY_MARGIN_S = 600,
	/* A latency bucket spans at most 1/32 of its lower bound. */
	SUB_BITS = 5,
	BUCKETS = 64 << SUB_BITS,
};

enum phase { PHASE_FILL, PHASE_WRITE, PHASE_READ, PHASE_DELETE };

struct bench {
	struct cli *cli;
	uint64_t clients;
	uint64_t seconds;
	char *dir;
	uint8_t value[BENCH_VALUE_BYTES];

	/* The current phase. */
	enum phase phase;
	tally_nsec end_ns;
	_Atomic uint64_t next; /* number of the next request */
	_Atomic uint64_t buckets[BUCKETS];
	_Atomic int err; /* the first; its thread sets msg */
	struct tally_errmsg msg;
};

struct result {
	uint64_t requests;
	double per_second, p50_ms, p99_ms;
};

static size_t bucket_of(uint64_t ns)
{
	unsigned shift = 0;

	while (ns >> shift >= 2u << SUB_BITS)
		shift++;
	return (shift << SUB_BITS) + (ns >> shift);
}

/* Return the upper bound of the bucket that holds the sample of this rank. */
static double latency_ms(const struct bench *b, uint64_t rank)
{
	size_t i = 0, shift;

	for (uint64_t seen = b->buckets[0]; seen <= rank && i + 1 < BUCKETS;)
		seen += b->buckets[++i];
	shift = i >> SUB_BITS ? (i >> SUB_BITS) - 1 : 0;
	return (double)((i - (shift << SUB_BITS) + 1) << shift) / NS_PER_MS;
}

static int send_request(struct bench *b, uint64_t number,
    struct tally_buf *value, struct tally_errmsg *msg)
{
	char *text = tally_format("%s/%03" PRIu64, b->dir, number % BENCH_KEYS);
	const struct tally_bytes key = tally_bytes_str(text);
	struct tally *t = b->cli->t;
	int err;

	tally_buf_reset(value);
	if (b->phase == PHASE_READ)
		err = tally_get(t, key, value, NULL, msg);
	else if (b->phase == PHASE_DELETE)
		err = tally_delete(t, key, NULL, msg);
	else
		err = tally_set(t, key, tally_bytes(b->value, sizeof(b->value)),
		    2 * b->seconds + EXPIRY_MARGIN_S, NULL, msg);
	free(text);
	return err;
}

static void *client_main(void *arg)
{
	struct bench *b = arg;
	const bool is_timed = b->phase == PHASE_WRITE || b->phase == PHASE_READ;
	struct tally_errmsg msg;
	struct tally_buf value = tally_buf(BENCH_VALUE_BYTES);

	while (!b->err) {
		const tally_nsec start_ns = tally_clock_mono_ns();
		const uint64_t number = b->next++;
		int err, none = 0;

		if (is_timed ? start_ns >= b->end_ns : number >= BENCH_KEYS)
			break;
		err = send_request(b, number, &value, &msg);
		if (err && atomic_compare_exchange_strong(&b->err, &none, err))
			b->msg = msg;
		b->buckets[bucket_of(
		    (uint64_t)(tally_clock_mono_ns() - start_ns))]++;
	}
	tally_buf_fini(&value);
	return NULL;
}

/* Returns 0, or the first error with b->msg. */
static int run_phase(struct bench *b, enum phase phase, struct result *out)
{
	static const char *const names[] = {
	    "creating keys", "writing", "reading", "deleting the keys"};
	const bool shows = isatty(STDERR_FILENO);
	const tally_nsec start_ns = tally_clock_mono_ns();
	pthread_t threads[CLIENTS_MAX];
	size_t started = 0;
	int err = 0;

	if (shows)
		(void)fprintf(stderr, "bench: %s\033[K\r", names[phase]);
	b->phase = phase;
	b->end_ns = start_ns + (tally_nsec)b->seconds * NS_PER_S;
	b->next = 0;
	b->err = 0;
	for (size_t i = 0; i < BUCKETS; i++)
		b->buckets[i] = 0;
	while (started < b->clients &&
	       !(err = tally_thread_start(
		     &threads[started], "client", client_main, b)))
		started++;
	if (err)
		b->err = err;
	while (started)
		(void)pthread_join(threads[--started], NULL);
	if (shows)
		(void)fputs("\033[K", stderr);
	if (err)
		return tally_fail(
		    &b->msg, err, "cannot start a thread; use fewer clients");
	*out = (struct result){0};
	for (size_t i = 0; i < BUCKETS; i++)
		out->requests += b->buckets[i];
	out->per_second = (double)out->requests * NS_PER_S /
			  (double)(tally_clock_mono_ns() - start_ns);
	out->p50_ms = latency_ms(b, out->requests / 2);
	out->p99_ms = latency_ms(b, out->requests * 99 / 100);
	return b->err;
}

static void add_row(struct columns *t, const char *name, const struct result *r)
{
	columns_addf(t, "%s", name);
	columns_addf(t, "%s", units_count(r->per_second).text);
	columns_addf(t, "%s", units_ms(r->p50_ms).text);
	columns_addf(t, "%s", units_ms(r->p99_ms).text);
}

static void put_result(
    struct json_writer *w, const char *name, const struct result *r)
{
	json_object(w, name);
	json_u64(w, "requests", r->requests);
	json_double(w, "per_second", r->per_second, 1);
	json_double(w, "p50_ms", r->p50_ms, 3);
	json_double(w, "p99_ms", r->p99_ms, 3);
	json_end(w);
}

static void print_results(const struct bench *b, const struct result *writes,
    const struct result *reads)
{
	struct columns t;

	if (b->cli->given[CLI_JSON]) {
		struct json_writer w;

		cli_document_begin(&w);
		json_u64(&w, "clients", b->clients);
		json_u64(&w, "seconds", b->seconds);
		put_result(&w, "writes", writes);
		put_result(&w, "reads", reads);
		(void)cli_document_print(b->cli, &w);
		return;
	}
	(void)printf("clients: %" PRIu64 "; %d keys of %d bytes\n", b->clients,
	    BENCH_KEYS, BENCH_VALUE_BYTES);
	columns_begin(&t, "operation|>requests/s|>p50|>p99");
	add_row(&t, "durable writes", writes);
	add_row(&t,
	    b->cli->given[CLI_LOCAL] ? "local reads" : "linearizable reads",
	    reads);
	columns_end(&t);
}

static bool parse_operand(
    const struct cli *c, unsigned i, uint64_t max, uint64_t *out)
{
	return i >= c->n_args ||
	       (cli_to_number(c->args[i], out) && *out && *out <= max);
}

int cli_bench(struct cli *c)
{
	struct bench b = {
	    .cli = c, .clients = CLIENTS_DEFAULT, .seconds = SECONDS_DEFAULT};
	struct result writes, reads, unused;
	int err, status;

	if (!parse_operand(c, 0, CLIENTS_MAX, &b.clients))
		return cli_misuse(c, "CLIENTS", "expected 1 to 512");
	if (!parse_operand(c, 1, SECONDS_MAX, &b.seconds))
		return cli_misuse(c, "SECONDS", "expected 1 to 3600");
	b.dir = tally_format("%stally-bench-%.8s",
	    c->given[CLI_PREFIX] ? c->given[CLI_PREFIX] : "", cli_random_id(c));
	randombytes_buf(b.value, sizeof(b.value));
	err = run_phase(&b, PHASE_FILL, &unused);
	if (!err)
		err = run_phase(&b, PHASE_WRITE, &writes);
	if (!err)
		err = run_phase(&b, PHASE_READ, &reads);
	if (!err) {
		print_results(&b, &writes, &reads);
		err = run_phase(&b, PHASE_DELETE, &unused);
	}
	status = err ? cli_fail(c, b.dir, err, b.msg.text) : CLI_DONE;
	free(b.dir);
	return status;
}
