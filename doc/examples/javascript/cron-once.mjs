#!/usr/bin/env node
// SPDX-License-Identifier: Apache-2.0
// cron-once.mjs KEY COMMAND...: run a command unless another host has claimed
// KEY. Put the date into KEY, so that each scheduled run has its own.
import { spawnSync } from "node:child_process";
import { hostname } from "node:os";
import { post } from "./tally.mjs";

const [key, command, ...args] = process.argv.slice(2);
try {
  await post("setnx", { key, value: hostname(), ttl: 7 * 24 * 3600 });
} catch (error) {
  if (error.code === "TALLY_EEXIST") process.exit(0);
  throw error;
}
const { status, error } = spawnSync(command, args, { stdio: "inherit" });
if (error) throw error;
process.exit(status ?? 1);
