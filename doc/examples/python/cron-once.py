#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""cron-once.py KEY COMMAND...: run a command unless another host has claimed
KEY. Put the date into KEY, so that each scheduled run has its own."""
import os
import socket
import sys

import tally

key, *command = sys.argv[1:]
try:
    tally.post("setnx", key=key, value=socket.gethostname(), ttl=7 * 24 * 3600)
except tally.Error as error:
    sys.exit(0 if error.code == "TALLY_EEXIST" else f"cron-once: {error}")
os.execvp(command[0], command)
