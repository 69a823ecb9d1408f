# `make check` replays the corpus in tests/data/fuzz and mutations of it (replay.c
# provides main). With --enable-fuzz (CC=clang-22) the targets are libFuzzer programs
# instead; run them by hand on a copy of the corpus.
if FUZZ
noinst_PROGRAMS += $(fuzz_targets)
fuzz_ldadd = $(FUZZ_FLAGS) $(LDADD)
else
check_PROGRAMS += $(fuzz_targets)
check_LIBRARIES += libreplay.a
libreplay_a_SOURCES = tests/fuzz/replay.c
fuzz_ldadd = libreplay.a $(LDADD)
endif
fuzz_targets =
fuzz_targets += tests/fuzz/fuzz_apply
tests_fuzz_fuzz_apply_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_backup
tests_fuzz_fuzz_backup_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_client_conf
tests_fuzz_fuzz_client_conf_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_cmd
tests_fuzz_fuzz_cmd_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_conf
tests_fuzz_fuzz_conf_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_dump
tests_fuzz_fuzz_dump_LDADD = libcli.a $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_entry
tests_fuzz_fuzz_entry_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_rollout
tests_fuzz_fuzz_rollout_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_keyring
tests_fuzz_fuzz_keyring_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_peer_stream
tests_fuzz_fuzz_peer_stream_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_http
tests_fuzz_fuzz_http_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_json
tests_fuzz_fuzz_json_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_key
tests_fuzz_fuzz_key_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_log
tests_fuzz_fuzz_log_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_msg
tests_fuzz_fuzz_msg_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_multipart
tests_fuzz_fuzz_multipart_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_raftdir
tests_fuzz_fuzz_raftdir_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_repo
tests_fuzz_fuzz_repo_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_response
tests_fuzz_fuzz_response_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_s3_xml
tests_fuzz_fuzz_s3_xml_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_trend
tests_fuzz_fuzz_trend_LDADD = $(fuzz_ldadd)
fuzz_targets += tests/fuzz/fuzz_ws
tests_fuzz_fuzz_ws_LDADD = $(fuzz_ldadd)
