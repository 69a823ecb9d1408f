// SPDX-License-Identifier: Apache-2.0
/* Fuzzes what clients can pass to the logs: any value must give one line of
 * valid JSON, and a traceparent is accepted only in its canonical form. */
#include <config.h>

#include <cjson/cJSON.h>
#include <sodium.h>
#include <stdlib.h>

#include "base/log_recent.h"
#include "base/mem.h"
#include "base/text.h"
#include "daemon/metrics/trace.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { LINE_MAX_BYTES = 16384 };

static void fuzz_record(struct tally_bytes value)
{
	static uint64_t position;
	struct tally_buf line;
	struct log_range range;
	cJSON *record;

	if (!position) {
		log_recent_init();
		tally_log_setup("critical", TALLY_LOG_JSON); /* no output */
	}
	tally_log_to(TALLY_LOG_ACCESS, __FILE__, TALLY_LOG_INFO, "fuzz", "fuzz",
	    F_BYTES("a", value), F_BYTES("b", value), F_END);
	tally_buf_init(&line, LINE_MAX_BYTES);
	range =
	    log_recent_read(TALLY_LOG_ACCESS, &position, LINE_MAX_BYTES, &line);
	position += line.len;
	tally_assert(position == range.end && line.p[--line.len] == '\n');
	tally_assert(tally_utf8_valid(tally_buf_bytes(&line)));
	for (size_t i = 0; i < line.len; i++)
		tally_assert(line.p[i] >= ' ' && line.p[i] != 0x7f);
	record = cJSON_ParseWithLength((const char *)line.p, line.len);
	tally_assert(cJSON_GetArraySize(record) == (value.len ? 7 : 5));
	cJSON_Delete(record);
	tally_buf_fini(&line);
}

static void fuzz_traceparent(struct tally_bytes header)
{
	char hex[2 * TRACE_ID_LEN + 1];
	struct trace_context c;

	if (!trace_parse_parent(header, &c))
		return;
	(void)sodium_bin2hex(hex, sizeof(hex), c.trace_id, TRACE_ID_LEN);
	tally_assert(header.len >= 55 &&
		     memcmp(header.p + 3, hex, sizeof(hex) - 1) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char *levels = tally_memdup(size ? data : (const uint8_t *)"", size);
	struct tally_errmsg msg = {""};

	fuzz_record(tally_bytes(data, size));
	fuzz_traceparent(tally_bytes(data, size));
	if (tally_log_check_levels(levels, &msg))
		tally_assert(strncmp(msg.text, "must ", 5) == 0);
	free(levels);
	return 0;
}
