// SPDX-License-Identifier: Apache-2.0
// The end of this node's logs.

import {request} from './api.js';
import {badge, card, empty, failure, h, select, update, visible} from './dom.js';

const LINES = 300;
const LOGS = {server: 'Server log', slow: 'Slow requests', access: 'Access log', security: 'Security log', audit: 'Audit trail'};
const LEVELS = {ERROR: 'bad', WARNING: 'warn', INFO: 'info'};

function showLine(line) {
  let record;
  try {
    // Node IDs exceed the precision of a number.
    record = JSON.parse(line, (name, value, context) => typeof value === 'number' ? context?.source ?? value : value);
  } catch {
    record = {message: line};
  }
  const {time, timestamp = time ?? '', level, message, target, chain, ...fields} = record;
  return h('div.line', {}, h('span.muted', {}, String(timestamp).replace('T', ' ').slice(0, 23)),
    h('span', {}, level && badge(LEVELS[level] ?? 'plain', level)),
    h('span', {}, visible(String(message ?? fields.event ?? '')), ' ', h('span.muted', {}, visible(Object.entries(fields)
      .map(([name, value]) => `${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`).join('  ')))));
}

function open(root) {
  const list = h('div.log', {id: 'log', tabindex: 0, 'aria-label': 'Log records'}, h('p.quiet', {}, 'Loading…'));
  const chooser = select('Log', LOGS, load);
  const filter = h('input', {type: 'search', 'aria-label': 'Filter', placeholder: 'Filter', oninput: draw});
  const follow = h('input', {type: 'checkbox', checked: true});
  let lines = [];

  function draw() {
    const shown = lines.filter(line => line.toLowerCase().includes(filter.value.toLowerCase()));
    const isAtEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 8;
    update(list, shown.length ? shown.map(showLine)
      : lines.length ? empty('No record matches', `The filter applies to the last ${LINES} records.`)
        : empty('This log is empty', chooser.value === 'access' ? 'Set log.access to record every request.' : 'New records appear here.'));
    if (isAtEnd) list.scrollTop = list.scrollHeight;
  }

  async function load() {
    const name = chooser.value;
    const [content, error] = await request(`v1/logs/${name}?lines=${LINES}`).then(t => [t], e => [null, e]);
    if (name !== chooser.value) return;
    if (error) return update(list, failure(error));
    lines = content.split('\n').filter(Boolean);
    draw();
  }

  root.append(card('Logs of this node', h('div.toolbar', {}, h('label', {}, follow, ' Follow'), filter, chooser), list));
  return {onStatus: () => follow.checked && load()};
}

export default {title: 'Logs', needs: ['cluster', 'admin'], open};
