// SPDX-License-Identifier: Apache-2.0
// Requests to the node that served the page; see doc/API.md.

import {visible} from './dom.js';

export const V1 = 'db/api/v1/';

// The key is sent as a header and never as a cookie, so other sites cannot use it.
export const credentials = {
  get key() { return sessionStorage.getItem('tally.key'); },
  set key(value) {
    if (value === null) sessionStorage.removeItem('tally.key');
    else sessionStorage.setItem('tally.key', value);
  },
};

// Resolve to the response's text. The error of a failure has the HTTP status,
// which is 0 without a response, and the TALLY_E* code.
export async function text(route, {body, timeoutMs = 15000} = {}) {
  let response, content;
  try {
    response = await fetch('../' + route, {
      method: body ? 'POST' : 'GET',
      body: body && JSON.stringify(body),
      headers: credentials.key ? {Authorization: 'Bearer ' + credentials.key} : {},
      cache: 'no-store',
      signal: AbortSignal.timeout(timeoutMs),
    });
    content = await response.text();
  } catch {
    throw Object.assign(new Error('The node is not responding.'), {status: 0});
  }
  if (response.ok) return content;
  let error = {};
  try {
    error = JSON.parse(content);
  } catch {
    // A proxy has sent its own page.
  }
  const message = error.error ?? `the request failed with status ${response.status}`;
  throw Object.assign(new Error(message[0].toUpperCase() + message.slice(1) + '.'),
    {status: response.status, code: error.code});
}

export const json = async (route, options) => JSON.parse(await text(route, options));

// Return the bytes of a member that the daemon sends as NAME or NAME_base64.
export function member(object, name) {
  const encoded = object[name + '_base64'];
  return encoded === undefined ? new TextEncoder().encode(object[name] ?? '')
    : Uint8Array.from(atob(encoded), c => c.charCodeAt(0));
}

// Paths are arbitrary bytes, so the page holds them percent-encoded.
export const encodePath = bytes => Array.from(bytes, b => /[\w.~/-]/.test(String.fromCharCode(b))
  ? String.fromCharCode(b) : '%' + b.toString(16).padStart(2, '0')).join('');

export function showPath(path) {
  try {
    return visible(decodeURIComponent(path));
  } catch {
    return path; // not UTF-8
  }
}
