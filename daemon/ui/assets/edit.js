// SPDX-License-Identifier: Apache-2.0
// The dialogs that create, edit, upload and delete entries. Every write is
// conditional on the state that the user has seen.
//
// A place is the view's context with space and refresh(hash).

import {SLOW, V1, decodeText, encodeText, ignoring, joinPath, json, keyLink, parentOf, pathOf, query, request, showPath, trimPath} from './api.js';
import {dialog, notify} from './dialog.js';
import {bytes, code, count, facts, failure, field, h, input, plural, time} from './dom.js';
import {loadDiff, offerUndo, pathLine, pathList} from './undo.js';

const APPLY_MAX = 1 << 20; // bytes of records in one request

export const routeOf = (space, operation) => V1 + {keys: '', blobs: 'blob/', cache: 'cache/'}[space] + operation;

const stat = ({tenant, space}, path) => json(`${V1}fs/stat?${query({space, path})}`, {tenant}).catch(ignoring('TALLY_ENOTFOUND'));

const unchanged = attr => attr ? {'If-Match': `"${attr.revision}"`} : {'If-None-Match': '*'};

// For catch, in a dialog that shows its effect anew after a failure.
function explainChange(error) {
  if (!['TALLY_EPRECOND', 'TALLY_ECOMPARE', 'TALLY_EEXIST'].includes(error.code)) throw error;
  throw new Error('Another client has changed this since the preview, so nothing was done. Check the effect above, and confirm again.');
}

const describe = ({tenant, space}, key, attr) => facts([['Entry', `/${space}/${showPath(key)}`], ['Tenant', tenant], ['Size', bytes(attr.size)],
  ['Modified', time(attr.mtime_ns / 1e6)]]);

// Replace the entry that has these attributes, or create it if there are none.
// Unlike set, fs/write retains the time to live.
function write({tenant, space}, key, attr, body, ttl) {
  const route = attr && space !== 'blobs' ? `${V1}fs/write?${query({space, path: key})}` : `${routeOf(space, 'set')}?${query({key, ttl})}`;
  return json(route, {...SLOW, tenant, body, headers: unchanged(attr)});
}

function report({tenant, space, refresh}, text, result, hash) {
  if (!result) return;
  if (space === 'cache') notify(text);
  else offerUndo(text, tenant, result.revision, () => refresh());
  refresh(hash);
}

// Say whether a change to this path can be reverted.
async function undoNote({tenant, space}, key) {
  if (space === 'cache') return h('p', {}, 'The cache has no history, so this cannot be undone.');
  const {enabled, gaps} = await json(V1 + 'history/status', {tenant}).catch(() => ({}));
  if (!gaps) return null;
  const excluded = gaps.filter(gap => gap.excluded).map(gap => trimPath(pathOf(gap, 'path')));
  return enabled && !excluded.some(path => !path || `${key}/`.startsWith(path + '/') || path.startsWith(key + '/'))
    ? h('p.quiet', {}, 'You can revert this for as long as the history retains it.')
    : h('p.error', {}, 'The history is off or excludes entries here, so only a backup can bring them back.');
}

// A text area has only "\n", so it can hold a text whose lines all end alike.
const endOfLine = text => text.includes('\r\n') ? '\r\n' : '\n';

export const isEditable = ({attr, data}) => attr.type === 'file' && data !== undefined && data.replace(/\r\n?|\n/g, endOfLine(data)) === data;

const textArea = text => Object.assign(h('textarea', {name: 'value', rows: 14, spellcheck: 'false'}), {value: text});

const pathInput = ({prefix}, dir) => input('path', {required: true, value: decodeText(dir ? dir + '/' : prefix)});

export async function create(place, dir) {
  const [path, value, ttl] = [pathInput(place, dir), textArea(''), input('ttl', {type: 'number', min: 1})];
  const key = () => encodeText(path.value);
  const result = await dialog({
    title: 'New key', action: 'Create',
    fields: [h('div.fields', {}, field('Path', path), field('Expires after (seconds, optional)', ttl)), field('Value', value)],
    run: () => write(place, key(), null, new Blob([value.value]), ttl.value),
  });
  report(place, `Created ${showPath(key())}.`, result, keyLink(place.space, parentOf(key()), key()));
}

