dist_man_MANS = %D%/man/tallyd.8 %D%/man/tally.yaml.5
EXTRA_DIST += %D%/ARCHITECTURE.md %D%/dev/ARCHITECTURE.md %D%/SEMANTICS.md %D%/dev/TESTING.md
EXTRA_DIST += %D%/API.md %D%/openapi.json %D%/BENCHMARKS.md %D%/dev/CONTRIBUTING.md
dist_man_MANS += %D%/man/tally.1 %D%/man/libtally.3
EXTRA_DIST += %D%/examples
EXTRA_DIST += %D%/dev/FORMAT.md %D%/HISTORY.md %D%/RECOVERY.md
EXTRA_DIST += %D%/LOGGING.md
EXTRA_DIST += %D%/FLEET.md
EXTRA_DIST += %D%/MONITORING.md %D%/OPERATIONS.md %D%/ui.png
EXTRA_DIST += %D%/SECURITY.md
dist_man_MANS += %D%/man/tallyfs.8 %D%/man/tallyd-setup.8
EXTRA_DIST += %D%/INSTALL.md
EXTRA_DIST += %D%/SCALING.md %D%/bench-cluster.png

# Regenerate openapi.json and the reference in API.md from the operation table.
api-docs: tests/lint/op_dump
	tests/lint/op_dump | $(top_srcdir)/contrib/dev/api-docs $(srcdir)/%D%
.PHONY: api-docs
