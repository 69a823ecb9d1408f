# SPDX-License-Identifier: Apache-2.0
# Three nodes on one host. Build the image (see Containerfile), then run in this
# directory:
#
#   (umask 077 && echo "TALLY_INSTANCE_SECRET=$(openssl rand -hex 32)" >.env)
#   docker compose up -d
#   docker compose exec tally1 tally status
name: tallyfs

x-node: &node
  image: ${TALLYFS_IMAGE:-tallyfs}
  restart: unless-stopped
  stop_grace_period: 60s
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  environment:
    TALLY_INSTANCE_SECRET: ${TALLY_INSTANCE_SECRET:?create .env as shown in compose.yaml}
    TALLY_BOOTSTRAP_EXPECT: "3"
    TALLY_JOIN: tally1:8082,tally2:8082,tally3:8082

services:
  tally1:
    <<: *node
    command: [--name, tally1, --advertise, "tally1:8082"]
    ports: ["127.0.0.1:18081:8080"]
    volumes: ["data1:/var/lib/tally", "backups1:/var/backups/tally"]
  tally2:
    <<: *node
    command: [--name, tally2, --advertise, "tally2:8082"]
    ports: ["127.0.0.1:18082:8080"]
    volumes: ["data2:/var/lib/tally", "backups2:/var/backups/tally"]
  tally3:
    <<: *node
    command: [--name, tally3, --advertise, "tally3:8082"]
    ports: ["127.0.0.1:18083:8080"]
    volumes: ["data3:/var/lib/tally", "backups3:/var/backups/tally"]

volumes:
  data1:
  data2:
  data3:
  backups1:
  backups2:
  backups3:
