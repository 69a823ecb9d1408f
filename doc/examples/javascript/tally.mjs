// SPDX-License-Identifier: Apache-2.0
// A minimal client of the HTTP API for Node.js, shared by the recipes. It
// connects to the one address in TALLY_URL, or else to TALLY_SOCKET. TALLY_KEY
// names a file with an API key.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";

const { TALLY_URL, TALLY_SOCKET = "/run/tally/tally.sock", TALLY_KEY } = process.env;

// Return the response to a request, or throw an Error with the API's `code`.
async function request(method, route, body, fence) {
  const url = `${TALLY_URL || "http://tally"}/db/api/v1/${route}`;
  const headers = fence ? { "X-Tally-Fence": fence } : {};
  if (TALLY_KEY) headers.Authorization = `Bearer ${readFileSync(TALLY_KEY, "utf8").trim()}`;
  const options = { method, headers, timeout: 30000, socketPath: TALLY_URL ? undefined : TALLY_SOCKET };
  const pending = (url.startsWith("https:") ? https : http).request(url, options).end(body);
  pending.on("timeout", () => pending.destroy()).on("error", () => {});
  const [response] = await once(pending, "response");
  if (response.statusCode < 300) return response;
  const { error, code } = await json(response);
  throw Object.assign(new Error(error), { code });
}

function query(route, args) {
  return `${route}?${Object.entries(args).map(([k, v]) => `${k}=${encodeURIComponent(v)}`).join("&")}`;
}

export async function post(route, args, fence) {
  return json(await request("POST", route, JSON.stringify(args), fence));
}

export async function get(route, args) {
  return json(await request("GET", query(route, args)));
}

// Yield the JSON objects of a stream.
export async function* lines(route, args) {
  const input = await request("GET", query(route, args));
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
