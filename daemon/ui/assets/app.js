// SPDX-License-Identifier: Apache-2.0
// The frame of the page: sign-in, theme, navigation and polling.
//
// A view is {title, needs, open}; one with a parent has no link in the navigation.
// open(root, context) draws it, and may return hooks: onStatus(dashboard) after
// each poll, onRoute(params) whenever one of its own URLs is chosen, onReconnect()
// when the node serves again after an outage, onTheme() and onClose().
// The context's tenant never changes: selecting another one opens the view anew.

import {V1, credentials, json, pathOf, showPath} from './api.js';
import {closeDialogs, notify} from './dialog.js';
import {badge, code, empty, fill, h, oneAtATime, time, update} from './dom.js';
import access from './access.js';
import backups from './backups.js';
import changes from './changes.js';
import keys from './keys.js';
import locks from './locks.js';
import logs from './logs.js';
import overview, {VERDICTS, member} from './overview.js';
import rollouts from './rollouts.js';
import topics from './topics.js';

const POLL_MS = 2000;
const POLL_TIMEOUT_MS = 5000;
const views = {overview, member, keys, changes, topics, rollouts, backups, access, locks, logs};
const $ = id => document.getElementById(id);

let session = null; // {client, tenant, dashboard, seenAt, isInOutage, timer, listing}
let current = null; // {name, hooks}

// Return why the client cannot use a view, or null. needs lists "cluster" and
// "admin". The daemon enforces this.
function refusal({needs = []}, client) {
  if (needs.includes('cluster') ? client.confined : needs.includes('admin') && pathOf(client, 'prefix'))
    return empty('Not available to this API key', 'It is limited to one tenant or prefix, and this section concerns more than that.');
  if (needs.includes('admin') && client.entity !== 'admin')
    return empty('For administrators only', 'Sign in with an API key that has the role ', code('admin'), '.');
  if (needs.includes('admin') && !client.private)
    return empty('Not available on this address', 'Administration needs the private listener, ', code('listen.private'), '.');
  return null;
}

const isOperator = client => !refusal({needs: ['cluster', 'admin']}, client);

const contextOf = ({client, tenant}) => ({tenant, prefix: pathOf(client, 'prefix'), canWrite: client.entity !== 'readonly',
  isAdmin: !refusal({needs: ['admin']}, client), isOperator: isOperator(client), isConfined: client.confined, listTenants, selectTenant});

function selectTenant(name) {
  sessionStorage.setItem('tally.tenant', $('tenant').value = session.tenant = name);
  if ($('tenant').value !== name) refreshTenants();
  closeView();
  history.replaceState(null, '', location.hash.split('?')[0] || '#/');
  route();
}

// Fetch the tenants, and offer them in the selector.
async function listTenants() {
  const s = session, token = s.listing = {}, {tenants} = await json(V1 + 'admin/tenant/list');
  const names = new Set(['default', ...tenants.filter(t => t.state === 'active').map(t => t.name)]);
  if (s !== session || token !== s.listing) return tenants;
  update($('tenant'), [...names].map(name => h('option', {value: name}, name)));
  $('tenant').hidden = false;
  $('tenant').value = s.tenant;
  if (!names.has(s.tenant)) selectTenant('default');
  return tenants;
}

// The poll reports failures.
const refreshTenants = oneAtATime(() => listTenants().catch(() => {}));

function closeView() {
  current?.hooks.onClose?.();
  current = null;
  notify();
  fill($('view'));
}

function route() {
  if (!session) return;
  const [path, query = ''] = location.hash.slice(2).split('?');
  const name = Object.hasOwn(views, path) ? path : session.client.confined ? 'keys' : 'overview';
  const params = Object.fromEntries(query.split('&').map(pair => pair.split('=')));
  closeDialogs();
  if (current?.name !== name) {
    const root = h('div.stack', {}, h('h1.unseen', {}, views[name].title));
    const refused = refusal(views[name], session.client);
    closeView();
    fill($('view'), root);
    if (refused) root.append(h('section.card', {}, refused));
    current = {name, hooks: refused ? {} : views[name].open(root, contextOf(session))};
    for (const link of $('nav').children)
      link.setAttribute('aria-current', link.hash === '#/' + (views[name].parent ?? name) ? 'page' : 'false');
  }
  current.hooks.onRoute?.(params);
  if (session.dashboard) current.hooks.onStatus?.(session.dashboard);
}

const fetchStatus = s => json(s.client.confined ? V1 + 'ping' : 'dashboard?format=json&activity=true',
  {timeoutMs: POLL_TIMEOUT_MS, isPolled: true});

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
    const wasInOutage = s.isInOutage;
    s.isInOutage = !!error || dashboard.node?.verdict === 'unavailable';
    if (wasInOutage && !s.isInOutage) current.hooks.onReconnect?.();
    if (!error && $('tenant').hidden && isOperator(s.client)) refreshTenants();
  }
  s.timer = setTimeout(poll, POLL_MS, s);
}

function showSession(client) {
  const prefix = client && showPath(pathOf(client, 'prefix'));
  $('sign-in').hidden = !!client;
  $('sign-out').hidden = !client;
  $('tenant').hidden = true;
  fill($('identity'), client && [client.entity, client.confined && client.tenant, prefix].filter(Boolean).join(' · '));
  fill($('nav'), client && Object.entries(views).filter(([, view]) => !view.parent)
    .map(([name, view]) => h('a', {href: '#/' + name}, view.title)));
}

function signOut(reason = '') {
  clearTimeout(session?.timer);
  session = null;
  credentials.key = null;
  sessionStorage.removeItem('tally.tenant');
  closeDialogs();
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
  session = {client, tenant: sessionStorage.getItem('tally.tenant') ?? client.tenant, seenAt: Date.now()};
  $('api-key').value = '';
  showSession(client);
  route();
  poll(session);
}

const prefersDark = matchMedia('(prefers-color-scheme: dark)');

function applyTheme() {
  const theme = localStorage.getItem('tally.theme') ?? (prefersDark.matches ? 'dark' : 'light');
  document.documentElement.dataset.theme = theme;
  fill($('theme'), theme === 'dark' ? 'Light' : 'Dark', h('span', {}, ' theme'));
  current?.hooks.onTheme?.();
}

$('theme').addEventListener('click', () => {
  localStorage.setItem('tally.theme', document.documentElement.dataset.theme === 'dark' ? 'light' : 'dark');
  applyTheme();
});
$('tenant').addEventListener('change', () => selectTenant($('tenant').value));
$('tenant').addEventListener('focus', refreshTenants);
$('sign-out').addEventListener('click', () => signOut());
$('sign-in').addEventListener('submit', event => {
  event.preventDefault();
  signIn($('api-key').value.trim());
});
prefersDark.addEventListener('change', applyTheme);
addEventListener('hashchange', route);
// A link to the present address causes no hashchange.
addEventListener('click', ({target}) => target.closest('a')?.href === location.href && route());
applyTheme();
if (credentials.key === null) signOut();
else signIn(credentials.key);
