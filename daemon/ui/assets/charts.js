// SPDX-License-Identifier: Apache-2.0
// Charts of the members' load. Each member holds its own samples, which the node
// that serves the page relays: one per second for five minutes, and one per hour
// for 30 days. That node also has copies of them, which outlast a member's failure.

import {V1, json, query, request} from './api.js';
import {bytes, card, clock, count, h, milliseconds, select, time, update} from './dom.js';

const MINUTE = 60000, HOUR = 60 * MINUTE, DAY = 24 * HOUR;
const LIVE = 5 * MINUTE;
const RANGES = {[LIVE]: 'Last 5 minutes', [DAY]: 'Last 24 hours', [7 * DAY]: 'Last 7 days', [30 * DAY]: 'Last 30 days'};
const TICKS = [10000, 30000, MINUTE, 2 * MINUTE, HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR, DAY, 2 * DAY, 7 * DAY, 14 * DAY];
const COLORS = ['--blue', '--teal', '--violet', '--warn', '--bad', '--good', '--muted'];

export const perSecond = n => `${n > 0 && n < 0.1 ? +n.toPrecision(1) : count(n)}/s`;

// total gives a member's line among the others. On its own page it has the series
// in live or hourly, each [field of a sample, label, color variable].
const ERRORS = [['server_errors', 'Server (5xx)', '--bad'], ['client_errors', 'Refused (4xx)', '--warn']];
const CHARTS = [
  {title: 'Request rate', format: perSecond, min: 5, total: p => p.requests ?? p.reads + p.writes,
    live: [['reads', 'Reads', '--blue'], ['writes', 'Writes', '--teal']], hourly: [['requests', 'Average', '--blue'], ['peak', 'Peak', '--violet']]},
  {title: 'Latency', note: ' (99th percentile)', format: milliseconds, min: 1, total: p => p.p99_ms,
    live: [['p50_ms', 'Median', '--blue'], ['p99_ms', '99th percentile', '--violet']], hourly: [['p99_ms', 'Worst 99th percentile', '--violet']]},
  {title: 'Errors', hint: 'Ordinary results, such as a missing key, a failed comparison or a held lock, are not errors.',
    format: perSecond, min: 1, total: p => p.client_errors + p.server_errors, live: ERRORS, hourly: ERRORS},
  {title: 'Size on disk', format: bytes, min: 1024, isBinary: true, total: p => p.bytes,
    live: [['bytes', 'Store and blobs', '--teal']], hourly: [['bytes', 'Store', '--teal']]},
];

let range = LIVE; // survives a change of the view

// --- Samples

const fetchSeconds = args => json('dashboard?format=json&' + query({history: LIVE / 1000, ...args}), {isPolled: true});

const merge = (old, recent) => [...old.filter(p => p.time_ms < (recent[0]?.time_ms ?? Infinity)), ...recent].slice(-LIVE / 1000);

// Fetch only the seconds that the source lacks.
async function fetchLive({id, points, fetchedAt}) {
  const seconds = Math.min(LIVE / 1000, Math.ceil(Math.abs(Date.now() - fetchedAt) / 1000) + 2);
  return merge(points, (await fetchSeconds({history: seconds, node: id})).history);
}

async function fetchHourly({id}) {
  const csv = await request(`${V1}metrics/history?window=30d&node=${id}`, {isPolled: true});
  const [names, ...rows] = csv.trim().split('\n').map(line => line.split(','));
  return rows.map(row => Object.fromEntries(names.map((name, i) => [name, row[i]]))).map(r => {
    const rate = n => n / Math.max(1, r.uptime_s);
    return {time_ms: Date.parse(r.time), requests: rate(r.requests), peak: +r.max_requests_per_s, client_errors: rate(r.client_errors),
      server_errors: rate(r.server_errors), p99_ms: Math.max(r.max_read_p99_us, r.max_write_p99_us) / 1000 || null, bytes: +r.max_store_bytes};
  });
}

// --- Drawing

const color = name => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

function useRoundTimes(axis) {
  const step = TICKS.find(n => (axis.max - axis.min) / n <= (axis.chart.width < 400 ? 4 : 6)) ?? TICKS.at(-1);
  axis.ticks = [];
  for (let value = Math.ceil(axis.min / step) * step; value <= axis.max; value += step) axis.ticks.push({value});
}

function tickText(when) {
  if (range === LIVE) return clock(when);
  return when % DAY ? clock(when).slice(0, 5) : new Date(when).toLocaleDateString('en-US', {month: 'short', day: 'numeric', timeZone: 'UTC'});
}

function newChart(canvas, {format, min}) {
  Chart.defaults.color = color('--muted');
  Chart.defaults.font.family = getComputedStyle(document.body).fontFamily;
  Chart.defaults.font.size = 11;
  return new Chart(canvas, {
    type: 'line',
    options: {
      animation: false, maintainAspectRatio: false, spanGaps: false, parsing: false,
      interaction: {mode: 'nearest', intersect: false},
      scales: {
        x: {type: 'linear', grid: {display: false, drawBorder: false},
          ticks: {maxRotation: 0, callback: tickText}, afterBuildTicks: useRoundTimes},
        y: {beginAtZero: true, suggestedMax: min, grid: {color: color('--line'), drawBorder: false, drawTicks: false},
          ticks: {maxTicksLimit: 5, padding: 8, callback: format}},
      },
      plugins: {
        legend: {display: false},
        tooltip: {callbacks: {
          title: items => time(items[0].parsed.x),
          label: item => `${item.dataset.label}: ${item.raw.y === null ? 'none' : format(item.raw.y)}`,
        }},
      },
    },
  });
}

