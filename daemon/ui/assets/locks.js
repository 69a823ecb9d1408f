// SPDX-License-Identifier: Apache-2.0
// The holders of the tenant's locks, and their waiters.

import {json, pathOf, showPath} from './api.js';
import {badge, card, code, count, empty, failure, h, table, update} from './dom.js';

const LIMIT = 500;

function showLocks({locks, more}) {
  if (!locks.length) return empty('No locks are held', 'Locks taken with ', code('flock'), ' in a mount or with ', code('tally lock'), ' appear here.');
  const rows = locks.map(l => ({...l, name: l.space ? `/${l.space}/${showPath(pathOf(l, 'key'))}` : `deleted inode ${l.ino}`}))
    .sort((a, b) => a.name.localeCompare(b.name) || b.granted - a.granted);
  return [
    table(['File', 'State', 'Mode', 'Holder', '>Process', '>Session', '>Fence'], rows.map(l => [
      h('strong.name', {}, l.name), l.granted ? badge('good', 'held') : badge('warn', 'waiting'),
      l.type + (l.kind === 'posix' ? `, bytes ${l.start} to ${l.end.length > 18 ? 'end' : l.end}` : ''),
      h('span.name', {}, showPath(pathOf(l, 'holder'))), l.pid || '–', code(l.session), l.fence ? code(l.fence) : '–'])),
    more && h('p.quiet', {}, `Only the first ${count(LIMIT)} are shown; `, code('tally lock list'), ' lists more.')];
}

function open(root, {tenant}) {
  const list = h('div', {id: 'locks'}, h('p.quiet', {}, 'Loading…'));
  let isBusy = false;
  root.append(card('Locks', null, list));
  return {async onStatus() {
    if (isBusy) return;
    isBusy = true;
    update(list, await json(`v1/locks?limit=${LIMIT}`, {tenant, isPolled: true}).then(showLocks, failure));
    isBusy = false;
  }};
}

export default {title: 'Locks', open};