// The entry is no longer the one that the editor has loaded.
const overwrite = (place, key, loaded, body) => dialog({
  title: 'This key has changed since you opened it', action: 'Overwrite', isDestructive: true,
  async preview() {
    const {tenant, space} = place, attr = await stat(place, key);
    return {attr, effect: [
      h('p', {}, attr ? `Saving would discard revision ${count(attr.revision)}.` : 'It was deleted, and saving would create it again.',
        ' Cancel to return to your text.'),
      attr && space === 'keys' && h('div.patches', {}, await loadDiff(tenant, {from: loaded.revision, to: attr.revision, path: key, space}).catch(failure))]};
  },
  run: ({attr}) => write(place, key, attr, body).catch(explainChange),
});

export async function edit(place, key, {attr, data}) {
  const value = textArea(data);
  const result = await dialog({
    title: `Edit ${showPath(key)}`, action: 'Save', fields: field(`Value at revision ${count(attr.revision)}`, value),
    run() {
      const body = new Blob([value.value.replaceAll('\n', endOfLine(data))]);
      return write(place, key, attr, body).catch(error => [404, 412].includes(error.status) ? overwrite(place, key, attr, body) : Promise.reject(error));
    },
  });
  report(place, `Saved ${showPath(key)}.`, result);
}

export async function upload(place, dir) {
  const path = pathInput(place, dir);
  const chooser = input('file', {type: 'file', required: true, oninput() {
    if (chooser.files.length) path.value = joinPath(parentOf(path.value), chooser.files[0].name);
  }});
  const key = () => encodeText(path.value);
  const result = await dialog({
    title: `Upload to ${place.space}`, action: 'Upload', fields: [field('File', chooser), field('Path', path)],
    async preview() {
      const [file] = chooser.files, target = key();
      if (!file || !target) return {isRefused: true};
      const attr = await stat(place, target);
      return {attr, effect: attr ? [h('p', {}, h('strong', {}, `This replaces an existing entry with ${bytes(file.size)}.`)), describe(place, target, attr),
        await undoNote(place, target)] : h('p', {}, `This creates a new entry of ${bytes(file.size)}.`)};
    },
    run: ({attr}) => write(place, key(), attr, chooser.files[0]).catch(explainChange),
  });
  report(place, `Uploaded ${showPath(key())}.`, result, keyLink(place.space, parentOf(key()), key()));
}

export async function remove(place, key) {
  const result = await dialog({
    title: `Delete ${showPath(key)}?`, action: 'Delete', isDestructive: true,
    async preview() {
      const attr = await stat(place, key);
      return attr ? {attr, effect: [describe(place, key, attr), await undoNote(place, key)]}
        : {isRefused: true, effect: h('p', {}, 'This entry no longer exists.')};
    },
    run: ({attr}) => json(`${routeOf(place.space, 'delete')}?key=${key}`, {tenant: place.tenant, method: 'DELETE', headers: unchanged(attr)})
      .catch(explainChange),
  });
  report(place, `Deleted ${showPath(key)}.`, result);
}

// Delete a tree in one revision, as `tally delete -r` does.
export async function removeDirectory(place, dir) {
  const {tenant, space} = place, prefix = dir + '/';
  const result = await dialog({
    title: `Delete ${showPath(prefix)} and everything in it?`, action: 'Delete directory', isDestructive: true,
    async preview() {
      const dump = await request(`${V1}dump?${query({prefix, only: space, base: true, no_values: true})}`, {...SLOW, tenant});
      const records = dump.split('\n').filter(Boolean).map(line => JSON.parse(line)), end = records.pop(), entries = records.slice(1);
      if (end.type !== 'end') throw new Error(`The directory cannot be read: ${end.value}.`);
      const body = new Blob(entries.map(({key, key_base64}) => JSON.stringify({type: 'removal', key, key_base64}) + '\n'));
      const isTooLarge = body.size > APPLY_MAX;
      return {body, expect: end.value, isRefused: isTooLarge || !entries.length, effect: [
        h('p', {}, h('strong', {}, plural(entries.length, 'entry', 'entries')), ' would be removed from the tenant ', code(tenant), '.'),
        pathList(entries, entry => pathLine('remove', showPath(pathOf(entry, 'key')) + (entry.type === 'dir' ? '/' : ''))),
        isTooLarge ? h('p.error', {}, 'That is too many for this page; use ', code('tally delete -r'), '.') : await undoNote(place, dir)]};
    },
    run: ({body, expect}) => json(`${V1}apply?${query({space, prefix, expect})}`, {...SLOW, tenant, body}).catch(explainChange),
  });
  report(place, `Deleted ${showPath(prefix)}.`, result, keyLink(space, parentOf(dir)));
}
