// SPDX-License-Identifier: Apache-2.0
// The selected tenant's API keys and limits, and the list of tenants.

import {SLOW, V1, json, pathOf, showPath} from './api.js';
import {attempt, dialog} from './dialog.js';
import {badge, button, bytes, card, code, count, empty, facts, field, h, input, plural, present, select, table, time, toolbar} from './dom.js';

const KEYS_PAGE = 10000;
const DAY_S = 86400;
const ROLES = {readonly: 'readonly', readwrite: 'readwrite', admin: 'admin'};
const STATES = {active: 'good', disabled: 'warn', deleting: 'warn'};
const LIMITS = {
  bytes_on_disk: ['Storage', bytes], churn_bytes: ['Churn of blobs', bytes], entries: ['Entries', count],
  bytes_in_memory: ['Cache', bytes], events_emitted: ['Events per day', count],
  subscribers: ['Subscribers', count], rate_per_second_data_limit: ['Data requests/s', count],
  rate_per_second_event_limit: ['Event requests/s', count],
};

const stateOf = ({state}) => badge(STATES[state] ?? 'plain', state);

const nameOf = key => showPath(pathOf(key, 'key_name'));

// --- API keys

async function createKey(tenant) {
  const [name, role] = [input('key_name', {required: true, maxlength: 128}), select('Role', ROLES)];
  const [prefix, days] = [input('prefix', {placeholder: 'all paths'}), input('days', {type: 'number', min: 1, max: 3650, placeholder: 'never'})];
  const allow = input('allow', {placeholder: 'any, or a list such as 10.0.0.0/8, 192.0.2.7'});
  const result = await dialog({
    title: `New API key for the tenant ${tenant}`, action: 'Create key',
    fields: [field('Name', name), h('div.fields', {}, field('Role', role), field('Prefix', prefix), field('Expires after (days)', days)),
      field('Allowed addresses', allow)],
    run: () => json(V1 + 'admin/api/create', {tenant, body: {key_name: name.value, role: role.value, ...prefix.value && {prefix: prefix.value},
      ...days.value && {ttl: days.value * DAY_S}, ...allow.value.trim() && {allow: allow.value.split(/[\s,]+/).filter(Boolean)}}}),
  });
  if (result) dialog({title: 'The new API key', fields: [h('pre', {id: 'secret', tabindex: 0}, result.key), h('p', {}, 'Copy it now; it cannot be shown again.')]});
  return result;
}

const endKey = (key, verb, action, outcome) => dialog({
  title: `${action} the API key “${nameOf(key)}”?`, action, isDestructive: true,
  async preview() {
    const {entity} = await json(V1 + 'admin/insight/entity', {body: {api_key: key.id}});
    return {effect: [facts([['ID', code(key.id)], ['Tenant', key.tenant], ['Role', key.role], ['Last used', time(entity.last_used) || 'never'],
      ['Aliases', count(entity.aliases.length)]]),
    h('p', {}, 'Every client that uses this key or its aliases loses access at once. That includes this page, if you signed in with it. ', outcome)]};
  },
  run: () => json(`${V1}admin/api/${verb}`, {body: {key: key.id}}),
});

async function loadKeys(tenant, act) {
  let all = [], page;
  do {
    page = (await json(`${V1}admin/api/list?offset=${all.length}&limit=${KEYS_PAGE}`)).keys;
    all = all.concat(page);
  } while (page.length === KEYS_PAGE);
  const keys = all.filter(key => key.tenant === tenant).sort((a, b) => nameOf(a).localeCompare(nameOf(b)));
  if (!keys.length) return empty('This tenant has no API keys', 'Clients on the network need one.');
  return table(['Name', 'Role', 'Prefix', 'State', 'Last used', 'Expires', '>'], keys.map(key => [
    [h('strong.name', {}, nameOf(key)), h('p.muted', {}, code(key.id))],
    [key.role, key.owner && h('p.muted', {}, `as ${key.owner}`), key.backups && h('p.muted', {}, 'with backups')],
    [h('span.name', {}, showPath(pathOf(key, 'prefix')) || '–'), key.allow && h('p.name.muted', {}, `from ${key.allow}`)], stateOf(key),
    time(key.last_used) || 'never', time(key.expires) || 'never',
    toolbar(key.state === 'disabled' ? button('Enable', act(() => attempt(() => json(V1 + 'admin/api/enable', {body: {key: key.id}}))), '.small')
      : button('Disable', act(() => endKey(key, 'disable', 'Disable', 'You can enable it again.')), '.small'),
    button('Revoke', act(() => endKey(key, 'delete', 'Revoke', 'This cannot be undone.')), '.small.danger'))]));
}

// --- Limits

const readLimits = tenant => json(V1 + 'limits', {tenant});

const showLimit = (name, n) => n ? LIMITS[name][1](n) : 'unlimited';

