// SPDX-License-Identifier: Apache-2.0
// The key browser, with archived versions and their differences.

import {V1, encodePath, json, member, showPath} from './api.js';
import {badge, bytes, card, code, count, empty, facts, failure, fill, h, select, table, time} from './dom.js';

const PAGE = 200;
const VERSIONS_SHOWN = 100;
const TEXT_MAX = 65536; // characters of a value that are shown
const DIFF_CELLS_MAX = 4e6;
const DIFF_LINES_MAX = 2000;
const CONTEXT = 3;
const SLOW = {timeoutMs: 600000}; // the daemon replays its archive

const link = (space, dir, key) => `#/keys?space=${space}&dir=${dir}` + (key ? `&key=${key}` : '');
const join = (dir, name) => dir ? `${dir}/${name}` : name;

// Return a value as text, or null if it is binary.
const textOf = entry => entry.data ?? null;

// Compare two arrays of lines by their longest common subsequence. Return
// [mark, line] pairs, where the mark is " ", "-" or "+". A change too large to
// compare is shown as a replacement.
function diffLines(a, b) {
  let head = 0, tail = 0;
  while (head < a.length && a[head] === b[head]) head++;
  while (tail < Math.min(a.length, b.length) - head && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  const x = a.slice(head, a.length - tail), y = b.slice(head, b.length - tail);
  const out = a.slice(0, head).map(line => [' ', line]);
  let i = 0, j = 0;
  if (x.length * y.length <= DIFF_CELLS_MAX) {
    const width = y.length + 1, common = new Uint16Array((x.length + 1) * width);
    for (let p = x.length - 1; p >= 0; p--)
      for (let q = y.length - 1; q >= 0; q--)
        common[p * width + q] = x[p] === y[q] ? common[(p + 1) * width + q + 1] + 1
          : Math.max(common[(p + 1) * width + q], common[p * width + q + 1]);
    while (i < x.length && j < y.length) {
      if (x[i] === y[j]) out.push([' ', x[i++]]), j++;
      else if (common[(i + 1) * width + j] >= common[i * width + j + 1]) out.push(['-', x[i++]]);
      else out.push(['+', y[j++]]);
    }
  }
  return out.concat(x.slice(i).map(line => ['-', line]), y.slice(j).map(line => ['+', line]),
    a.slice(a.length - tail).map(line => [' ', line]));
}

function showDiff(before, after) {
  if (before === null || after === null) return h('p.quiet', {}, 'Binary values cannot be compared.');
  if (before === after) return h('p.quiet', {}, 'The contents are the same.');
  const split = text => text.match(/[^\n]*\n|[^\n]+/g) ?? [];
  const lines = diffLines(split(before), split(after));
  const marksEnd = before && after && before.endsWith('\n') !== after.endsWith('\n');
  const isNear = i => lines.slice(Math.max(0, i - CONTEXT), i + CONTEXT + 1).some(([mark]) => mark !== ' ');
  const shown = [];
  for (let i = 0; i < lines.length && shown.length < DIFF_LINES_MAX; i++) {
    const [mark, line] = lines[i];
    if (isNear(i))
      shown.push(h({'+': 'ins', '-': 'del', ' ': 'span'}[mark], {}, `${mark} ${line.replace('\n', '').slice(0, TEXT_MAX)}`,
        marksEnd && !line.endsWith('\n') && h('i.muted', {}, ' (no newline)')));
    else if (!i || isNear(i - 1))
      shown.push(h('span.muted', {}, '  …'));
  }
  return [h('pre.diff', {tabindex: 0}, shown),
    shown.length >= DIFF_LINES_MAX && h('p.quiet', {}, `Only the first ${count(DIFF_LINES_MAX)} lines are shown.`)];
}

function showValue(entry) {
  const text = textOf(entry);
  if (text === '') return h('p.quiet', {}, 'The value is empty.');
  if (text !== null)
    return [h('pre.value', {tabindex: 0}, text.slice(0, TEXT_MAX)),
      text.length > TEXT_MAX && h('p.quiet', {}, `Only the first ${count(TEXT_MAX)} characters are shown.`)];
  const data = member(entry, 'data');
  return [h('pre.value', {tabindex: 0}, Array.from(data.slice(0, 512), b => b.toString(16).padStart(2, '0')).join(' ')),
    h('p.quiet', {}, data.length > 512 ? 'Binary data; the first 512 bytes in hexadecimal.' : 'Binary data, in hexadecimal.')];
}

// Show the result of load() in target, unless a later call has superseded it.
async function present(target, load) {
  const token = target.token = {};
  fill(target, h('p.quiet', {}, 'Loading…'));
  const content = await load().catch(failure);
  if (target.token === token) fill(target, content);
}

async function loadHistory(space, key) {
  let versions = [], page;
  do {
    const position = page ? `&cursor=${page.cursor}&until=${page.until_revision}` : '';
    page = await json(`${V1}history?key=${key}&blob=${space === 'blobs'}&limit=10000${position}`, SLOW);
    versions = versions.concat(page.versions).slice(-VERSIONS_SHOWN - 1);
  } while (page.more);
  if (page.gaps.length && !versions.length) return empty('No history', 'The history of this entry was purged or is excluded.');
  if (!versions.length) return empty('No changes', 'This entry has not changed since the history began.');

  const read = (query = '') => json(`${V1}fs/read?path=${key}${query}`, SLOW)
    .then(textOf, error => error.code === 'TALLY_ENOTFOUND' ? '' : Promise.reject(error));
  const readAt = revision => read(`&point=${revision}`);
  const changes = h('div', {id: 'diff', 'aria-live': 'polite'});
  const compare = (title, before, after) => () => present(changes, async () =>
    [h('h3', {}, title), showDiff(await before(), await after())]).then(() => changes.scrollIntoView({block: 'nearest'}));
  const buttons = ({revision}) => [
    h('button.small', {onclick: compare(`Changes in revision ${count(revision)}`, () => readAt(revision - 1), () => readAt(revision)),
      'aria-label': `Changes in revision ${revision}`}, 'Changes'), ' ',
    h('button.small', {onclick: compare(`From revision ${count(revision)} to now`, () => readAt(revision), read),
      'aria-label': `Compare revision ${revision} with now`}, 'Compare with now')];
  return [
    h('div.versions', {}, table(['Revision', 'Time', 'Operation', 'Author', '>Difference'], versions.slice(-VERSIONS_SHOWN).reverse().map(v =>
      [count(v.revision), time(v.time), badge(['delete', 'expire'].includes(v.op) ? 'bad' : 'plain', v.op),
        v.author, space === 'keys' && buttons(v)]))),
    versions.length > VERSIONS_SHOWN && h('p.quiet', {}, `The newest ${VERSIONS_SHOWN} versions; `, code('tally history'), ' lists all.'),
    changes];
}

async function loadEntry(space, key) {
  const target = `space=${space}&path=${key}`;
  let entry;
  try {
    entry = space === 'blobs' ? {attr: await json(`${V1}fs/stat?${target}`)} : await json(`${V1}fs/read?${target}`);
  } catch (error) {
    if (error.code !== 'TALLY_ENOTFOUND') throw error;
  }
  const attr = entry?.attr;
  const history = h('div', {id: 'history'}, h('p.quiet', {}, 'Earlier versions are read from the continuous archive.'));
  return [
    card(h('span.name', {}, showPath(key)), attr && badge('plain', attr.type), attr ? [
      h('div.inline', {}, facts([['Size', bytes(attr.size)], ['Modified', time(attr.mtime_ns / 1e6)], ['Version', count(attr.version)],
        ['Revision', count(attr.revision)], ['Owner', `${attr.uid}:${attr.gid}`], ['Mode', attr.mode],
        attr.expires_at_ms && ['Expires', time(attr.expires_at_ms)]])),
      space === 'blobs' ? h('p.quiet', {}, 'Read the contents with ', code('tally blob get'), ' or through a mount.') : showValue(entry),
    ] : empty('No such entry', 'It may have been deleted or renamed, or it has expired.')),
    space !== 'cache' && card('History', h('button', {onclick: () => present(history, () => loadHistory(space, key))}, 'Load history'), history)];
}

async function loadPage(space, dir, after = '') {
  const {entries, more} = await json(`${V1}fs/list?space=${space}&path=${dir}&limit=${PAGE}` + (after && `&after=${after}`));
  const name = entry => encodePath(member(entry, 'name'));
  if (!entries.length && !after)
    return h('li', {}, empty(dir ? 'This directory is empty' : 'Nothing is stored here yet', 'Write to a mount, or run ',
      code({keys: 'tally set', blobs: 'tally blob put', cache: 'tally cache set'}[space]), '.'));
  const next = h('li', {}, h('button', {async onclick() {
    this.disabled = true;
    const items = await loadPage(space, dir, name(entries.at(-1))).catch(error => [h('li', {}, failure(error))]);
    next.replaceWith(...items);
    items[0]?.firstChild.focus();
  }}, 'Show more'));
  return [...entries.map(entry => {
    const path = join(dir, name(entry)), isDir = entry.type === 'dir';
    return h('li', {}, h(isDir ? 'a.dir' : 'a', {href: isDir ? link(space, path) : link(space, dir, path)},
      h('span.name', {}, showPath(name(entry)) + (isDir ? '/' : '')), !isDir && h('span.muted', {}, bytes(entry.size))));
  }), ...more ? [next] : []];
}

function open(root) {
  const spaces = {keys: 'Keys', blobs: 'Blobs', cache: 'Cache'};
  const chooser = select('Namespace', spaces, () => { location.hash = link(chooser.value, ''); });
  const input = h('input', {'aria-label': 'Path to open', placeholder: 'Open a path', spellcheck: 'false'});
  const crumbs = h('nav.crumbs', {'aria-label': 'Directory', tabindex: -1});
  const [list, detail] = [h('ul.entries', {id: 'entries'}), h('div.stack', {id: 'entry'})];
  let listed;

  // A path that does not exist opens as a key, because it may have a history.
  async function onsubmit(event) {
    event.preventDefault();
    const path = encodePath(new TextEncoder().encode(input.value)).replace(/^\/+|\/+$/g, '');
    const attr = await json(`${V1}fs/stat?space=${chooser.value}&path=${path}`).catch(() => ({}));
    location.hash = attr.type === 'dir' ? link(chooser.value, path) : link(chooser.value, path.replace(/\/?[^/]*$/, ''), path);
  }

  root.append(h('div.browser', {}, h('section.card', {}, h('form.toolbar', {onsubmit}, chooser, input), crumbs, list), detail));
  return {async onRoute({space, dir = '', key}) {
    chooser.value = space = Object.hasOwn(spaces, space) ? space : 'keys';
    present(detail, async () => key ? loadEntry(space, key)
      : h('section.card', {}, empty('No entry is selected', 'Choose one to see its value and its history.')));
    if (listed !== link(space, dir)) {
      const parts = dir ? dir.split('/') : [];
      // The link that had the focus is about to be removed.
      if (list.contains(document.activeElement) || crumbs.contains(document.activeElement)) crumbs.focus();
      listed = link(space, dir);
      fill(crumbs, h('a', {href: link(space, '')}, space),
        parts.map((part, i) => [' / ', h('a.name', {href: link(space, parts.slice(0, i + 1).join('/'))}, showPath(part))]));
      await present(list, () => loadPage(space, dir).catch(error => error.code === 'TALLY_ENOTFOUND'
        ? empty('No such directory', 'It may have been deleted or renamed.') : Promise.reject(error)));
    }
    for (const a of list.querySelectorAll('a')) a.setAttribute('aria-current', a.hash === location.hash);
  }};
}

export default {title: 'Keys', open};
