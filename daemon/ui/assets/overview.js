// SPDX-License-Identifier: Apache-2.0
// The verdict, alarms, live charts and members.

import {badge, bytes, card, clock, code, count, duration, empty, facts, h, milliseconds, plural, table, update} from './dom.js';

export const VERDICTS = {healthy: ['good', 'Healthy'], degraded: ['warn', 'Degraded'], unavailable: ['bad', 'Unavailable']};
const SEVERITIES = {notice: 'info', warning: 'warn', critical: 'bad'};
const LAG = {excellent: 'good', good: 'good', acceptable: 'warn', high: 'bad'};

const perSecond = n => `${count(n)}/s`;

// Each series is [field of a sample, label, color variable].
const CHARTS = [
  {title: 'Request rate', format: perSecond, min: 5, now: a => perSecond(a.reads_per_s + a.writes_per_s),
    series: [['reads', 'Reads', '--blue'], ['writes', 'Writes', '--teal']]},
  {title: 'Latency', format: milliseconds, min: 1, now: a => a.p99_ms === undefined ? 'idle' : `p99 ${milliseconds(a.p99_ms)}`,
    series: [['p50_ms', 'Median', '--blue'], ['p99_ms', '99th percentile', '--violet']]},
  {title: 'Errors', format: perSecond, min: 4, now: a => perSecond(a.client_errors_per_s + a.server_errors_per_s),
    series: [['server_errors', 'Server (5xx)', '--bad'], ['client_errors', 'Client (4xx)', '--warn']]},
  {title: 'Size on disk', format: bytes, min: 1024, isBinary: true, now: (a, last) => last ? bytes(last.bytes) : '',
    series: [['bytes', 'Store and blobs', '--teal']]},
];

const color = name => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

function useRoundTimes(axis) {
  const span = axis.max - axis.min, step = span > 150000 ? 60000 : span > 60000 ? 30000 : 10000;
  axis.ticks = [];
  for (let value = Math.ceil(axis.min / step) * step; value <= axis.max; value += step) axis.ticks.push({value});
}

function newChart(canvas, {format, min, series}) {
  Chart.defaults.color = color('--muted');
  Chart.defaults.font.family = getComputedStyle(document.body).fontFamily;
  Chart.defaults.font.size = 11;
  return new Chart(canvas, {
    type: 'line',
    data: {datasets: series.map(([, label, name]) => ({
      label, data: [], borderColor: color(name), backgroundColor: color(name) + '1a', fill: true, borderWidth: 1.5,
      // A sample between two gaps has no line to show it.
      pointRadius: ({dataset: {data}, dataIndex: i}) => (data[i - 1]?.y ?? data[i + 1]?.y ?? null) === null ? 1.5 : 0,
    }))},
    options: {
      animation: false, maintainAspectRatio: false, spanGaps: false,
      interaction: {mode: 'index', intersect: false},
      scales: {
        x: {type: 'linear', grid: {display: false, drawBorder: false},
          ticks: {maxRotation: 0, callback: clock}, afterBuildTicks: useRoundTimes},
        y: {beginAtZero: true, suggestedMax: min, grid: {color: color('--line'), drawBorder: false, drawTicks: false},
          ticks: {maxTicksLimit: 5, padding: 8, callback: format}},
      },
      plugins: {
        legend: {display: false},
        tooltip: {callbacks: {
          title: items => clock(items[0].parsed.x) + ' UTC',
          label: item => `${item.dataset.label}: ${item.raw.y === null ? 'none' : format(item.raw.y)}`,
        }},
      },
    },
  });
}

function drawChart(chart, {series, isBinary}, history) {
  const end = history.at(-1)?.time_ms ?? Date.now();
  const span = Math.min(300000, Math.max(30000, end - (history[0]?.time_ms ?? end)));
  const {x, y} = chart.options.scales;
  series.forEach(([field], i) => {
    // Interrupt the line where the node took no samples.
    chart.data.datasets[i].data = history.flatMap((p, k) => [
      ...k && p.time_ms - history[k - 1].time_ms > 5000 ? [{x: p.time_ms - 1, y: null}] : [],
      {x: p.time_ms, y: p[field]}]);
  });
  x.min = end - span;
  x.max = end;
  if (isBinary) y.ticks.stepSize = 2 ** Math.ceil(Math.log2(Math.max(1024, ...history.map(p => p.bytes)) / 4));
  chart.update();
}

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

