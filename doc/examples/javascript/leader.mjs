#!/usr/bin/env node
// SPDX-License-Identifier: Apache-2.0
// leader.mjs NAME ID: wait to become the leader, publish ID in the key NAME, and
// lead until the lease is lost.
import { setTimeout as sleep } from "node:timers/promises";
import { acquire, post } from "./tally.mjs";

const LEASE_S = 9;
const [name, id] = process.argv.slice(2);
const { session, fence } = await acquire(name, LEASE_S);
const watchdog = setTimeout(() => process.exit(1), (LEASE_S - 1) * 1000); // if a renewal hangs
await post("set", { key: name, value: id }, fence);
for (;;) {
  await sleep((LEASE_S / 3) * 1000); // the leader's work goes here
  await post("lock/renew", { session }); // throws if the lease is lost
  watchdog.refresh();
}
