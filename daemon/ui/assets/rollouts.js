// SPDX-License-Identifier: Apache-2.0
// The mirrors of a directory, and pausing and resuming their rollout.

import {V1, decodeText, encodeText, json, parentOf, query, request, showPath, trimPath} from './api.js';
import {dialog} from './dialog.js';
import {badge, button, card, code, count, duration, empty, failure, fill, form, h, input, loading, oneAtATime, plural, select, table, time, toolbar,
  update, visible} from './dom.js';

const TONES = {current: 'good', installed: 'good', updating: 'info', waiting: 'info', trying: 'info', stopped: 'plain', stale: 'warn'};
const SAMPLE = /^tally_mirrors\{tenant="(.*?)",space="(\w+)",prefix="(.*)",state="(\w+)"\} (\d+)$/gm;

const link = (space, prefix) => '#/rollouts?' + query({space, prefix: prefix || '/'});

const tone = status => TONES[status] ?? 'bad';

function statusOf({stale, stopped, state, error}) {
  if (stale) return 'stale';
  if (stopped && state !== 'failed' && !error) return 'stopped';
  return state !== 'idle' ? state : error ? 'error' : 'installed';
}

// Resolve to the number n of mirrors that each rollout has with each status. Only the
// metrics enumerate the rollouts, and they are closed to a confined API key.
export const loadRollouts = async () => [...(await request('metrics', {isPolled: true})).matchAll(SAMPLE)].map(([, owner, space, label, status, n]) => {
  const prefix = label.replace(/(%..)|[^%]+/g, (text, byte) => byte ?? encodeText(text));
  return {owner, space, prefix, status, n: +n, href: link(space, trimPath(prefix))};
});

async function loadIndex(tenant) {
  const rows = new Map();
  for (const {owner, space, prefix, status, n, href} of await loadRollouts()) {
    if (owner !== tenant) continue;
    if (!rows.has(href)) rows.set(href, [h('a.name', {href}, h('strong', {}, showPath(prefix) || '/')), space, []]);
    rows.get(href)[2].push(badge(tone(status), `${count(n)} ${status}`), ' ');
  }
  return rows.size ? table(['Directory', 'Namespace', 'Mirrors'], [...rows].sort(([a], [b]) => a.localeCompare(b)).map(([, row]) => row))
    : empty('No mirrors have reported', 'Hosts that run ', code('tally mirror'), ' appear here.');
}

function showRollout({paused, halts, hosts}) {
  if (!hosts.length && !paused) return empty('No mirrors have reported', 'Hosts that run ', code('tally mirror'), ' for this directory appear here.');
  const versions = [...new Set(hosts.map(host => host.version).filter(Boolean))];
  return [
    paused && h('p', {}, badge('warn', 'paused'), ' No mirror installs a new version.'),
    halts.map(halt => h('p.name', {}, badge('bad', 'halted'), ' Version ', code(halt.version), ` failed on ${visible(halt.host)} at ${time(halt.time)}: ${visible(halt.error)}`)),
    versions.map(version => h('p.quiet', {}, 'Version ', code(version), ` is on ${count(hosts.filter(host => host.version === version).length)} of ${plural(hosts.length, 'mirror')}.`)),
    table(['Host', 'Directory', 'Status', 'Version', '>Installed', '>Reported', 'Error'], hosts.map(host => [
      [h('strong', {}, visible(host.host)), host.canary && [' ', badge('info', 'canary')]], h('span.name', {}, visible(host.directory)), badge(tone(statusOf(host)), statusOf(host)),
      host.version ? code(host.version) : '–', host.version ? `${duration(host.version_age_seconds)} ago` : '–', `${duration(host.age_seconds)} ago`,
      host.error && h('span.name', {}, visible(host.error))]))];
}

const names = hosts => hosts.map(host => visible(host.host)).join(', ');

// Each returns the effect of a verb, or nothing if it would have none.
const VERBS = {
  pause: ({paused, hosts}) => !paused && `Until the rollout is resumed, its ${plural(hosts.length, 'mirror')} will install no new version, and a new host gets no files.`,
  resume: ({paused, halts, hosts}) => `The present version will be installed on ${plural(hosts.length, 'mirror')}` +
    (halts.length ? `, even if it is one that has failed on ${names(halts)}.` : paused ? '.' : ', also on any that has rejected it.'),
  forget({hosts}) {
    const absent = hosts.filter(host => host.stale || host.stopped);
    return absent.length > 0 && `This removes the reports of ${plural(absent.length, 'stale or stopped mirror')}: ${names(absent)}. Their files remain.`;
  },
};

function rolloutCard({tenant, canWrite}, space, prefix) {
  const target = query({space, prefix}), body = h('div', {id: 'rollout'}, loading()), name = `/${space}/${showPath(prefix)}`;
  const read = () => json(`${V1}rollout?${target}`, {tenant});
  const poll = oneAtATime(async () => update(body, await read().then(showRollout, failure)));
  const control = (verb, action) => button(action, () => dialog({
    title: `${action}: ${name}`, action, isDestructive: verb === 'forget',
    async preview() {
      const effect = VERBS[verb](await read());
      return {isRefused: !effect, effect: h('p', {}, effect || 'Nothing would change.')};
    },
    run: () => json(`${V1}rollout/control?verb=${verb}&${target}`, {tenant, method: 'POST'}),
  }).then(poll));
  return {poll, element: card(h('span.name', {}, name), toolbar(h('a.button', {href: '#/changes?' + query({path: prefix})}, 'Recent changes'),
    canWrite && [control('pause', 'Pause'), control('resume', 'Resume'), control('forget', 'Forget absent mirrors')]), body)};
}

function open(root, context) {
  const chooser = select('Namespace', {keys: 'Keys', blobs: 'Blobs'});
  const directory = input('prefix', {'aria-label': 'Mirrored directory', placeholder: 'Directory'});
  const detail = h('div'), index = h('div', {id: 'rollouts'}, !context.isConfined ? loading() : h('p.quiet', {}, 'Enter the directory that the hosts mirror.'));
  const pollIndex = oneAtATime(async () => update(index, await loadIndex(context.tenant).catch(failure)));
  let shown;

  root.append(card('Rollouts', form('.toolbar', () => { location.hash = link(chooser.value, trimPath(encodeText(directory.value))); },
    chooser, directory, h('button', {}, 'Show')), index), detail);
  return {
    onRoute({space, prefix = parentOf(context.prefix)}) {
      chooser.value = space === 'blobs' ? space : 'keys';
      directory.value = decodeText(prefix);
      shown = prefix ? rolloutCard(context, chooser.value, trimPath(prefix)) : null;
      fill(detail, shown?.element);
    },
    onStatus() {
      if (!context.isConfined) pollIndex();
      shown?.poll();
    },
  };
}

export default {title: 'Rollouts', open};
