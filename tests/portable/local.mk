# Run by `contrib/check portable`.
portable_tests = \
	tests/portable/arm64.sh \
	tests/portable/clients.sh \
	tests/portable/install.sh \
	tests/portable/musl.sh \
	tests/portable/setup.sh \
	tests/portable/source.sh \
	tests/portable/tarball.sh \
	$(END)
EXTRA_DIST += $(portable_tests) tests/portable/aio.c tests/portable/lib.sh
