#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""counter.py KEY: add one to a counter and print the result."""
import sys

sys.path.append(sys.path[0] + "/../../../src/python")  # unless it is installed
import tallyfs

print(tallyfs.Client().bump(sys.argv[1]))
