#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""reload.py KEY: print a setting, and print it again whenever it changes."""
import http.client
import sys
import time

import tally

key, current = sys.argv[1], None
while True:
    try:
        # With `progress`, the first line arrives as soon as the watch is
        # established, so no change can fall between the first read and the watch.
        for _ in tally.lines("watch", prefix=key, progress=10000):
            value = tally.get("get", key=key)["data"]
            if value != current:
                print(value, flush=True)  # apply the setting here
            current = value
    except (OSError, http.client.HTTPException, tally.Error) as error:
        print("reload:", error, file=sys.stderr)
    time.sleep(1)
