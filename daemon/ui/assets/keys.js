// SPDX-License-Identifier: Apache-2.0
// The key browser: directories, search, and one entry with its history.

import {SLOW, V1, decodeText, encodeText, ignoring, joinPath, json, keyLink, member, parentOf, pathOf, query, request, save, showPath,
  trimPath} from './api.js';
import {timeline} from './changes.js';
import {attempt} from './dialog.js';
import {badge, button, bytes, card, concealed, count, empty, facts, failure, fill, form, h, input, loading, present, select, time, toolbar,
  update} from './dom.js';
import {create, edit, isEditable, remove, removeDirectory, routeOf, upload} from './edit.js';

const PAGE = 200;
const SEARCH_PAGE = 5000;
const SEARCH_STEP = 100000; // names that are compared before the user is asked
const TEXT_MAX = 65536; // characters of a value that are shown
const SPACES = {keys: 'Keys', blobs: 'Blobs', cache: 'Cache'};

function showValue(entry) {
  const text = entry.data ?? null;
  if (text === '') return h('p.quiet', {}, 'The value is empty.');
  if (text !== null)
    return [h('pre.value', {tabindex: 0}, text.slice(0, TEXT_MAX)),
      text.length > TEXT_MAX && h('p.quiet', {}, `Only the first ${count(TEXT_MAX)} characters are shown.`)];
  const data = member(entry, 'data');
  return [h('pre.value', {tabindex: 0}, Array.from(data.slice(0, 512), b => b.toString(16).padStart(2, '0')).join(' ')),
    h('p.quiet', {}, data.length > 512 ? 'Binary data; the first 512 bytes in hexadecimal.' : 'Binary data, in hexadecimal.')];
}

