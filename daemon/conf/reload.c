// SPDX-License-Identifier: Apache-2.0
/* Applies configuration changes at run time. */
#include <config.h>

#include "daemon/conf/conf_priv.h"

#include <string.h>

#include "base/json_writer.h"

/* Reloadable fields: the API thread reads these on every use, or passes them
 * on after a change. All others are copied at startup. */
static const enum conf_id conf_reloadable[] = {CONF_SOCKET_ROLE, CONF_MAX_CONNS,
    CONF_CACHE_MAX_BYTES, CONF_TIMEOUTS_HEADER, CONF_TIMEOUTS_BODY,
    CONF_TIMEOUTS_IDLE, CONF_TIMEOUTS_KEY_GRACE, CONF_PUBLIC_ROLE,
    CONF_CORS_ORIGINS, CONF_AUDIT_CHANGES, CONF_AUDIT_READS, CONF_AUDIT_MIN_AGE,
    CONF_LISTEN_ALLOW, CONF_LISTEN_PROXIES, CONF_TLS_CERT, CONF_TLS_KEY,
    CONF_TLS_EXPIRY_WARNING, CONF_LOG_LEVEL, CONF_LOG_FORMAT, CONF_LOG_ACCESS,
    CONF_LOG_SLOW_MS, CONF_TRACING_SAMPLE_PERCENT, CONF_CACHE_DEFAULT_TTL,
    CONF_EVENTS_MAX_COUNT, CONF_EVENTS_MAX_BYTES, CONF_EVENTS_MAX_AGE,
    CONF_RATE_LIMITERS_VALUES, CONF_RATE_LIMITERS_CACHE,
    CONF_RATE_LIMITERS_EVENTS, CONF_RATE_LIMITERS_BLOBS,
    CONF_RATE_LIMITERS_SYSTEM, CONF_RATE_LIMITERS_DEFAULT, CONF_DRAIN_TIMEOUT,
    CONF_MAX_VALUE_SIZE, CONF_MAX_BLOB_SIZE, CONF_SESSIONS_MAX_CONNECTIONS,
    CONF_ARCHIVE_MAX_AGE, CONF_ARCHIVE_MAX_BYTES, CONF_CLUSTER_ID};

bool conf_is_reloadable(enum conf_id id)
{
	for (size_t i = 0;
	     i < sizeof(conf_reloadable) / sizeof(*conf_reloadable); i++)
		if (conf_reloadable[i] == id)
			return true;
	return false;
}

/* Copy a field from `now` if it is reloadable. Returns true if the two values
 * differed. */
static bool conf_update(struct conf *c, const struct conf *now, enum conf_id id)
{
	struct tally_errmsg nothing;
	struct tally_buf was = tally_buf(CONF_FILE_MAX);
	struct tally_buf is = tally_buf(CONF_FILE_MAX);
	bool differs;

	conf_text(c, id, &was);
	conf_text(now, id, &is);
	differs = !tally_bytes_eq(tally_buf_bytes(&was), tally_buf_bytes(&is));
	tally_buf_u8(&is, 0);
	if (differs && conf_is_reloadable(id))
		tally_assert(conf_set(c, id, (const char *)is.p,
				 now->source[id], &nothing) == 0);
	tally_buf_fini(&was);
	tally_buf_fini(&is);
	return differs;
}

/* Write the names of the changed fields that are, or are not, reloadable. */
static void conf_update_all(struct conf *c, const struct conf *now,
    bool is_reloadable, struct json_writer *w)
{
	json_array(w, is_reloadable ? "changed" : "needs_restart");
	for (enum conf_id id = 0; id < CONF_FIELDS; id++)
		if (conf_is_reloadable(id) == is_reloadable &&
		    conf_update(c, now, id))
			json_str(w, NULL, conf_fields[id].name);
	json_end(w);
}

int conf_reload(struct conf *c, const struct conf *now, struct tally_buf *out)
{
	struct json_writer w;

	conf_warn_unused(now);
	json_begin(&w, out);
	conf_update_all(c, now, true, &w);
	conf_update_all(c, now, false, &w);
	return json_finish(&w);
}

int conf_change(struct conf *c, const char *name, const char *text,
    struct tally_errmsg *msg)
{
	for (int i = 0; i < CONF_FIELDS; i++) {
		if (strcmp(conf_fields[i].name, name) != 0)
			continue;
		if (!conf_is_reloadable((enum conf_id)i))
			return tally_fail(msg, TALLY_EINVAL,
			    "%s needs a restart: set it in the configuration file",
			    name);
		return conf_set(
		    c, (enum conf_id)i, text, CONF_FROM_REQUEST, msg);
	}
	return tally_fail(
	    msg, TALLY_EINVAL, "unknown field '%s'; see `tally config`", name);
}
