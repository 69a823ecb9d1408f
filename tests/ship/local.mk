# Run by `contrib/check ship`, after tests/ship/prepare.
ship_tests = \
	tests/ship/certificates.sh \
	tests/ship/cluster.sh \
	tests/ship/compose.sh \
	tests/ship/dm_crypt.sh \
	tests/ship/interrupted.sh \
	tests/ship/kubernetes.sh \
	tests/ship/lintian.sh \
	tests/ship/migration.sh \
	tests/ship/production.sh \
	tests/ship/reboot.sh \
	tests/ship/runbook.sh \
	tests/ship/service.sh \
	tests/ship/setup.sh \
	tests/ship/small.sh \
	$(END)
EXTRA_DIST += $(ship_tests) tests/ship/dm_crypt.py tests/ship/fleet.sh \
	tests/ship/lib.sh tests/ship/pod.py tests/ship/prepare tests/ship/site.sh \
	tests/ship/site/build.sh tests/ship/site/checks.sh tests/ship/site/job.sh \
	tests/ship/site/service.py tests/ship/site/year.sh
