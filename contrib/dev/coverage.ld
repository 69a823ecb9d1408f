/* SPDX-License-Identifier: Apache-2.0 */
/* Gives gcov's counters pages of their own; see coverage_counters.c. */
SECTIONS
{
	.coverage ALIGN(CONSTANT(MAXPAGESIZE)) : {
		coverage_start = .;
		*(.bss.__gcov0.*)
		. = ALIGN(CONSTANT(MAXPAGESIZE));
		coverage_end = .;
	}
	coverage_build_id = ADDR(.note.gnu.build-id) + 16;
}
INSERT BEFORE .bss;
