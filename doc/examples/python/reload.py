#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""reload.py KEY: print a setting, and print it again whenever it changes."""
import contextlib
import sys

sys.path.append(sys.path[0] + "/../../../src/python")  # unless it is installed
import tallyfs

key, current = sys.argv[1], None
db = tallyfs.Client(timeout=float("inf"))
while True:
    with contextlib.suppress(tallyfs.Gap, tallyfs.RolledBack):
        changes = db.watch(key)  # before the first read, so that no change is missed
        while True:
            value = db.get(key)
            if value is not None and value != current:
                print(value.decode(), flush=True)  # apply the setting here
            current = value
            next(changes)