function hero({node, connections}) {
  const [tone, word] = VERDICTS[node.verdict];
  const {store, disk} = node;
  return [
    h(`div.verdict.${tone}`, {}, h('h2', {}, word), h('p', {}, summary(node)),
      h('p.muted', {}, `Seen from ${node.name || node.node_id} (${node.role}), up ${duration(node.uptime_s)}, version ${node.version}`)),
    store && [
      tile('Entries', count(store.entries), `revision ${count(node.revision)}`),
      tile('Store', bytes(store.bytes), `of ${bytes(store.max_bytes)}`, store.bytes * 100 / store.max_bytes),
      tile('Disk', `${disk.used_percent.toFixed(0)}%`, `${bytes(disk.free_bytes)} free`, disk.used_percent),
      tile('Connections', count(connections.open), `of ${count(connections.max)}`, connections.open * 100 / connections.max),
    ],
  ];
}

const sentence = text => (text[0].toUpperCase() + text.slice(1) + '.').split('`').map((part, i) => i % 2 ? code(part) : part);

function alarms({reasons}) {
  if (!reasons.length) return h('p.quiet', {}, 'No alarms, and no threshold is exceeded.');
  return h('ul.reasons', {}, reasons.map(r => h('li', {}, badge(SEVERITIES[r.severity], r.severity),
    h('div', {}, h('strong', {}, r.name && `${r.name}: `, r.name ? r.message + '.' : sentence(r.message)), ' ', h('code.muted', {}, r.kind),
      h('p.muted', {}, 'Next step: ', sentence(r.action))))));
}

function members(cluster) {
  if (!cluster?.members.length) return empty('No members yet', 'The node is starting or joining a cluster.');
  const name = m => m.name || m.id;
  return table(['Member', 'Role', 'Status', 'Lag', '>Entries behind', 'Address', 'Version'],
    [...cluster.members].sort((a, b) => name(a).localeCompare(name(b))).map(m => [
      [h('strong', {}, name(m)), m.id === cluster.self && h('span.muted', {}, ' (this node)')],
      m.state === 'leader' ? badge('info', 'leader') : m.role,
      badge(m.status === 'alive' ? 'good' : ['lagging', 'copying', 'starting'].includes(m.status) ? 'warn' : 'bad',
        m.status.replace('_', ' ') + (m.status === 'copying' ? ` ${m.copy_percent}%` : '')),
      LAG[m.lag_verdict] ? [milliseconds(m.lag_ms), ' ', h(`span.${LAG[m.lag_verdict]}.tinted`, {}, m.lag_verdict)] : '–',
      LAG[m.lag_verdict] ? count(m.lag_entries) : '–',
      code(m.address), m.version || '–']));
}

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

function open(root, session) {
  const top = h('section.card.hero', {}, h('p.quiet', {}, 'Loading…'));
  const [alarmList, memberList, rest] = [h('div', {id: 'alarms'}), h('div', {id: 'members'}), h('div.thirds')];
  const panels = CHARTS.map(spec => ({spec, now: h('strong'), canvas: h('canvas', {role: 'img', 'aria-label': `${spec.title} in the last five minutes`})}));
  const onClose = () => panels.forEach(p => p.chart?.destroy());
  const onTheme = () => {
    onClose();
    for (const p of panels) drawChart(p.chart = newChart(p.canvas, p.spec), p.spec, session.history);
  };
  root.append(top, card('Alarms', null, alarmList), card('Members', null, memberList),
    h('div.halves', {}, panels.map(({spec, now, canvas}) => card(spec.title,
      [h('span.legend', {}, spec.series.map(([, label, name]) => h('span.series' + name, {}, label))), now],
      h('div.chart', {}, canvas)))),
    rest);
  onTheme();
  return {onClose, onTheme, onStatus(dashboard) {
    update(top, hero(dashboard));
    update(alarmList, alarms(dashboard.node));
    update(memberList, members(dashboard.cluster));
    update(rest, details(dashboard));
    for (const {spec, now, chart} of panels) {
      update(now, spec.now(dashboard.activity, session.history.at(-1)));
      drawChart(chart, spec, session.history);
    }
  }};
}

export default {title: 'Overview', needs: 'cluster', open};
