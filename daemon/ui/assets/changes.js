// SPDX-License-Identifier: Apache-2.0
// The timeline of edits, newest first, with filters, differences and revert.

import {SLOW, V1, decodeText, encodeText, json, keyLink, parentOf, pathOf, query, showPath, trimPath} from './api.js';
import {button, card, count, empty, failure, field, form, h, input, oneAtATime, present, select, time, toolbar, visible} from './dom.js';
import {loadDiff, loadEdit, pathLine, restore, revert, showGaps} from './undo.js';

const PAGE = 25; // rows
const PATHS_SHOWN = 8; // of one revision
const SPAN_FIRST = 64;
const FILTERS = [['path', 'Path', 'app/'], ['author', 'Author', 'user or API key'], ['since', 'Since', '2h, or a revision'],
  ['until', 'Until', 'now']];

// Yield the rows that start in (floor, top], newest first. Each is an edit, or with
// "all" a revision. The daemon lists the oldest first, so read windows that grow
// while they are sparse.
async function* readBackwards(list, {since_revision: after, until_revision: until}, floor, all) {
  for (let span = SPAN_FIRST, top = until; top > floor;) {
    const low = Math.max(floor, top - span), rows = [];
    const range = all ? {after: low, until: top} : {after, until, min_start: low + 1, max_start: top};
    let page;
    do {
      page = await list({...range, limit: 10000, cursor: page && encodeText(page.cursor)});
      for (const row of page.versions) {
        if (rows.at(-1)?.revision !== row.revision) rows.push({changes: [], total: 0, revisions: row.revision, first_revision: row.revision, ...row});
        if (!row.changes && rows.at(-1).total++ < PATHS_SHOWN) rows.at(-1).changes.push(row);
      }
    } while (page.more);
    top = low;
    if (rows.length < PAGE) span *= 4;
    yield* rows.reverse();
  }
}

// A name as the CLI prints and accepts it; see src/wire/api/name.h.
function showName(space, path) {
  const name = showPath(path);
  return space === 'keys' && !/^([-{#]|(keys|blobs|cache)(\/|$))/.test(name) ? name : `/${space}/${name}`;
}

function showChange(change, cause) {
  const path = pathOf(change, 'path'), from = pathOf(change, 'from'), isDir = change.kind === 'dir';
  return pathLine(change.op, from && `${showName(change.space, from)} → `,
    h('a', {href: isDir ? keyLink(change.space, path) : keyLink(change.space, parentOf(path), path)}, showName(change.space, path) + (isDir ? '/' : '')),
    cause && h('span.muted', {}, ` (${cause})`));
}

// Only the page of an entry has a space. There, each row but the newest is a version to return to.
function showRow({tenant, canWrite}, {path, space}, list, group, isNewest, onChange) {
  const {revision, revisions, changes, total} = group, patches = h('div.patches', {'aria-live': 'polite'});
  const isVersion = space && !isNewest && changes.some(c => pathOf(c, 'path') === path && !/delete|expire|rmdir/.test(c.op));
  let shown;
  const toggle = (text, load) => button(text, () => {
    shown = shown === text ? null : text;
    present(patches, async () => shown && load());
  }, '.small');
  return h('li', {'data-revision': revision},
    h('div', {}, h('strong', {}, String(revisions)), ' ', h('span.name', {}, visible(group.author)), h('p.muted', {}, time(group.time))),
    h('ul', {}, changes.slice(0, PATHS_SHOWN).map(c => showChange(c, group.cause)),
      total > PATHS_SHOWN && h('li.muted', {}, `and ${group.partial ? 'over ' : ''}${count(total - PATHS_SHOWN)} more`)),
    toolbar(toggle('Diff', () => group.first_revision < revision ? loadEdit(list, group) : loadDiff(tenant, {from: revision - 1, to: revision, path, space})),
      space && toggle('Compare with now', () => loadDiff(tenant, {from: revision, path, space})),
      canWrite && isVersion && button('Restore this version', () => revert(tenant, {path, space, since: revision}, onChange,
        {title: `Restore the version of revision ${revision}?`, action: 'Restore'}), '.small'),
      canWrite && button('Revert', () => revert(tenant, {revisions, path, space}, onChange), '.small')),
    patches);
}

// Resolve to the timeline for a filter of percent-encoded path, author, since and
// until, and optionally a space and all. onChange is called after a revert.
export async function timeline(context, filter, onChange) {
  const {tenant, canWrite} = context, {path, author, since, until, space, all} = filter;
  const list = args => json(`${V1}history?${query({path, author, all, blob: space && String(space === 'blobs'), ...args})}`, {...SLOW, tenant});
  const first = await list({since, until, limit: 1});
  const notes = [showGaps(first.gaps, 'path'), first.truncated && h('p.quiet', {}, `The history begins at ${time(first.oldest_time)}.`)];
  const top = first.until_revision;
  const floor = first.versions.length ? (first.versions[0].first_revision ?? first.versions[0].revision) - 1 : first.more ? first.since_revision : top;
  const source = readBackwards(list, first, floor, all), items = h('ul.timeline');
  let next = await source.next();
  if (next.done) return [empty('No changes', 'The history has none that match.'), notes];

  async function showMore() {
    for (let i = 0; i < PAGE && !next.done; i++, next = await source.next())
      items.append(showRow(context, filter, list, next.value, !items.firstChild, onChange));
    older.hidden = next.done;
  }

  const older = button('Show older', oneAtATime(() => showMore().catch(error => older.replaceWith(failure(error)))));
  // Name revisions, so that the revert selects what is listed even as time passes.
  const revertAll = () => revert(tenant, {path, author, since: since && first.since_revision, until: top}, onChange);
  await showMore();
  return [canWrite && !space && (path || author || since) && h('p.selection', {}, button('Revert all that match', revertAll, '.small.danger')),
    items, older, notes];
}

function open(root, context) {
  const inputs = FILTERS.map(([name, , placeholder]) => input(name, {placeholder})), list = h('div', {id: 'changes'});
  const detail = select('Rows', {'': 'Edits', true: 'Every revision'}, onFilter);
  let filter;

  const refresh = () => root.isConnected && present(list, () => timeline(context, filter, () => refresh()));

  function onFilter() {
    const hash = '#/changes?' + query({...Object.fromEntries(inputs.map(i => [i.name, encodeText(i.value.trim())])), all: detail.value});
    if (hash === location.hash) refresh();
    else location.hash = hash;
  }

  root.append(card('Changes', context.isOperator && button('Restore to a point', () => restore(context, {path: filter.path}, refresh)),
    form('.fields.filters', onFilter, FILTERS.map(([, label], i) => field(label, inputs[i])), field('Rows', detail), h('button.primary', {}, 'Show')), list));
  return {onRoute({path = '', author, since, until, all}) {
    filter = {path: trimPath(path), author, since, until, all};
    detail.value = all ? 'true' : '';
    for (const i of inputs) i.value = decodeText(filter[i.name]);
    refresh();
  }};
}

export default {title: 'Changes', open};
