#!/usr/bin/env node
// SPDX-License-Identifier: Apache-2.0
// reload.mjs KEY: print a setting, and print it again whenever it changes.
import { setTimeout as sleep } from "node:timers/promises";
import { get, lines } from "./tally.mjs";

const key = process.argv[2];
for (let current; ; await sleep(1000)) {
  try {
    // With `progress`, the first line arrives as soon as the watch is
    // established, so no change can fall between the first read and the watch.
    for await (const _ of lines("watch", { prefix: key, progress: 10000 })) {
      const { data } = await get("get", { key });
      if (data !== current) console.log(data); // apply the setting here
      current = data;
    }
  } catch (error) {
    console.error("reload:", error.message);
  }
}
