// SPDX-License-Identifier: Apache-2.0
// A minimal client of the HTTP API for Node.js, shared by the recipes.
// settings.mjs finds the cluster. TALLY_FENCE is as in tally(1).
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { addresses, apiKey, ca, tenant } from "./settings.mjs";

const RETRY_MS = 30000;
let current = 0; // the index of the address to try first
let cluster; // its id, so that a node of another cluster refuses our requests

// Return the response of one node, or throw an Error with the API's `code`.
async function send(address, route, body, options) {
  const socketPath = address.includes("://") ? undefined : address;
  const url = `${socketPath ? "http://tally" : address}/db/api/v1/${route}`;
  const pending = (url.startsWith("https:") ? https : http).request(url, { ...options, socketPath });
  pending.on("timeout", () => pending.destroy()).on("error", () => {});
  const [response] = await once(pending.end(body), "response");
  if (response.statusCode < 300) {
    cluster ??= response.headers["x-tally-cluster"];
    return response;
  }
  const { error, code } = await json(response).catch(() => ({ error: response.statusMessage }));
  const isFinal = "x-tally-final" in response.headers;
  throw Object.assign(new Error(error), { code, status: response.statusCode, isFinal });
}

const isUnreachable = (error) => ["connect", "getaddrinfo"].includes(error.syscall);
const isUnavailable = (error) => isUnreachable(error) || [429, 503].includes(error.status);
const isUnanswered = (error) =>
  ["ECONNRESET", "EPIPE", "ETIMEDOUT"].includes(error.code) || [502, 504].includes(error.status);

// Try the nodes in turn for RETRY_MS, and return what `read` makes of the
// response. `waitMs` is how long a healthy node may remain silent. All attempts
// of a write have the same idempotency key, so it is applied at most once. If
// it may have been applied, the error's code is TALLY_EUNKNOWN.
async function request(method, route, { body, fence, waitMs = 0, read = json }) {
  const headers = fence ? { "X-Tally-Fence": fence } : {};
  const key = await apiKey();
  if (key) headers.Authorization = `Bearer ${key}`;
  if (tenant) headers["X-Tally-Tenant"] = tenant;
  if (cluster) headers["X-Tally-Cluster"] = cluster;
  if (method === "POST") headers["Idempotency-Key"] = randomUUID();
  const deadline = performance.now() + waitMs + RETRY_MS;
  let mayBeApplied = false;
  for (let attempt = 1; ; attempt++) {
    const index = current;
    // Leave a hung node quickly, but give a slow cluster more time in each round.
    const timeout = waitMs + Math.min(2000 * Math.ceil(attempt / addresses.length), 10000);
    try {
      return await read(await send(addresses[index], route, body, { method, headers, timeout, ca }));
    } catch (error) {
      mayBeApplied ||= method === "POST" && isUnanswered(error);
      const isTemporary = isUnavailable(error) || isUnanswered(error);
      if (!isTemporary || performance.now() > deadline) {
        // Only the result of the write itself settles the matter.
        if (!mayBeApplied || error.isFinal) throw error;
        throw Object.assign(new Error("outcome unknown", { cause: error }), { code: "TALLY_EUNKNOWN" });
      }
    }
    current = (index + 1) % addresses.length;
    await sleep(Math.random() * Math.min(50 * attempt, 500));
  }
}

function query(route, args) {
  return `${route}?${new URLSearchParams(args)}`;
}

export async function post(route, args, fence) {
  if (!route.startsWith("lock/")) fence ??= process.env.TALLY_FENCE;
  return request("POST", route, { body: JSON.stringify(args), fence });
}

export async function get(route, args) {
  return request("GET", query(route, args), { waitMs: args?.timeout_ms });
}

// Yield the JSON objects of a stream.
export async function* lines(route, args) {
  const input = await request("GET", query(route, args), { waitMs: 20000, read: (response) => response });
  try {
    for await (const line of createInterface({ input })) yield JSON.parse(line);
  } finally {
    input.destroy();
  }
}

// Wait in line for a lock. Return its session, and a fence for writes.
export async function acquire(key, ttl) {
  const { session } = await post("lock/open", { ttl });
  for (let seen = 0; ; ) {
    const lock = await post("lock/acquire", { key, session, wait: true });
    if (!lock.granted) ({ seen } = await get("lock/wait", { session, seen, timeout_ms: ttl * 300 }));
    await post("lock/renew", { session });
    if (lock.granted) return { session, fence: `${session}:${lock.ino}:${lock.fence}` };
  }
}
