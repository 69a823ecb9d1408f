/* SPDX-License-Identifier: Apache-2.0
 *
 * The records of a rollout and of its mirrors' reports; see "Rollouts" in
 * doc/dev/FORMAT.md, and fsm/fsm_rollout.c for the rules. A version is the
 * start of a hash of a directory's contents, and 0 means none. Times are
 * milliseconds since 1970. All functions are pure.
 */
#ifndef TALLY_WIRE_RECORD_ROLLOUT_H
#define TALLY_WIRE_RECORD_ROLLOUT_H

#include <inttypes.h>

#include "base/buf.h"
#include "wire/record/entry.h"

#define ROLLOUT_VERSION_FORMAT "%016" PRIx64

enum {
	ROLLOUT_TAG = 'r', /* first byte of the keys in STORE_USAGE */
	ROLLOUT_ID_LEN = 16,
	ROLLOUT_TENANT_KEY_LEN = 5,
	ROLLOUT_KEY_LEN = ROLLOUT_TENANT_KEY_LEN + ROLLOUT_ID_LEN,
	ROLLOUT_REPORT_KEY_LEN = ROLLOUT_KEY_LEN + ROLLOUT_ID_LEN,

	ROLLOUT_NAME_MAX = 64,   /* bytes in the name of a host or reporter */
	ROLLOUT_TEXT_MAX = 255,  /* bytes in a directory or an error */
	ROLLOUT_TURNS_MAX = 256, /* per rollout, and per API key or user */
	ROLLOUT_HALTS_MAX = 64,
	ROLLOUT_LOSSES_MAX = 3, /* lost turns in a row that halt a version */
	ROLLOUT_OWNER_REPORTS_MAX = 4096, /* per API key or user */
	ROLLOUT_TENANT_RECORDS_MAX = 32768,
	ROLLOUT_TURN_MAX_MS = 3600000,
	ROLLOUT_RETAIN_MS = 86400000, /* of a report, or an unused halt */
};

/* The names of the following values, in order. */
#define ROLLOUT_STATES "idle|waiting|trying|failed"
enum rollout_state {
	ROLLOUT_IDLE,
	ROLLOUT_WAITING, /* requests a turn for the candidate */
	ROLLOUT_TRYING,  /* renews it */
	ROLLOUT_FAILED,  /* the candidate was rejected */
};

/* Whether a mirror may install its candidate. */
#define ROLLOUT_VERDICTS "none|proceed|wait|paused|halted|canary"
enum rollout_verdict {
	ROLLOUT_NONE, /* it has none, or has lost its turn */
	ROLLOUT_PROCEED,
	ROLLOUT_WAIT,
	ROLLOUT_PAUSED,
	ROLLOUT_HALTED,
	ROLLOUT_CANARY, /* it waits for the canaries */
};

enum rollout_action { ROLLOUT_PAUSE, ROLLOUT_RESUME, ROLLOUT_FORGET };

struct rollout_report {
	/* Supplied by the mirror. */
	enum rollout_state state;
	bool has_stopped, is_canary;
	uint32_t limit; /* concurrent turns; 0 = it takes none */
	uint64_t version, candidate;
	uint64_t good_at; /* a revision at which the prefix had good */
	char host[ROLLOUT_NAME_MAX + 1];
	char directory[ROLLOUT_TEXT_MAX + 1];
	char error[ROLLOUT_TEXT_MAX + 1];

	/* Supplied by the node that received it. */
	uint64_t owner; /* identifies the API key or user */
	uint64_t key;   /* the ID of the API key or its alias, or 0 */
	char reporter[ROLLOUT_NAME_MAX + 1];

	/* Maintained by the state machine. */
	uint64_t good;    /* the last version that has worked there */
	uint64_t granted; /* the version of its last turn, until its outcome */
	int64_t seen_ms;
	int64_t installed_ms; /* when it first reported this version */
	int64_t stale_ms;     /* when it will count as stale */
};

struct rollout_turn {
	uint8_t mirror[ROLLOUT_ID_LEN];
	uint64_t session, owner, version;
	int64_t since_ms;
	uint32_t limit;
	uint32_t instance; /* of the mirrors that share this identity */
};

struct rollout_halt {
	uint64_t version;
	int64_t time_ms;
	int64_t seen_ms; /* when it last stopped a mirror */
	char host[ROLLOUT_NAME_MAX + 1];
	char error[ROLLOUT_TEXT_MAX + 1];
};

struct rollout {
	enum tally_space space;
	char tenant[TALLY_TENANT_MAX + 1];
	char prefix[TALLY_PATH_MAX + 1]; /* empty, or ends with a slash */
	uint32_t reports;
	bool is_paused;
	int64_t resumed_ms; /* increases with each resumption */
	int64_t canary_ms;  /* after this, all canaries are stale */
	uint64_t proven;    /* the version of the last successful turn */
	uint64_t lost;      /* the version of the last lost turns ... */
	uint32_t losses;    /* ... and their number */
	uint32_t n_halts, n_turns;
	struct rollout_halt halts[ROLLOUT_HALTS_MAX]; /* oldest first */
	struct rollout_turn turns[ROLLOUT_TURNS_MAX];
};

/* Build the key of a rollout. Those of its reports continue it with the result
 * of rollout_mirror_id. */
void rollout_key(uint8_t out[ROLLOUT_KEY_LEN], uint32_t tenant,
    enum tally_space space, struct tally_bytes prefix);
void rollout_mirror_id(
    const struct rollout_report *r, uint8_t out[ROLLOUT_ID_LEN]);

/* Append a record. Failures are recorded in out->err. */
void rollout_encode(const struct rollout *r, struct tally_buf *out);
void rollout_report_encode(
    const struct rollout_report *r, struct tally_buf *out);
/* Decode a record. Returns 0 or TALLY_ECORRUPT. */
int rollout_decode(struct tally_bytes in, struct rollout *out) TALLY_MUST_CHECK;
int rollout_report_decode(
    struct tally_bytes in, struct rollout_report *out) TALLY_MUST_CHECK;

/* Copy as much of text as fits in size bytes with a NUL, replacing control
 * characters. */
void rollout_copy_text(char *out, size_t size, struct tally_bytes text);
/* Return the halt of a version, or NULL. */
const struct rollout_halt *rollout_find_halt(
    const struct rollout *r, uint64_t version);
/* Return the number of halts that have stopped a mirror within a day. */
uint32_t rollout_halts_in_use(const struct rollout *r, int64_t now_ms);
/* Return the milliseconds between a mirror's reports. They grow with the fleet,
 * which bounds the writes that it causes. */
uint32_t rollout_interval_ms(
    uint32_t reports, enum rollout_state state, enum rollout_verdict verdict);

/* Return the state to show for a mirror that was last informed at seen_ms. If
 * the rollout has been resumed since, it is about to try again. */
static inline enum rollout_state rollout_state_since(
    const struct rollout *r, enum rollout_state state, int64_t seen_ms)
{
	return state == ROLLOUT_FAILED && seen_ms <= r->resumed_ms
		   ? ROLLOUT_WAITING
		   : state;
}

/* A rollout that could not record another halt must not try another version. */
static inline bool rollout_is_paused(const struct rollout *r, int64_t now_ms)
{
	return r->is_paused ||
	       rollout_halts_in_use(r, now_ms) == ROLLOUT_HALTS_MAX;
}

static inline bool rollout_is_stale(
    const struct rollout_report *r, int64_t now_ms)
{
	return !r->has_stopped && now_ms >= r->stale_ms;
}

#endif
