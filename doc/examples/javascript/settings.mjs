// SPDX-License-Identifier: Apache-2.0
// Finds the cluster, and the API key, CA and tenant for it, by the rules of
// tally-client.conf(5).
import { execFile } from "node:child_process";
import { existsSync, lstatSync, readFileSync, statSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { promisify } from "node:util";

const { env } = process;
const HOST_FILE = "/etc/tally/client.conf";
const SYSTEM_SOCKET = "/run/tally/tally.sock";
const RENEW_MS = 60000; // a credential is valid for five minutes

function fail(message) {
  throw new Error(message);
}

// Return what `action` does, or undefined if it fails with one of `codes`.
function unless(codes, action) {
  try {
    return action();
  } catch (error) {
    if (!codes.includes(error.code)) throw error;
  }
}

// --- client.conf

const ABSENT = ["ENOENT", "ENOTDIR", "EACCES"];
const hasTrustedOwner = ({ uid }) => uid === 0 || uid === process.geteuid();

function ownFile() {
  const isXdg = env.XDG_CONFIG_HOME?.startsWith("/");
  const directory = isXdg ? env.XDG_CONFIG_HOME : env.HOME;
  const status = directory?.startsWith("/") && unless(ABSENT, () => statSync(directory));
  // sudo may retain another user's variables, and any user can plant a file in /tmp.
  if (!status || !hasTrustedOwner(status) || status.mode & 0o002) return undefined;
  return `${directory}${isXdg ? "" : "/.config"}/tally/client.conf`;
}

const ASSIGNMENT =
  /^(?:export\s+)?TALLY_(URL|SOCKET|KEY|CA|TENANT)\s*=\s*(?:'([^']*)'|"([^"$`\\]*)"|(?!#)([^\s"'$`\\]*)|(?<=\s))\s*(?:(?<=[\s"'])#.*)?$/;
const VALUES = {
  URL: /^https?:\/\//,
  SOCKET: /^(unix:)?\/[^,]*(,(unix:)?\/[^,]*)*$/,
  KEY: /^\//,
  CA: /^(\/|$)/,
  TENANT: /^[^/]+$/,
};

// Return the variables of the user's file, or else the host's, without their prefix.
function readConf() {
  const path = [ownFile(), HOST_FILE].find((name) => name && unless(ABSENT, () => lstatSync(name)));
  const conf = {};
  if (!path) return conf;
  if (path !== HOST_FILE && !hasTrustedOwner(statSync(path))) fail(`${path} belongs to another user`);
  for (const [index, line] of readFileSync(path, "utf8").split("\n").entries()) {
    if (/^\s*([#;]|$)/.test(line)) continue;
    const [, name, ...forms] = ASSIGNMENT.exec(line.trim()) ?? [];
    const value = forms.join("");
    // The message does not quote the line, which may contain a secret.
    if (!VALUES[name]?.test(value)) fail(`${path}:${index + 1}: invalid line; see tally-client.conf(5)`);
    conf[name] = value;
  }
  if (!conf.URL && !conf.SOCKET && (conf.KEY || conf.CA || conf.TENANT)) {
    fail(`${path} needs TALLY_URL or TALLY_SOCKET`);
  }
  return conf;
}

// --- Addresses

// Return each address of a list as SCHEME://HOST:PORT, or as the path of a socket.
function parseAddresses(list) {
  let scheme; // an address without one has that of its predecessor
  return (list ? list.split(",") : []).map((word) => {
    if (/tally_[\w-]{32}/.test(word)) fail("an address cannot contain an API key");
    if (scheme && !word.includes("/")) word = `${scheme}://${word}`;
    const url = /^(https?):\/\/(\[.+\]|[^\s:/@?[]+)(?::(\d+))?\/?$/.exec(word);
    scheme = url?.[1];
    if (url) return `${scheme}://${url[2].toLowerCase()}:${Number(url[3] ?? 8080)}`;
    if (/^$|^(?!unix:)[^/]*:/.test(word)) fail("expected https://HOST:PORT, or the path of a socket");
    return word.replace(/^unix:/, "");
  });
}

