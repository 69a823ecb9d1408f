# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# The chores and mishaps of a year.
year=(audit)
live() { "$@"; }
