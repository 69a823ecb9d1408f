#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# counter.sh KEY: add one to a counter and print the result.
exec tally bump -- "${1:?usage: counter.sh KEY}"
