#!/usr/bin/env node
// SPDX-License-Identifier: Apache-2.0
// leader.mjs NAME ID: wait to become the leader, publish ID in the key NAME, and
// lead until the lease is lost.
import { setTimeout as sleep } from "node:timers/promises";
import { acquire, post } from "./tally.mjs";

const LEASE_S = 15;
const [name, id] = process.argv.slice(2);
const { session, fence } = await acquire(name, LEASE_S);
await post("set", { key: name, value: id }, fence);
for (let watchdog; ; ) {
  // The lease counts from the first attempt to renew it, however long that takes.
  const expires = performance.now() + LEASE_S * 1000;
  await post("lock/renew", { session }, fence); // throws if the lock is lost
  clearTimeout(watchdog);
  watchdog = setTimeout(() => process.exit(1), expires - performance.now());
  await sleep(2000); // the leader's work goes here
}