// A sample between two gaps has no line to show it.
const pointRadius = ({dataset: {data}, dataIndex: i}) => (data[i - 1]?.y ?? data[i + 1]?.y ?? null) === null ? 2 : 0;

// Each line is {label, tone, points, value}.
function drawChart(chart, {isBinary}, lines, isFilled) {
  const times = lines.flatMap(({points}) => points.length ? [points[0].time_ms, points.at(-1).time_ms] : []);
  const end = range === LIVE && times.length ? Math.max(...times) : Date.now(), gap = range === LIVE ? 5000 : HOUR;
  const start = end - Math.min(range, Math.max(6 * gap, end - Math.min(...times)));
  const {x, y} = chart.options.scales;
  chart.data.datasets = lines.map(({label, tone, points, value}) => ({
    label, borderColor: color(tone), backgroundColor: color(tone) + (isFilled ? '1a' : ''), fill: isFilled, borderWidth: 1.5, pointRadius,
    // Interrupt the line where the member took no samples.
    data: points.filter(p => p.time_ms >= start).flatMap((p, k, all) => [
      ...k && p.time_ms - all[k - 1].time_ms > gap ? [{x: p.time_ms - 1, y: null}] : [], {x: p.time_ms, y: value(p)}]),
  }));
  x.min = start;
  x.max = end;
  if (isBinary) y.ticks.stepSize = 2 ** Math.ceil(Math.log2(Math.max(1024, ...chart.data.datasets.flatMap(d => d.data.map(p => p.y))) / 4));
  chart.update();
}

function linesOf(spec, sources, byMember) {
  if (byMember) return sources.map(({name, points}, i) => ({label: name, tone: COLORS[i % COLORS.length], points, value: spec.total}));
  return spec[range === LIVE ? 'live' : 'hourly'].map(([field, label, tone]) => ({label, tone, points: sources[0]?.points ?? [], value: p => p[field]}));
}

// Return {element, poll(members), reset(), close()}. With byMember, each member is
// one line; otherwise poll receives a single member, which is shown in detail.
export function charts({byMember}) {
  const panels = CHARTS.map(spec => ({spec, legend: h('span.legend'), canvas: h('canvas', {role: 'img', 'aria-label': `Chart: ${spec.title}`})}));
  const missing = h('span.muted', {id: 'missing'}), chooser = select('Period', RANGES, () => {
    range = +chooser.value;
    sources = [];
    copies = null;
    poll(members);
  });
  let members = [], sources = [], copies, frame; // a source is {id, name, points, fetchedAt, isBusy, hasCopy, hasFailed}

  function draw() {
    const failed = sources.filter(s => s.hasFailed).map(s => s.name);
    update(missing, failed.length > 0 && `No current samples from ${failed.join(', ')}. `,
      range !== LIVE && 'By the hour; the size excludes blobs.');
    for (const panel of panels) {
      const lines = linesOf(panel.spec, sources, byMember);
      update(panel.legend, lines.map(({label, tone}) => h('span.series' + tone, {}, label)));
      drawChart(panel.chart ??= newChart(panel.canvas, panel.spec), panel.spec, lines, !byMember);
    }
  }

  // The members respond at almost the same time, so draw once for all of them.
  function drawSoon() {
    frame ??= setTimeout(() => {
      frame = null;
      if (element.isConnected) draw();
    }, 150);
  }

  async function fetchInto(source, isReachable) {
    if (source.isBusy || range !== LIVE && Date.now() - source.fetchedAt < MINUTE) return;
    const now = Date.now();
    source.isBusy = true;
    const points = await (range !== LIVE ? fetchHourly(source) : isReachable ? fetchLive(source) : Promise.resolve()).catch(() => null);
    Object.assign(source, {hasFailed: !points || !isReachable}, points && {points}, (points || !isReachable && range !== LIVE) && {fetchedAt: now});
    // A member that is down or has restarted cannot supply its earlier samples.
    if (range === LIVE && !source.hasCopy) {
      const copy = (await (copies ??= fetchSeconds().catch(() => ({})))).copies?.find(({id}) => id === source.id);
      Object.assign(source, {hasCopy: true, points: merge(copy?.history ?? [], source.points)});
    }
    source.isBusy = false;
    drawSoon();
  }

  function poll(next) {
    members = next;
    sources = members.map(({id, name}) => Object.assign(sources.find(s => s.id === id) ?? {id, points: [], fetchedAt: 0}, {name: name || id}));
    sources.forEach((source, i) => fetchInto(source, members[i].status !== 'unreachable'));
  }

  function close() {
    for (const panel of panels) panel.chart = panel.chart?.destroy();
  }

  const element = h('div.stack', {}, h('div.card-head.range', {}, h('h2', {}, 'Load'), missing, chooser),
    h('div.halves', {}, panels.map(({spec, legend, canvas}) => card([spec.title, byMember && spec.note], legend, h('div.chart', {title: spec.hint}, canvas)))));
  chooser.value = range;
  return {element, poll, close, reset() {
    close();
    drawSoon();
  }};
}
