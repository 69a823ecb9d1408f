/* SPDX-License-Identifier: Apache-2.0
 *
 * libtally, the C client library of TallyFS. See libtally(3).
 *
 * All functions block. Those that return int return 0 or a negative TALLY_E*
 * code, and tally_last_error() then describes the failure. Threads may share a
 * client, but not a call or a lease. Output parameters may be NULL unless they
 * receive a new object.
 */
#ifndef LIBTALLY_TALLY_H
#define LIBTALLY_TALLY_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* --- errors; API.md describes the codes, which never change */

#define TALLY_EINVAL (-5001)
#define TALLY_ENAMETOOLONG (-5002)
#define TALLY_EAUTH (-5003)
#define TALLY_EPERM (-5004)
#define TALLY_ENOTFOUND (-5005)
#define TALLY_EMETHOD (-5006)
#define TALLY_EEXIST (-5007)
#define TALLY_ECOMPARE (-5008)
#define TALLY_ENOKEY (-5009)
#define TALLY_ENOTDIR (-5010)
#define TALLY_EISDIR (-5011)
#define TALLY_ENOTEMPTY (-5012)
#define TALLY_ENOTINT (-5013)
#define TALLY_ETOOBIG (-5014)
#define TALLY_EMSGSIZE (-5015)
#define TALLY_EQUOTA (-5016)
#define TALLY_EFULL (-5017)
#define TALLY_ERATE (-5018)
#define TALLY_ENOQUORUM (-5019)
#define TALLY_EAGAIN (-5020)
#define TALLY_EUNKNOWN (-5021)
#define TALLY_EINTERNAL (-5022)
#define TALLY_ETIMEDOUT (-5023)
#define TALLY_EHEADERS (-5024)
#define TALLY_ERANGE (-5025)
#define TALLY_ENODATA (-5026)
#define TALLY_ENOTSUP (-5027)
#define TALLY_EBUSY (-5028)
#define TALLY_ENOMEM (-5029)
#define TALLY_EIO (-5030)
#define TALLY_ECORRUPT (-5031)
#define TALLY_EVERSION (-5032)
#define TALLY_ESTALE (-5033)
#define TALLY_ECONN (-5034)
#define TALLY_EINTR (-5035)
#define TALLY_EXDEV (-5036)
#define TALLY_EPRECOND (-5037)
#define TALLY_ENOTREG (-5038)
#define TALLY_EMEMBER (-5039)
#define TALLY_ELOCKED (-5040)
#define TALLY_ENOLOCK (-5041)
#define TALLY_ESESSION (-5042)
#define TALLY_EDEADLOCK (-5043)
#define TALLY_EACCES (-5044)
#define TALLY_EREADONLY (-5045)
#define TALLY_ECLOCK (-5046)
#define TALLY_EMLINK (-5047)
#define TALLY_ENOTENANT (-5048)
/* Return the message of this thread's last failed libtally function. The next
 * failure in this thread overwrites it. */
const char *tally_last_error(void);
/* Return the static description or the symbolic name of a code. */
const char *tally_err_text(int err);
const char *tally_err_name(int err);
/* Map a code to a positive errno. */
int tally_err_errno(int err);
/* Return the release of the library, such as "0.15.0". */
const char *tally_version(void);

/* --- clients */

struct tally_client;

/* Create a client without connecting. source is a comma-separated list of
 * socket paths or URLs, or NULL for the default. options is NULL or a
 * NULL-terminated array of "NAME=VALUE" strings: tenant, key_file, ca_file,
 * fence, timeout_ms, consistency and space. The caller frees *out with
 * tally_client_close. */
int tally_client_open(
    const char *source, const char *const *options, struct tally_client **out);
/* Free a client, or NULL, once its calls and leases have been freed. */
void tally_client_close(struct tally_client *client);
/* Return the address in use, which is valid until tally_client_close. */
const char *tally_client_source(const struct tally_client *client);
/* Return how often the cluster's data was found to have been replaced by an
 * older copy. Each time, the caller must discard what it has cached. */
uint64_t tally_client_rollbacks(const struct tally_client *client);

/* --- values; a ttl_s of 0 means no expiry */

/* Read a value. *out_value ends in a NUL that *out_len does not count, and the
 * caller frees it with free(3). Fails with TALLY_ENOTFOUND. */
int tally_client_get(struct tally_client *client, const char *key,
    char **out_value, size_t *out_len, uint64_t *out_revision);
int tally_client_set(struct tally_client *client, const char *key,
    const void *value, size_t len, uint64_t ttl_s, uint64_t *out_revision);
/* Store a value, or fail with TALLY_EEXIST if the key exists. */
int tally_client_setnx(struct tally_client *client, const char *key,
    const void *value, size_t len, uint64_t ttl_s, uint64_t *out_revision);
int tally_client_delete(struct tally_client *client, const char *key);
/* Replace (cas) or delete (cad) a value that still has this revision. Otherwise
 * fail with TALLY_ECOMPARE, or TALLY_ENOKEY if the key is missing. */
