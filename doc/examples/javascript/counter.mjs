#!/usr/bin/env node
// SPDX-License-Identifier: Apache-2.0
// counter.mjs KEY: add one to a counter and print the result.
import { post } from "./tally.mjs";

console.log((await post("bump", { key: process.argv[2], value: 1 })).data);
