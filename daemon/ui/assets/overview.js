// SPDX-License-Identifier: Apache-2.0
// The verdict, alarms and members, for the cluster and for one member.

import {json, showPath} from './api.js';
import {charts, perSecond} from './charts.js';
import {badge, bytes, card, code, count, duration, empty, facts, failure, fill, h, loading, milliseconds, oneAtATime, plural, sentence, table,
  update} from './dom.js';
import {loadRollouts} from './rollouts.js';

export const VERDICTS = {healthy: ['good', 'Healthy'], degraded: ['warn', 'Degraded'], unavailable: ['bad', 'Unavailable']};
const SEVERITIES = {notice: 'info', warning: 'warn', critical: 'bad'};
const LAG = {excellent: 'good', good: 'good', acceptable: 'warn', high: 'bad'};
const ROLLOUTS_MS = 10000; // between requests

const nameOf = m => m.name || m.id;

const sorted = cluster => [...cluster?.members ?? []].sort((a, b) => nameOf(a).localeCompare(nameOf(b)));

function summary(node) {
  if (!node.store) return 'This node has not joined a cluster yet.';
  if (node.leader === '0') return 'There is no leader.';
  if (node.members === 1) return 'A single node, without replication.';
  return `${node.healthy_voters} of ${node.voters} voters are healthy. The leader is ${node.leader_name || node.leader}, ` +
    `and the cluster tolerates ${node.failures_tolerated ? plural(node.failures_tolerated, 'failure') : 'no further failure'}.`;
}

function tile(name, value, detail, percent) {
  return h('div.tile', {}, h('span.muted', {}, name), h('strong', {}, value), h('span.muted', {}, detail),
    percent !== undefined && h(percent > 80 ? 'progress.high' : 'progress', {max: 100, value: percent.toFixed(1), 'aria-label': name}));
}

function backupTile({last_age_s: age, schedule, archive}, {reasons}) {
  const problem = ['failed', 'overdue'].find(word => reasons.some(r => r.kind === 'backup_' + word));
  const text = age === undefined ? 'Never' : `${duration(age).split(' ')[0]} ago`;
  return tile('Last backup', h(problem || age === undefined ? 'a.warn.tinted' : 'a', {href: '#/backups'}, text),
    problem ? badge('warn', problem) : schedule ? 'scheduled' : archive === 'ok' ? 'archive running' : 'no schedule');
}

function hero({node, connections, backups}) {
  const [tone, word] = VERDICTS[node.verdict];
  const {store, disk} = node;
  return [
    h(`div.verdict.${tone}`, {}, h('h2', {}, word), h('p', {}, summary(node)),
      h('p.muted', {}, `Seen from ${node.name || node.node_id} (${node.role}), up ${duration(node.uptime_s)}, version ${node.version}`)),
    store && [
      tile('Entries', count(store.entries),
        'revision' in node ? `revision ${count(node.revision)}` : `revision ${count(node.visible_revision)} or later`),
      tile('Store', bytes(store.bytes), `of ${bytes(store.max_bytes)}`, store.bytes * 100 / store.max_bytes),
      tile('Disk', `${disk.used_percent.toFixed(0)}%`, `${bytes(disk.free_bytes)} free`, disk.used_percent),
      tile('Connections', count(connections.open), `of ${count(connections.max)}`, connections.open * 100 / connections.max),
      backupTile(backups, node),
    ],
  ];
}

const withCode = text => sentence(text).split('`').map((part, i) => i % 2 ? code(part) : part);

// A halt concerns the mirrors and not the cluster, so it is no part of the verdict.
const haltItem = ({owner, space, prefix, n, href}, {tenant, selectTenant}) => h('li', {}, badge('bad', 'halted'), h('div', {},
  h('strong', {}, 'The rollout of ', h('a.name', {href, onclick: () => owner !== tenant && selectTenant(owner)}, `/${space}/${showPath(prefix)}`),
    owner !== 'default' && ` in the tenant ${owner}`, ` is halted, which holds back ${plural(n, 'mirror')}.`),
  h('p.muted', {}, 'Next step: Open it to see the error. Then publish a corrected version, revert the change, or resume the rollout.')));

function alarms({reasons}, halts) {
  if (!reasons.length && !halts.length) return h('p.quiet', {}, 'No alarms, and no threshold is exceeded.');
  return h('ul.reasons', {}, reasons.map(r => h('li', {}, badge(SEVERITIES[r.severity], r.severity),
    h('div', {}, h('strong', {}, r.name && `${r.name}: `, r.name ? r.message + '.' : withCode(r.message)), ' ', h('code.muted', {}, r.kind),
      h('p.muted', {}, 'Next step: ', withCode(r.action))))), halts);
}

const roleOf = m => m.state === 'leader' ? badge('info', 'leader') : m.role;

const statusOf = m => badge(m.status === 'alive' ? 'good' : ['lagging', 'copying', 'starting'].includes(m.status) ? 'warn' : 'bad',
  m.status.replace('_', ' ') + (m.status === 'copying' ? ` ${m.copy_percent}%` : ''));

const contactOf = m => m.status === 'unreachable' && m.last_contact_ms >= 0 && h('span.muted', {}, ` for ${duration(m.last_contact_ms / 1000)}`);

// Lag is relative to the leader, and a spare does not replicate.
const hasLag = (m, {leader}) => leader !== '0' && m.role !== 'spare' && m.lag_entries >= 0;

