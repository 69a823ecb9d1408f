python_moduledir = $(pythondir)/tallyfs
dist_python_module_DATA = %D%/tallyfs/__init__.py %D%/tallyfs/_mounts.py \
	%D%/tallyfs/py.typed
EXTRA_DIST += %D%/pyproject.toml

# Python would import even an empty directory.
uninstall-local: uninstall-python-module
uninstall-python-module: uninstall-dist_python_moduleDATA
	rm -rf '$(DESTDIR)$(python_moduledir)/__pycache__'
	rmdir '$(DESTDIR)$(python_moduledir)' 2>/dev/null || :
.PHONY: uninstall-python-module
