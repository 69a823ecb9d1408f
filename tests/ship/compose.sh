#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The image runs a single node, and Docker Compose runs three from compose.yaml.
# podman serves the Docker API.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require podman docker-compose curl jq openssl
use_podman

step "without arguments, the image is a healthy node that does not run as root"
podman run --detach --name single --network host tallyfs
eventually podman healthcheck run single
expect 10001 podman exec single id -u
key=$(podman exec single tally key create app)
podman exec single tally set greeting hello
expect '{"data":"hello"}' curl -fsS -H "Authorization: Bearer $key" \
	'http://127.0.0.1:8080/db/api/v1/get?key=greeting'
podman exec single tally backup new first
podman exec single tally drain
expect_status 1 podman healthcheck run single
podman stop single
expect 0 podman inspect --format '{{.State.ExitCode}}' single

step "Compose requires a secret"
cp "$top_srcdir/contrib/container/compose.yaml" "$work"
cd "$work"
export DOCKER_HOST=unix:///run/podman.sock DOCKER_CONFIG=$work/docker
podman system service --time 0 "$DOCKER_HOST" &
wait_for test -S /run/podman.sock
! docker-compose config 2>"$work/err" || fail "no secret is needed"
expect_err 'create .env'

step "three nodes form a cluster"
echo "TALLY_INSTANCE_SECRET=$(openssl rand -hex 32)" >.env
docker-compose up --detach
node() { docker-compose exec -T "tally$1" tally "${@:2}"; }
eventually is_redundant node 1
node 1 set greeting hello
key=$(node 2 key create app)
eventually curl -fsS -H "Authorization: Bearer $key" \
	'http://127.0.0.1:18083/db/api/v1/get?key=greeting'

step "the data outlives the containers"
docker-compose down
docker-compose up --detach
eventually is_redundant node 3
expect hello node 3 get greeting

step "a backup restores to new volumes, and the old ones remain"
node 1 backup create
node 1 backup download latest >tally.backup
node 1 set greeting later
docker() { docker-compose "${@:2}"; }
eval "$(doc_block compose-restore)"
eventually is_redundant node 3
expect hello node 3 get greeting
eventually curl -fsS -H "Authorization: Bearer $key" \
	'http://127.0.0.1:18082/db/api/v1/get?key=greeting'
docker-compose down --volumes
sed -i /^COMPOSE_PROJECT_NAME/d .env
docker-compose up --detach
eventually is_redundant node 3
expect later node 3 get greeting
docker-compose down --volumes
