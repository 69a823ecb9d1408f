dist_man_MANS = %D%/man/libtally.3 %D%/man/tally.1 %D%/man/tally-client.conf.5 %D%/man/tallyfs.8
if ENABLE_SERVER
dist_man_MANS += %D%/man/tally.yaml.5 %D%/man/tallyd.8 %D%/man/tallyd-setup.8
endif
if ENABLE_FS
dist_man_MANS += %D%/man/tallyfs-setup.8
endif

EXTRA_DIST += \
	%D%/API-REFERENCE.md \
	%D%/API.md \
	%D%/APPENDIX.md \
	%D%/BENCHMARKS.md \
	%D%/COMPARISON.md \
	%D%/CONCEPTS.md \
	%D%/FLEET.md \
	%D%/HISTORY.md \
	%D%/INSTALL.md \
	%D%/LIMITS.md \
	%D%/LOGGING.md \
	%D%/MIGRATION.md \
	%D%/MONITORING.md \
	%D%/OPERATIONS.md \
	%D%/README.md \
	%D%/RECOVERY.md \
	%D%/S3.md \
	%D%/SCALING.md \
	%D%/SCRIPTING.md \
	%D%/SECURITY.md \
	%D%/SEMANTICS.md \
	%D%/TUTORIAL.md \
	%D%/benchmarks.svg \
	%D%/dev \
	%D%/examples \
	%D%/openapi.json \
	%D%/ui.png

# Regenerate openapi.json and API-REFERENCE.md from the operation table.
api-docs: tests/lint/op_dump
	tests/lint/op_dump | $(top_srcdir)/contrib/dev/api-docs $(srcdir)/%D%
.PHONY: api-docs
