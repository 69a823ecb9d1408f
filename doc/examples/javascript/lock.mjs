#!/usr/bin/env node
// SPDX-License-Identifier: Apache-2.0
// lock.mjs NAME KEY: take a lock, and store a line of input in KEY unless the
// lock was lost in the meantime.
import { once } from "node:events";
import { createInterface } from "node:readline";
import { acquire, post } from "./tally.mjs";

const [name, key] = process.argv.slice(2);
const { session, fence } = await acquire(name, 60);
console.log("fencing number", fence.split(":").pop());
const input = createInterface({ input: process.stdin });
try {
  const [value] = await once(input, "line"); // may outlast the lease
  await post("set", { key, value }, fence);
} finally {
  process.stdin.destroy();
  await post("lock/release", { session });
}
