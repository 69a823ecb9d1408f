# What `contrib/check kernel` runs on Linux 6.1: the tests whose results depend
# most on the kernel's caches, locks and handling of a crashed worker.
kernel_tests = \
	tests/fs/permissions.sh::test_root_does_not_follow_a_members_link_in_a_top_directory \
	tests/fs/poison.sh \
	tests/fs/test_close_to_open.py \
	tests/fs/test_commands.py \
	tests/fs/test_exclusive.py \
	tests/fs/test_kernel_names.py \
	tests/fs/test_mappings.py \
	tests/fs/test_matrix_changes.py::test_read_is_atomic_during_local_overwrites \
	tests/fs/test_matrix_changes.py::test_readers_get_the_old_value_until_the_first_write \
	tests/fs/test_replaced.py \
	tests/fs/test_size.py \
	tests/fs/test_survive.py \
	tests/fs/test_unlink_open.py \
	tests/fs/test_values.py \
	$(END)
EXTRA_DIST += %D%/init %D%/vm
