/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h for the history. Only that file includes this one. */
// clang-format off

#undef SECTION
#define SECTION "History"

/* --- Finding changes */

/* --- Undoing changes */

/* --- Limits, exclusions and purging */
