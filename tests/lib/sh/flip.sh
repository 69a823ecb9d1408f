# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# Corrupting files in place.

# flip TEXT FILE...: change one bit after every occurrence of TEXT.
flip() {
	python3 - "$@" <<'EOF'
import os, re, sys
count = 0
for path in sys.argv[2:]:
    with open(path, "r+b") as f:
        data = f.read()
        for m in re.finditer(sys.argv[1].encode(), data):
            count += os.pwrite(f.fileno(), bytes([data[m.end()] ^ 8]), m.end())
sys.exit(not count)
EOF
}
