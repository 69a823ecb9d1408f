# Simulated clusters.
check_PROGRAMS += tests/sim/test_sim
tests_sim_test_sim_SOURCES = tests/sim/sim.c tests/sim/sim.h tests/sim/sim_client.c tests/sim/sim_node.c \
	tests/sim/sim_priv.h tests/sim/simio.c tests/sim/simio.h tests/sim/test_sim.c
