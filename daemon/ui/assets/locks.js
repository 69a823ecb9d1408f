// SPDX-License-Identifier: Apache-2.0
// The holders of the tenant's locks, and their waiters.

import {V1, json, pathOf, showPath} from './api.js';
import {dialog, notify} from './dialog.js';
import {badge, button, card, code, count, duration, empty, failure, h, table, update} from './dom.js';

const LIMIT = 500;

const nameOf = l => l.space ? `/${l.space}/${showPath(pathOf(l, 'key'))}` : `deleted inode ${l.ino}`;

const label = (l, name) => h('span.name', {}, name in l || `${name}_base64` in l ? showPath(pathOf(l, name)) : '–');

const stateOf = l => l.revoked ? badge('bad', 'revoked') : l.granted ? badge('good', 'held') : badge('warn', 'waiting');

// Resolve to the names of the other files that the holder of lock has locked.
async function otherLocks(tenant, lock) {
  const all = [];
  for (let page = {more: true}; page.more; all.push(...page.locks))
    page = await json(`v1/locks?offset=${all.length}`, {tenant});
  return [...new Set(all.filter(l => l.granted && l.session === lock.session && l.ino !== lock.ino).map(nameOf))];
}

async function release(tenant, lock) {
  const result = await dialog({
    title: `Release ${nameOf(lock)}`, action: 'Release', isDestructive: true,
    async preview() {
      const others = await otherLocks(tenant, lock);
      return {effect: [
        h('p.name', {}, 'The holder ', code(showPath(pathOf(lock, 'holder')) || lock.session), ' is fenced at once, and cannot reclaim the lock.'),
        lock.pid > 0 && h('p', {}, 'Until each process that loses a lock is killed, writes through that mount fail for its user. If one runs as root, they fail for every user.'),
        h('p.name', {}, others.length ? `It also loses its other locks: ${others.join(', ')}.` : 'It has no other locks.')]};
    },
    run: () => json(`${V1}lock/revoke?space=${lock.space}&key=${pathOf(lock, 'key')}`, {tenant, body: {session: lock.session}}),
  });
  if (result) notify(`The lock becomes free when its holder has stopped, or when its lease of ${result.ttl} s ends.`);
}

function showLocks({tenant, isAdmin}, {locks, more}) {
  if (!locks.length) return empty('No locks are held', 'Locks taken with ', code('flock'), ' in a mount or with ', code('tally lock'), ' appear here.');
  const rows = locks.map(l => ({...l, name: nameOf(l)}))
    .sort((a, b) => a.name.localeCompare(b.name) || b.granted - a.granted);
  return [
    table(['File', 'State', 'Mode', 'Holder', 'User', 'Command', '>Process', '>Age', ''], rows.map(l => [
      h('strong.name', {}, l.name), stateOf(l),
      l.type + (l.kind === 'posix' ? `, bytes ${l.start} to ${l.end.length > 18 ? 'end' : l.end}` : ''),
      label(l, 'holder'), label(l, 'user'), label(l, 'command'), l.pid || '–', l.granted ? duration(l.age) : '–',
      isAdmin && l.granted && !l.revoked && l.space && button('Release', () => release(tenant, l), '.small')])),
    more && h('p.quiet', {}, `Only the first ${count(LIMIT)} are shown; `, code('tally lock list'), ' lists more.')];
}

function open(root, context) {
  const list = h('div', {id: 'locks'}, h('p.quiet', {}, 'Loading…'));
  let isBusy = false;
  root.append(card('Locks', null, list));
  return {async onStatus() {
    if (isBusy) return;
    isBusy = true;
    update(list, await json(`v1/locks?limit=${LIMIT}`, {tenant: context.tenant, isPolled: true}).then(page => showLocks(context, page), failure));
    isBusy = false;
  }};
}

export default {title: 'Locks', open};