// The socket of the user's own daemon, unless only the system's exists.
function defaultSocket() {
  if (!env.XDG_RUNTIME_DIR || process.geteuid() === 0) return SYSTEM_SOCKET;
  const own = `${env.XDG_RUNTIME_DIR}/tally/tally.sock`;
  return existsSync(own) || !existsSync(SYSTEM_SOCKET) ? own : SYSTEM_SOCKET;
}

// --- Precedence

// An empty variable is probably a mistake, and the default may be another cluster or tenant.
function variable(name) {
  return env[name] === "" ? fail(`${name} is empty; give a value, or unset it`) : env[name];
}

const file = readConf();
// `tally lock` passes its own settings to its job, as a second such file.
const job = {
  URL: env.TALLY_LOCK_SOURCE,
  KEY: env.TALLY_LOCK_KEY,
  CA: env.TALLY_LOCK_CA,
  TENANT: env.TALLY_LOCK_TENANT,
};

export const addresses = parseAddresses(
  variable("TALLY_URL") ?? variable("TALLY_SOCKET") ?? (job.URL || file.URL || file.SOCKET || defaultSocket()),
);

function countKnown(conf) {
  const known = [conf.URL, conf.SOCKET].flatMap(parseAddresses);
  return addresses.filter((address) => known.includes(address)).length;
}

// A file's settings apply only to its own addresses, so its key reaches no other server.
function fromFile(name) {
  const conf = [job, file].find((candidate) => countKnown(candidate) === addresses.length);
  if (!conf && name !== "CA" && file[name] && countKnown(file)) {
    fail(`only some of the addresses are in client.conf, so its TALLY_${name} does not apply`);
  }
  return conf?.[name];
}

const keyFile = variable("TALLY_KEY") ?? fromFile("KEY");
const caFile = env.TALLY_CA || fromFile("CA");
export const tenant = variable("TALLY_TENANT") ?? fromFile("TENANT");
export const ca = caFile ? readFileSync(caFile) : undefined;

// --- The API key

// Any user can mount something that looks like TallyFS, so only root's mounts count.
function mountsOfRoot() {
  return readFileSync("/proc/self/mounts", "utf8")
    .split("\n")
    .map((line) => line.split(" "))
    .filter(([, , type, options]) => type === "fuse.tallyfs" && options.includes(",user_id=0,"))
    .map(([, path]) => path.replace(/\\([0-7]{3})/g, (_, code) => String.fromCharCode(parseInt(code, 8))));
}

// Root may have mounted several clusters or tenants. Node.js cannot read attributes itself.
async function usesOurKey(mount) {
  const command = ["--only-values", "--name=system.tally.settings", mount];
  const { stdout } = await promisify(execFile)("getfattr", command, { timeout: 10000 }).catch((error) =>
    error.code === "ENOENT" ? fail("getfattr is missing; install attr") : { stdout: "" },
  );
  const [key, source] = stdout.split("\n");
  return key === keyFile && countKnown({ URL: source }) > 0;
}

async function readCredential() {
  for (const mount of mountsOfRoot()) {
    if (!(await usesOurKey(mount))) continue;
    // It may write only if the file is opened for writing, which a read-only mount refuses.
    const path = `${mount}/ctl/credential`;
    return readFile(path, { flag: "r+" }).catch((error) =>
      ["EROFS", "EACCES"].includes(error.code) ? readFile(path) : Promise.reject(error),
    );
  }
  fail(`this user may not read ${keyFile}, and no mount of root uses it; name your own key in TALLY_KEY`);
}

let credential = { renewAt: 0 };

// Return the API key, or undefined if there is none. Only root can read the
// host's key, so for other users the host's mount derives a credential from it.
export async function apiKey() {
  if (!keyFile) return undefined;
  if (/^tally_[\w-]{20,}$/.test(keyFile)) fail("store the API key in a file, and name that file");
  let text = unless(["EACCES"], () => readFileSync(keyFile));
  if (!text && Date.now() >= credential.renewAt) {
    credential = { renewAt: Date.now() + RENEW_MS, text: await readCredential() };
  }
  text ??= credential.text;
  return /^tally_\S+/.exec(text)?.[0] ?? fail(`${keyFile} does not contain an API key`);
}
