// SPDX-License-Identifier: Apache-2.0
// The frame of the page: sign-in, theme, navigation and polling.
//
// A view is {title, needs, open}. open(root, context) draws it, and may return
// hooks: onStatus(dashboard) after each poll, onRoute(params) for a change of
// its own URL, onTheme() and onClose().

import {V1, credentials, encodePath, json, member, showPath} from './api.js';
import {badge, code, empty, fill, h, time, update} from './dom.js';
import backups from './backups.js';
import keys from './keys.js';
import locks from './locks.js';
import logs from './logs.js';
import overview, {VERDICTS} from './overview.js';

const POLL_MS = 2000;
const POLL_TIMEOUT_MS = 5000;
const HISTORY_S = 300;
const views = {overview, keys, backups, locks, logs};
const $ = id => document.getElementById(id);

let session = null; // {client, dashboard, history, seenAt, timer}
let current = null; // {name, hooks}

// Return why the client cannot use a view, or null. The daemon enforces this.
function refusal({needs}, client) {
  if (needs && client.confined)
    return empty('Not available to this API key', 'It is limited to one tenant or prefix, and this section concerns the whole cluster.');
  if (needs === 'admin' && client.entity !== 'admin')
    return empty('For administrators only', 'Sign in with an API key that has the role ', code('admin'), '.');
  if (needs === 'admin' && !client.private)
    return empty('Not available on this address', 'Administration needs the private listener, ', code('listen.private'), '.');
  return null;
}

function closeView() {
  current?.hooks.onClose?.();
  current = null;
  fill($('view'));
}

function route() {
  if (!session) return;
  const [path, query = ''] = location.hash.slice(2).split('?');
  const name = Object.hasOwn(views, path) ? path : session.client.confined ? 'keys' : 'overview';
  const params = Object.fromEntries(query.split('&').map(pair => pair.split('=')));
  if (current?.name !== name) {
    const root = h('div.stack', {}, h('h1.unseen', {}, views[name].title));
    const refused = refusal(views[name], session.client);
    closeView();
    fill($('view'), root);
    if (refused) root.append(h('section.card', {}, refused));
    current = {name, hooks: refused ? {} : views[name].open(root, session)};
    if (session.dashboard) current.hooks.onStatus?.(session.dashboard);
    for (const link of $('nav').children) link.setAttribute('aria-current', link.hash === '#/' + name ? 'page' : 'false');
  }
  current.hooks.onRoute?.(params);
}

// Fetch the dashboard, and only those samples that the page lacks.
async function fetchStatus(s) {
  if (s.client.confined) return json(V1 + 'ping', {timeoutMs: POLL_TIMEOUT_MS});
  const seconds = s.dashboard ? Math.min(HISTORY_S, Math.ceil(Math.abs(Date.now() - s.seenAt) / 1000) + 2) : HISTORY_S;
  const dashboard = await json(`dashboard?format=json&activity=true&history=${seconds}`, {timeoutMs: POLL_TIMEOUT_MS});
  const first = dashboard.history[0]?.time_ms ?? Infinity;
  s.history = [...s.history.filter(p => p.time_ms < first), ...dashboard.history].slice(-HISTORY_S);
  return dashboard;
}

function showConnection(error) {
  const node = session?.dashboard?.node;
  const [tone, word] = error ? ['bad', 'Disconnected'] : VERDICTS[node?.verdict] ?? [];
  $('disconnected').hidden = !error;
  $('view').classList.toggle('stale', !!error);
  update($('verdict'), word && badge(tone, word));
  document.title = [word, node?.name, 'TallyFS'].filter(Boolean).join(' · ');
  if (error)
    update($('disconnected'), h('strong', {}, error.message),
      ` The figures below are from ${time(session.seenAt)}. Reconnecting automatically; other members serve this page too.`);
}

async function poll(s) {
  if (!document.hidden) {
    const [dashboard, error] = await fetchStatus(s).then(d => [d], e => [null, e]);
    if (s !== session) return;
    if (error?.status === 401) return signOut(error.message);
    if (!error) Object.assign(s, {dashboard, seenAt: Date.now()});
    showConnection(error);
    if (!error) current.hooks.onStatus?.(dashboard);
  }
  s.timer = setTimeout(poll, POLL_MS, s);
}

function showSession(client) {
  const prefix = client && showPath(encodePath(member(client, 'prefix')));
  $('sign-in').hidden = !!client;
  $('sign-out').hidden = !client;
  fill($('identity'), client && [client.entity, client.confined && client.tenant, prefix].filter(Boolean).join(' · '));
  fill($('nav'), client && Object.entries(views).map(([name, view]) => h('a', {href: '#/' + name}, view.title)));
}

function signOut(reason = '') {
  clearTimeout(session?.timer);
  session = null;
  credentials.key = null;
  closeView();
  showSession(null);
  showConnection(null);
  fill($('sign-in-error'), reason);
  $('api-key').focus();
}

async function signIn(key) {
  if (!/^[ -~]*$/.test(key)) return signOut('This is not an API key.');
  credentials.key = key;
  const [client, error] = await json(V1 + 'ping').then(c => [c], e => [null, e]);
  if (session) return; // the form was submitted twice
  if (error) return signOut(error.message);
  session = {client, history: [], seenAt: Date.now()};
  $('api-key').value = '';
  showSession(client);
  route();
  poll(session);
}

const prefersDark = matchMedia('(prefers-color-scheme: dark)');

function applyTheme() {
  const theme = localStorage.getItem('tally.theme') ?? (prefersDark.matches ? 'dark' : 'light');
  document.documentElement.dataset.theme = theme;
  fill($('theme'), theme === 'dark' ? 'Light theme' : 'Dark theme');
  current?.hooks.onTheme?.();
}

$('theme').addEventListener('click', () => {
  localStorage.setItem('tally.theme', document.documentElement.dataset.theme === 'dark' ? 'light' : 'dark');
  applyTheme();
});
$('sign-out').addEventListener('click', () => signOut());
$('sign-in').addEventListener('submit', event => {
  event.preventDefault();
  signIn($('api-key').value.trim());
});
prefersDark.addEventListener('change', applyTheme);
addEventListener('hashchange', route);
applyTheme();
if (credentials.key === null) signOut();
else signIn(credentials.key);
