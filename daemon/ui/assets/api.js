// SPDX-License-Identifier: Apache-2.0
// Requests to the node that served the page; see doc/API.md.

import {h, sentence, visible} from './dom.js';

export const V1 = 'db/api/v1/';

const RETRY_MS = 500;
const RETRY_FOR_MS = 20000;
const TRANSIENT = ['TALLY_ENOQUORUM', 'TALLY_EAGAIN', 'TALLY_EUNKNOWN'];

// The key is sent as a header and never as a cookie, so other sites cannot use it.
export const credentials = {
  get key() { return sessionStorage.getItem('tally.key'); },
  set key(value) {
    if (value === null) sessionStorage.removeItem('tally.key');
    else sessionStorage.setItem('tally.key', value);
  },
};

// For requests that read backups or the history, or transfer whole files.
export const SLOW = {timeoutMs: 86400000};

async function send(route, {body, method, headers, tenant, as = 'text', timeoutMs = 30000}) {
  const isRaw = body instanceof Blob;
  let response, content;
  try {
    response = await fetch('../' + route, {
      method,
      body: isRaw ? body : body && JSON.stringify(body),
      headers: {...headers, ...credentials.key && {Authorization: 'Bearer ' + credentials.key},
        ...tenant && {'X-Tally-Tenant': tenant}, ...isRaw && {'Content-Type': 'application/octet-stream'}},
      cache: 'no-store',
      signal: AbortSignal.timeout(timeoutMs),
    });
    content = await response[response.ok ? as : 'text']();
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
  throw Object.assign(new Error(sentence(error.error ?? `the request failed with status ${response.status}`)),
    {status: response.status, code: error.code, isFinal: response.headers.has('X-Tally-Final')});
}

// Whether a write that has failed like this may have been applied. A proxy's error has no code.
const leavesDoubt = ({status, code}) => status === 0 || code === 'TALLY_EUNKNOWN' || status >= 500 && !code;

// The text of status 503 would claim that the write was not applied.
const unknownOutcome = ({status, message}) => Object.assign(new Error(
  'The change may have been applied, or may still be; check before you repeat it. ' +
  (status === 503 ? 'The cluster is unavailable.' : `Last attempt: ${message}`)), {code: 'TALLY_EUNKNOWN'});

// Resolve to the response's body, as text or in the form options.as ("blob"). A body
// makes the request a POST; it is sent as JSON unless it is a Blob. The error of a
// failure has the HTTP status, which is 0 without a response, and the TALLY_E* code.
//
// Unless it is polled anyway, the request is repeated during an election. Its
// idempotency key makes that safe. Once an attempt may have been applied, any failure
// but the write's own result has the code TALLY_EUNKNOWN, and no status.
export async function request(route, {isPolled, ...options} = {}) {
  const method = options.method ?? (options.body ? 'POST' : 'GET'), deadline = Date.now() + RETRY_FOR_MS;
  const headers = {...options.headers, ...method !== 'GET' && {'Idempotency-Key': crypto.getRandomValues(new Uint32Array(4)).join('-')}};
  let mayBeApplied = false;
  for (;;) {
    try {
      return await send(route, {...options, method, headers});
    } catch (error) {
      mayBeApplied ||= method !== 'GET' && leavesDoubt(error);
      if (isPolled || !TRANSIENT.includes(error.code) || Date.now() > deadline)
        throw mayBeApplied && !error.isFinal ? unknownOutcome(error) : error;
    }
    await new Promise(resolve => setTimeout(resolve, RETRY_MS));
  }
}

export const json = async (route, options) => JSON.parse(await request(route, options));

// For catch: turn an error with this code into undefined.
export const ignoring = code => error => error.code === code ? undefined : Promise.reject(error);

// Build a query from values that are already percent-encoded, omitting empty ones.
export const query = values => Object.entries(values).filter(([, value]) => value || value === 0)
  .map(([name, value]) => `${name}=${value}`).join('&');

// Offer a Blob as a file. A plain link to the API would lack the API key.
export function save(name, blob) {
  const href = URL.createObjectURL(blob.slice(0, blob.size, 'application/octet-stream'));
  h('a', {href, download: name}).click();
  setTimeout(URL.revokeObjectURL, 60000, href);
}

// Return the bytes of a member that the daemon sends as NAME or NAME_base64.
export function member(object, name) {
  const encoded = object[name + '_base64'];
  return encoded === undefined ? new TextEncoder().encode(object[name] ?? '')
    : Uint8Array.from(atob(encoded), c => c.charCodeAt(0));
}

// Paths are arbitrary bytes, so the page holds them percent-encoded.
export const encodePath = bytes => Array.from(bytes, b => /[\w.~/-]/.test(String.fromCharCode(b))
  ? String.fromCharCode(b) : '%' + b.toString(16).padStart(2, '0')).join('');

export const encodeText = text => encodePath(new TextEncoder().encode(text));

export const pathOf = (object, name) => encodePath(member(object, name));

export const trimPath = path => path.replace(/^\/+|\/+$/g, '');

export const joinPath = (dir, name) => dir ? `${dir}/${name}` : name;

export const parentOf = path => path.replace(/\/?[^/]*$/, '');

export const keyLink = (space, dir, key) => '#/keys?' + query({space, dir, key});

// Undo encodeText, for the value of an input.
export const decodeText = (text = '') => new URLSearchParams('v=' + text).get('v');

export function showPath(path) {
  try {
    return visible(decodeURIComponent(path));
  } catch {
    return path; // not UTF-8
  }
}
