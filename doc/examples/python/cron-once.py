#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""cron-once.py KEY COMMAND...: run a command unless another host has claimed
KEY. Put the date into KEY, so that each scheduled run has its own."""
import os
import socket
import sys

sys.path.append(sys.path[0] + "/../../../src/python")  # unless it is installed
import tallyfs

key, *command = sys.argv[1:]
try:
    tallyfs.Client().setnx(key, socket.gethostname(), ttl=7 * 24 * 3600)
except tallyfs.Conflict:
    sys.exit(0)
except tallyfs.Error as error:
    sys.exit(f"cron-once: {error}")
os.execvp(command[0], command)