async function loadLimits(tenant) {
  const {usage, max_limits: limits} = await readLimits(tenant);
  return h('div.fields', {}, Object.entries(LIMITS).map(([name, [label, format]]) => h('div', {}, h('p.muted', {}, label),
    name in usage ? [h('strong', {}, format(usage[name])), limits[name] ? ` of ${format(limits[name])}` : ', unlimited'] : showLimit(name, limits[name]),
    name in usage && limits[name] > 0 && h(usage[name] > 0.8 * limits[name] ? 'progress.high' : 'progress', {max: limits[name], value: usage[name], 'aria-label': label}))));
}

// Read a number with an optional binary unit, such as 1.5G or 512 MiB. Empty means 0.
function parseLimit({name, value}) {
  const [, digits, unit] = (LIMITS[name][1] === bytes ? /^(\d+(?:\.\d+)?) *(?:([KMGT])(?:i?B)?|B)?$/i : /^(\d+)$/).exec(value.trim() || '0') ?? [];
  const n = Math.ceil(digits * 1024 ** (unit ? 'KMGT'.indexOf(unit.toUpperCase()) + 1 : 0));
  if (!Number.isSafeInteger(n)) throw new Error(`${LIMITS[name][0]}: “${value}” is not a valid limit.`);
  return n;
}

async function editLimits(tenant) {
  const {usage, max_limits: limits} = await readLimits(tenant);
  const inputs = Object.keys(LIMITS).map(name => input(name, {value: limits[name] || '', placeholder: 'unlimited'}));
  return dialog({
    title: `Limits of the tenant ${tenant}`, action: 'Set limits',
    fields: [h('div.halves', {}, inputs.map(i => field(LIMITS[i.name][0], i))), h('p.quiet', {}, 'Sizes are in bytes, or have a unit as in 500M or 2G. Rates are per node.')],
    async preview() {
      const changes = inputs.map(i => [i.name, parseLimit(i)]).filter(([name, n]) => n !== limits[name]);
      return {changes, isRefused: !changes.length, effect: changes.map(([name, n]) => h('p', {}, `${LIMITS[name][0]}: ${showLimit(name, limits[name])} → `,
        h('strong', {}, showLimit(name, n)), n > 0 && usage[name] >= n && h('span.error', {}, ` (the tenant already uses ${LIMITS[name][1](usage[name])}, and can add no more)`)))};
    },
    run: ({changes}) => json(V1 + 'admin/limits/set', {tenant, body: {limits: Object.fromEntries(changes)}}),
  });
}

// --- Tenants

function createTenant() {
  const name = input('tenant', {required: true, maxlength: 64});
  return dialog({title: 'New tenant', action: 'Create tenant', fields: field('Name', name, 'Letters, digits, dots, hyphens and underscores.'),
    run: () => json(V1 + 'admin/tenant/create', {body: {tenant: name.value}})});
}

function deleteTenant(tenant) {
  const call = yes => json(V1 + 'admin/tenant/delete', {...SLOW, body: {tenant, yes}});
  return dialog({
    title: `Delete the tenant ${tenant}?`, action: 'Delete tenant', isDestructive: true,
    fields: field('Type its name to confirm', input('confirm', {required: true, pattern: tenant.replaceAll('.', '\\.'), title: tenant, 'data-guard': true})),
    async preview() {
      const lost = await call(false);
      return {effect: [h('p', {}, 'This destroys ', h('strong', {}, `${plural(lost.entries, 'entry', 'entries')} (${bytes(lost.bytes)})`),
        `, ${plural(lost.changes, 'change')} in its history and ${plural(lost.api_keys, 'API key')}.`),
      h('p', {}, 'It cannot be reverted. Only backups and the archive retain their copies.')]};
    },
    run: () => call(true),
  });
}

async function loadTenants({tenant, listTenants, selectTenant}, act) {
  return table(['Name', 'State', '>Entries', '>Size', 'Created', '>'], (await listTenants()).map(t => [
    [h('strong', {}, t.name), t.name === tenant && h('span.muted', {}, ' (selected)')], stateOf(t), count(t.entries), bytes(t.bytes), time(t.created) || '–',
    t.state === 'active' && toolbar(t.name !== tenant && button('Select', () => selectTenant(t.name), '.small'),
      t.name !== 'default' && button('Delete', act(() => deleteTenant(t.name)), '.small.danger'))]));
}

function open(root, context) {
  const {tenant, isOperator} = context, [keys, limits, tenants] = ['api-keys', 'limits', 'tenants'].map(id => h('div', {id}));

  function refresh() {
    present(keys, () => loadKeys(tenant, act));
    present(limits, () => loadLimits(tenant));
    if (isOperator) present(tenants, () => loadTenants(context, act));
  }

  // Make a click handler that shows the new state if the action has changed it.
  const act = action => () => attempt(async () => await action() && root.isConnected && refresh());

  root.append(card(`API keys of ${tenant}`, button('New API key', act(() => createKey(tenant))), keys),
    card(`Usage and limits of ${tenant}`, isOperator && button('Change limits', act(() => editLimits(tenant))), limits));
  if (isOperator) root.append(card('Tenants', button('New tenant', act(createTenant)), tenants));
  refresh();
  return {};
}

export default {title: 'Access', needs: ['admin'], open};