async function download({tenant, space}, key) {
  const route = `${routeOf(space, 'get')}?key=${key}`;
  save(decodeText(key.replace(/.*\//, '')), await request(route, {...SLOW, tenant, as: 'blob', headers: {Accept: 'application/octet-stream'}}));
}

function entryActions(place, key, entry) {
  const isFile = entry.attr.type === 'file';
  return toolbar(isFile && button('Download', () => attempt(() => download(place, key))),
    place.canWrite && isEditable(entry) && button('Edit', () => edit(place, key, entry)),
    place.canWrite && entry.attr.type !== 'dir' && button('Delete', () => remove(place, key), '.danger'));
}

async function loadCard(place, key, isRevealed) {
  const {tenant, space} = place, target = `space=${space}&path=${key}`;
  const entry = await (space === 'blobs' ? json(`${V1}fs/stat?${target}`, {tenant}).then(attr => ({attr}))
    : json(`${V1}fs/read?${target}&hide_private=${!isRevealed}`, {tenant})).catch(ignoring('TALLY_ENOTFOUND'));
  const attr = entry?.attr, reload = async reveal => element.replaceWith(await loadCard(place, key, reveal));
  const element = card([h('span.name', {}, showPath(key)), ' ', attr && attr.type !== 'file' && badge('plain', attr.type)], entry && entryActions(place, key, entry), attr ? [
      h('div.inline', {}, facts([['Size', bytes(attr.size)], ['Modified', time(attr.mtime_ns / 1e6)], ['Version', count(attr.version)],
        ['Revision', count(attr.revision)], ['Owner', `${attr.uid}:${attr.gid}`], ['Mode', attr.mode],
        attr.expires_at_ms && ['Expires', time(attr.expires_at_ms)]])),
      entry.private ? concealed('Show value', () => reload(true)) : space !== 'blobs' && showValue(entry),
      isRevealed && h('p.quiet', {}, button('Hide value', () => attempt(() => reload(false)), '.small')),
    ] : empty('No such entry', 'It may have been deleted or renamed, or it has expired.'));
  return element;
}

async function loadEntry(place, key) {
  const {space} = place, history = h('div', {id: 'history'});
  if (space !== 'cache') present(history, () => timeline(place, {path: key, space}, place.refresh));
  return [await loadCard(place, key, false), space !== 'cache' && card('History', null, history)];
}

function showDirectory(place, dir) {
  const {space, canWrite} = place, hasHistory = space !== 'cache';
  return card(h('span.name', {}, dir ? showPath(dir) + '/' : SPACES[space]), toolbar(
    hasHistory && h('a.button', {href: '#/changes?' + query({path: dir})}, 'Recent changes'),
    hasHistory && dir && h('a.button', {href: '#/rollouts?' + query({space, prefix: dir})}, 'Mirrors'),
    hasHistory && dir && canWrite && button('Delete directory', () => removeDirectory(place, dir), '.danger')),
  empty('No entry is selected', 'Choose one to see its value and its history.'));
}

// Return an item with a button that replaces it with the items from load().
function moreItem(text, load) {
  const item = h('li', {}, button(text, async event => {
    event.target.disabled = true;
    const items = await load().catch(error => [h('li', {}, failure(error))]);
    item.replaceWith(...items);
    items[0]?.firstChild.focus();
  }));
  return Object.assign(item, {load});
}

// Load further pages of items, until there are as many entries as the user had opened.
async function extend(items, length) {
  while (items.at(-1).load && items.length - 1 < length) items.push(...await items.pop().load());
  return items;
}

async function loadPage(place, dir, after) {
  const {tenant, space} = place;
  const {entries, more} = await json(`${V1}fs/list?${query({space, path: dir, limit: PAGE, after})}`, {tenant});
  if (!entries.length && !after)
    return h('li', {}, empty(dir ? 'This directory is empty' : 'Nothing is stored here yet', place.canWrite && 'Upload a file, or write to a mount.'));
  return [...entries.map(entry => {
    const name = pathOf(entry, 'name'), path = joinPath(dir, name), isDir = entry.type === 'dir';
    return h('li', {}, h(isDir ? 'a.dir' : 'a', {href: isDir ? keyLink(space, path) : keyLink(space, dir, path)},
      h('span.name', {}, showPath(name) + (isDir ? '/' : '')), !isDir && h('span.muted', {}, bytes(entry.size))));
  }), ...more ? [moreItem('Show more', () => loadPage(place, dir, pathOf(entries.at(-1), 'name')))] : []];
}

// List the paths that contain q. The daemon has no index for that, so the page
// reads the names in order.
async function search(place, q, after) {
  const {tenant, space, prefix} = place, text = decodeText(q).toLowerCase(), isFirst = !after, found = [];
  const link = (key, label) => h('li', {}, h('a', {href: '#/keys?' + query({space, q, key})}, h('span.name', {}, label, showPath(key))));
  let more = true;
  for (let seen = 0; more && seen < SEARCH_STEP && found.length < PAGE; seen += SEARCH_PAGE) {
    const page = await json(`${routeOf(space, 'iterate/prefix')}?${query({prefix, after, limit: SEARCH_PAGE})}`, {tenant});
    const paths = page.data.map(key => pathOf({key, key_base64: key.base64}, 'key'));
    const matches = paths.filter(path => decodeText(path).toLowerCase().includes(text)), room = PAGE - found.length;
    found.push(...matches.slice(0, room));
    more = page.more || matches.length > room;
    after = matches.length > room ? found.at(-1) : paths.at(-1);
  }
  const items = found.map(path => link(path));
  if (more) return [...items, moreItem('Search further', () => search(place, q, after))];
  if (found.length) return items;
  return [h('li.quiet', {}, isFirst ? 'No name contains this text.' : 'There are no further matches.'),
    ...isFirst && space !== 'cache' ? [link(trimPath(q), 'History of ')] : []];
}

function open(root, context) {
  const chooser = select('Namespace', SPACES, () => { location.hash = keyLink(chooser.value); });
  const finder = input('q', {type: 'search', 'aria-label': 'Search the names', placeholder: 'Search'});
  const crumbs = h('nav.crumbs', {'aria-label': 'Directory', tabindex: -1}), actions = toolbar();
  const [list, detail] = [h('ul.entries', {id: 'entries'}), h('div.stack', {id: 'entry'})];
  const onSearch = () => refresh('#/keys?' + query({space: chooser.value, q: encodeText(finder.value)}));
  let listed, params;

  // Show the present state, at another address if one is given.
  function refresh(hash = location.hash) {
    if (!root.isConnected) return;
    if (hash === location.hash) onRoute(params);
    else location.hash = hash;
  }

  function showLocation(place, dir, q) {
    const {space} = place, parts = dir ? dir.split('/') : [];
    // The link that had the focus is about to be removed.
    if (list.contains(document.activeElement) || crumbs.contains(document.activeElement)) crumbs.focus();
    finder.value = decodeText(q);
    fill(crumbs, h('a', {href: keyLink(space)}, space), q && ' / search results',
      parts.map((part, i) => [' / ', h('a.name', {href: keyLink(space, parts.slice(0, i + 1).join('/'))}, showPath(part))]));
    fill(actions, place.canWrite && [space !== 'blobs' && button('New key', () => create(place, dir), '.small'),
      button('Upload', () => upload(place, dir), '.small')]);
    fill(list, loading());
  }

  function markCurrent(parent) {
    for (const a of parent.querySelectorAll('a')) a.setAttribute('aria-current', a.hash === location.hash);
    return parent;
  }

  // The old items remain meanwhile, so that the user's place in a long list is not lost.
  async function loadList(place, dir, q) {
    const token = list.token = {}, length = markCurrent(list).querySelectorAll('a').length;
    const first = q ? search(place, q) : loadPage(place, dir).catch(ignoring('TALLY_ENOTFOUND'));
    const items = await first.then(page => extend([page ?? empty('No such directory', 'It may have been deleted or renamed.')].flat(), length))
      .catch(failure);
    if (token !== list.token) return;
    const focused = list.contains(document.activeElement) && document.activeElement;
    update(list, [...markCurrent(h('ul', {}, items)).children]);
    if (focused) ([...list.querySelectorAll('a, button')].find(e => e.hash === focused.hash) ?? crumbs).focus({preventScroll: true});
  }

  function onRoute(next) {
    const {q, key, dir = q || !key ? '' : parentOf(key)} = params = next;
    const space = chooser.value = Object.hasOwn(SPACES, next.space) ? next.space : 'keys';
    const place = {...context, space, refresh}, listing = query({space, dir, q});
    present(detail, async () => key ? loadEntry(place, key) : showDirectory(place, dir))
      .then(() => key && detail.offsetTop > list.offsetTop && detail.scrollIntoView());
    if (listed !== listing) showLocation(place, dir, q);
    listed = listing;
    loadList(place, dir, q);
  }

  root.append(h('div.browser', {}, h('section.card', {}, form('.toolbar', onSearch, chooser, finder),
    h('div.location', {}, crumbs, actions), list), detail));
  return {onRoute, onReconnect: refresh};
}

export default {title: 'Keys', open};
