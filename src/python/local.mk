EXTRA_DIST += %D%/pyproject.toml %D%/tallyfs/__init__.py %D%/tallyfs/py.typed
