dist_check_SCRIPTS += %D%/test_frozen.py %D%/test_migration.py
# These run only in `contrib/check upgrade`. They build earlier releases.
upgrade_tests = %D%/test_format_13.py %D%/test_previous.py %D%/test_rolling.py
EXTRA_DIST += $(upgrade_tests) %D%/build-commit %D%/freeze.py %D%/frozen.py \
	%D%/library_client.py %D%/previous-release %D%/releases.py
if HAVE_CHECK
check_tools += %D%/append_workload %D%/replay_fixture
endif

# Add the fixture of this version to tests/data/frozen.
.PHONY: freeze
freeze: all-am built-sources %D%/append_workload tests/fault/inject.so
	$(srcdir)/tests/lib/pytest -s $(srcdir)/%D%/freeze.py