const lagOf = (m, cluster) => !hasLag(m, cluster) ? '–'
  : [milliseconds(m.lag_ms), ' ', LAG[m.lag_verdict] && h(`span.${LAG[m.lag_verdict]}.tinted`, {}, m.lag_verdict)];

function members(cluster) {
  if (!cluster?.members.length) return empty('No members yet', 'The node is starting or joining a cluster.');
  return table(['Member', 'Role', 'Status', 'Lag', '>Entries behind', 'Address', 'Version'], sorted(cluster).map(m => [
    h('span', {}, h('a', {href: `#/member?id=${m.id}`}, h('strong', {}, nameOf(m))), m.id === cluster.self && h('span.muted', {}, ' (this node)')),
    roleOf(m), [statusOf(m), contactOf(m)], lagOf(m, cluster), hasLag(m, cluster) ? count(m.lag_entries) : '–', code(m.address), m.version || '–']));
}

const memberCard = (m, cluster) => card(nameOf(m), h('a', {href: '#/overview'}, 'All members'), h('div.inline', {}, facts([
  ['Role', roleOf(m)], ['Status', [statusOf(m), contactOf(m)]], ['Lag', lagOf(m, cluster)],
  hasLag(m, cluster) && ['Entries behind', count(m.lag_entries)], m.status !== 'unreachable' && m.rtt_us > 0 && ['Round trip', milliseconds(m.rtt_us / 1000)],
  m.clock_ms !== null && ['Clock offset', `${count(m.clock_ms)} ms`], ['Address', code(m.address)], ['ID', code(m.id)], ['Version', m.version || '–']])));

function details({activity, authentication: a, transactions: t}) {
  return a && [
    card('Transactions', null, facts([['Active', `${count(t.active)} (${t.rating})`], ['Committed', count(t.committed)],
      ['Aborted', count(t.aborted)], ['Locks held', count(t.locks)]])),
    card('Authentication', null, facts([['API keys', count(a.api_keys) + (a.partial ? '+' : '')],
      ['Admin / read-write / read-only', [a.admin, a.readwrite, a.readonly].map(count).join(' / ')],
      ['Lock sessions', count(a.sessions)], ['Failed attempts', count(a.failures)]])),
    card('Busiest tenants', null, activity.tenants?.length
      ? facts(activity.tenants.slice(0, 4).map(x => [x.tenant, perSecond(x.requests_per_s)]))
      : h('p.quiet', {}, activity.tenants ? 'No recent requests.' : 'Shown only to administrators.')),
  ];
}

// The parts that show one node's dashboard.
function panels() {
  const [top, alarmList, rest] = [h('section.card.hero', {}, loading()), h('div', {id: 'alarms'}), h('div.thirds')];
  return {above: h('div.stack', {}, top, card('Alarms', null, alarmList)), below: rest, show(dashboard, halts = []) {
    update(top, hero(dashboard));
    update(alarmList, alarms(dashboard.node, halts));
    update(rest, details(dashboard));
  }};
}

function openCluster(root, context) {
  const {above, below, show} = panels(), memberList = h('div', {id: 'members'}), graphs = charts({byMember: true});
  let latest, halted = [], checkedAt = -Infinity;
  const draw = () => show(latest, halted.map(rollout => haltItem(rollout, context)));
  const pollRollouts = oneAtATime(async () => {
    if (performance.now() - checkedAt < ROLLOUTS_MS) return;
    checkedAt = performance.now();
    halted = await loadRollouts().then(all => all.filter(r => r.status === 'halted'), () => halted);
    draw();
  });
  root.append(above, card('Members', null, memberList), graphs.element, below);
  return {onClose: graphs.close, onTheme: graphs.reset, onStatus(dashboard) {
    latest = dashboard;
    draw();
    pollRollouts();
    update(memberList, members(dashboard.cluster));
    graphs.poll(sorted(dashboard.cluster));
  }};
}

function openMember(root) {
  const head = h('div.stack', {id: 'member'}), problem = h('div'), body = h('div.stack');
  let shown = null; // {id, graphs, load}

  function onRoute({id}) {
    const {above, below, show} = panels(), graphs = charts({byMember: false});
    const load = oneAtATime(async m => {
      const error = await (m.status === 'unreachable' ? Promise.reject(new Error('This member is unreachable.'))
        : json(`dashboard?format=json&activity=true&node=${id}`, {isPolled: true})).then(show, e => e);
      if (shown.id !== id) return;
      above.hidden = below.hidden = !!error;
      update(problem, error && h('section.card', {}, failure(error)));
    });
    shown?.graphs.close();
    shown = {id, graphs, load};
    fill(problem);
    fill(body, above, graphs.element, below);
  }

  root.append(head, problem, body);
  return {onRoute, onClose: () => shown.graphs.close(), onTheme: () => shown.graphs.reset(), onStatus({cluster}) {
    const m = cluster?.members.find(({id}) => id === shown.id);
    update(head, m ? memberCard(m, cluster) : h('section.card', {}, empty('No such member', 'It may have been removed from the cluster.')));
    body.hidden = !m;
    if (!m) return;
    shown.load(m);
    shown.graphs.poll([m]);
  }};
}

export const member = {title: 'Member', parent: 'overview', needs: ['cluster'], open: openMember};

export default {title: 'Overview', needs: ['cluster'], open: openCluster};
