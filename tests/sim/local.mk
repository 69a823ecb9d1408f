# Simulated clusters. They call a function that the shared libraft does not export.
if STATIC_RAFT
check_PROGRAMS += tests/sim/test_sim
endif
tests_sim_test_sim_SOURCES = tests/sim/sim.c tests/sim/sim.h tests/sim/sim_client.c tests/sim/sim_node.c \
	tests/sim/sim_priv.h tests/sim/simio.c tests/sim/simio.h tests/sim/test_sim.c

# The backup repository's writers and collectors, on a simulated object store.
check_PROGRAMS += tests/sim/test_repo
tests_sim_test_repo_SOURCES = tests/sim/bucket.c tests/sim/bucket.h tests/sim/test_repo.c