int tally_client_cas(struct tally_client *client, const char *key,
    uint64_t revision, const void *value, size_t len, uint64_t *out_revision);
int tally_client_cad(
    struct tally_client *client, const char *key, uint64_t revision);
/* Add to a counter, which is 0 if it is missing, and return the result. */
int tally_client_bump(struct tally_client *client, const char *key, int64_t by,
    int64_t *out_value);

/* --- events and watches */

/* Publish each line, JSON or plain text, as one event. *out_sequence receives
 * the sequence number of the last one. */
int tally_client_publish(struct tally_client *client, const char *topic,
    const char *lines, uint64_t *out_sequence);

#define TALLY_FROM_NOW UINT64_MAX

/* Receives one JSON object, and its "op" member or NULL for an event. Both are
 * valid only during the call. Passing position as `from` resumes after this
 * line, although a watch may repeat its last transaction. Returns nonzero to
 * stop. */
typedef int tally_line_fn(
    const char *line, const char *op, uint64_t position, void *arg);
/* Deliver the changes under a prefix, or the events of a topic, after revision
 * or sequence number `from`, reconnecting as needed. Return the nonzero result
 * of on_line, TALLY_ERANGE if the changes are no longer retained or were rolled
 * back (read the keys again), or another error. */
int tally_client_watch(struct tally_client *client, const char *prefix,
    uint64_t from, tally_line_fn *on_line, void *arg);
int tally_client_subscribe(struct tally_client *client, const char *topic,
    uint64_t from, tally_line_fn *on_line, void *arg);

/* --- leases: exclusive locks that expire unless they are renewed */

struct tally_lease;

#define TALLY_LEASE_WAIT 1u

/* Lock a key for ttl_s seconds (1 to 300). If it is locked, wait in line with
 * the flag TALLY_LEASE_WAIT, and otherwise fail with TALLY_ELOCKED. The caller
 * frees *out with tally_lease_release. On success, this host's mounts of the
 * cluster show every earlier write. If one cannot catch up within timeout_ms,
 * the lock is released, and the result is TALLY_EAGAIN. */
int tally_lease_acquire(struct tally_client *client, const char *key,
    unsigned ttl_s, unsigned flags, struct tally_lease **out);
/* Extend the lease. Call this every ttl_s / 3 seconds, and stop working if it
 * fails; it takes at most ttl_s / 2 seconds. TALLY_ESESSION means that the lock
 * is lost. */
int tally_lease_renew(struct tally_lease *lease);
/* Return the fencing number, which exceeds that of every earlier grant. */
uint64_t tally_lease_number(const struct tally_lease *lease);
/* Return a client whose writes fail with TALLY_ESESSION once the lock is lost.
 * It belongs to the lease, and must not be closed. */
struct tally_client *tally_lease_client(struct tally_lease *lease);
/* Unlock the key, and free the lease even if that fails. Success means that the
 * lock was held throughout, and TALLY_ESESSION that it was lost. A forked child
 * unlocks only if it has renewed the lease itself. This first waits until the
 * mounts have stored the files that were closed, and returns TALLY_EUNKNOWN if
 * one has died or does not respond within timeout_ms. */
int tally_lease_release(struct tally_lease *lease);

/* --- calls: any operation of API-REFERENCE.md */

struct tally_call;

/* Prepare a request, such as ("POST", "/db/api/v1/txn"); never returns NULL.
 * The functions that build it copy their arguments, and leave errors for
 * tally_call_run to report. The caller frees it with tally_call_free. */
struct tally_call *tally_call_new(
    struct tally_client *client, const char *method, const char *path);
void tally_call_free(struct tally_call *call);
/* Add an argument to the query, percent-encoding its value. */
void tally_call_arg(
    struct tally_call *call, const char *name, const char *value);
/* Add a request header. With Idempotency-Key, a write whose outcome is unknown
 * is retried. */
void tally_call_header(
    struct tally_call *call, const char *name, const char *value);
/* Set the body. A NULL content_type means JSON. */
void tally_call_body(struct tally_call *call, const char *content_type,
    const void *data, size_t len);
/* Send the request, which may be repeated. 2xx and 304 count as success. */
int tally_call_run(struct tally_call *call);
/* Likewise, but pass a 2xx body to on_data as it arrives. A nonzero result of
 * on_data aborts the request and is returned. */
int tally_call_stream(struct tally_call *call,
    int (*on_data)(const void *data, size_t len, void *arg), void *arg);
/* Return the HTTP status of the response, or 0 if there was none. */
int tally_call_status(const struct tally_call *call);
/* Return the store revision that the response reflects. */
uint64_t tally_call_revision(const struct tally_call *call);
/* Return the response body, followed by a NUL that *out_len does not count. It
 * is valid until the call is run again or freed. */
const char *tally_call_response(const struct tally_call *call, size_t *out_len);
/* Return a top-level member of a JSON response, or NULL if there is none: a
 * string without its quotes, or any other value as JSON. It is valid until the
 * next use of the call. */
const char *tally_call_field(struct tally_call *call, const char *name);

#ifdef __cplusplus
}
#endif

#endif
