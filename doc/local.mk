dist_man_MANS = %D%/man/libtally.3 %D%/man/tally.1 %D%/man/tally-client.conf.5 %D%/man/tallyfs.8
if ENABLE_SERVER
dist_man_MANS += %D%/man/tally.yaml.5 %D%/man/tallyd.8 %D%/man/tallyd-setup.8
endif
if ENABLE_FS
dist_man_MANS += %D%/man/tallyfs-setup.8
endif

dist_doc_DATA = \
	COPYING \
	ChangeLog \
	README \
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
	%D%/openapi.json \
	%D%/ui.png

doc_directories = dev examples
EXTRA_DIST += %D%/dev %D%/examples
list_doc_files = cd $(srcdir)/%D% && find $(doc_directories) -type f ! -name '*~' ! -name '*.pyc'
install-data-local:
	@echo " cp -R $(doc_directories) '$(DESTDIR)$(docdir)'"
	@($(list_doc_files)) | while read -r file; do \
		mode=644; [ ! -x "$(srcdir)/%D%/$$file" ] || mode=755; \
		$(MKDIR_P) "$(DESTDIR)$(docdir)/$${file%/*}" && \
		$(INSTALL) -m $$mode "$(srcdir)/%D%/$$file" "$(DESTDIR)$(docdir)/$$file" || exit; \
	done
uninstall-local: uninstall-doc-files
uninstall-doc-files:
	($(list_doc_files)) | while read -r file; do rm -f "$(DESTDIR)$(docdir)/$$file" || exit; done
.PHONY: uninstall-doc-files

# Regenerate openapi.json and API-REFERENCE.md from the operation table.
api-docs: tests/lint/op_dump
	tests/lint/op_dump | $(top_srcdir)/contrib/dev/api-docs $(srcdir)/%D%
.PHONY: api-docs
