#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""counter.py KEY: add one to a counter and print the result."""
import sys

import tally

print(tally.post("bump", key=sys.argv[1], value=1)["data"])
