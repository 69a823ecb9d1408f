// SPDX-License-Identifier: Apache-2.0
// The timeline of changes, newest first, with filters, differences and revert.

import {SLOW, V1, decodeText, encodeText, json, keyLink, parentOf, pathOf, query, showPath, trimPath} from './api.js';
import {button, card, count, empty, failure, field, form, h, input, oneAtATime, present, time, toolbar, visible} from './dom.js';
import {loadDiff, pathLine, restore, revert, showGaps} from './undo.js';

const PAGE = 25; // revisions
const PATHS_SHOWN = 8; // of one revision
const SPAN_FIRST = 64;
const FILTERS = [['path', 'Path', 'app/'], ['author', 'Author', 'user or API key'], ['since', 'Since', '2h, or a revision'],
  ['until', 'Until', 'now']];

// Yield {revision, time, author, changes, total} for the revisions in (floor, top],
// newest first. The daemon lists the oldest first, so read windows that grow
// while they are sparse.
async function* readBackwards(list, floor, top) {
  for (let span = SPAN_FIRST; top > floor;) {
    const after = Math.max(floor, top - span), groups = [];
    let page;
    do {
      page = await list({after, until: top, limit: 10000, cursor: page && encodeText(page.cursor)});
      for (const change of page.versions) {
        if (groups.at(-1)?.revision !== change.revision) groups.push({...change, changes: [], total: 0});
        if (groups.at(-1).total++ < PATHS_SHOWN) groups.at(-1).changes.push(change);
      }
    } while (page.more);
    top = after;
    if (groups.length < PAGE) span *= 4;
    yield* groups.reverse();
  }
}

function showChange(change) {
  const path = pathOf(change, 'path'), from = pathOf(change, 'from'), isDir = change.kind === 'dir';
  return pathLine(change.op, from && `${showPath(from)} → `,
    h('a', {href: isDir ? keyLink(change.space, path) : keyLink(change.space, parentOf(path), path)}, showPath(path) + (isDir ? '/' : '')),
    change.space === 'blobs' && h('span.muted', {}, ' blob'), change.cause && h('span.muted', {}, ` (${change.cause})`));
}

function showRevision({tenant, canWrite}, {path, space}, group, onChange) {
  const {revision, changes, total} = group, patches = h('div.patches', {'aria-live': 'polite'});
  let shown;
  const toggle = (text, range) => button(text, () => {
    shown = shown === text ? null : text;
    present(patches, async () => shown && loadDiff(tenant, {...range, path, space}));
  }, '.small');
  return h('li', {'data-revision': revision},
    h('div', {}, h('strong', {}, count(revision)), ' ', h('span.name', {}, visible(group.author)), h('p.muted', {}, time(group.time))),
    h('ul', {}, changes.map(showChange), total > changes.length && h('li.muted', {}, `and ${count(total - changes.length)} more`)),
    toolbar(toggle('Diff', {from: revision - 1, to: revision}), space && toggle('Compare with now', {from: revision}),
      canWrite && button('Revert', () => revert(tenant, {revisions: revision, path}, onChange), '.small')),
    patches);
}

// Resolve to the timeline for a filter of percent-encoded path, author, since and
// until, and optionally a space. onChange is called after a revert.
export async function timeline(context, filter, onChange) {
  const {tenant, canWrite} = context, {path, author, since, until, space} = filter;
  const list = args => json(`${V1}history?${query({path, author, blob: space && String(space === 'blobs'), ...args})}`, {...SLOW, tenant});
  const first = await list({since, until, limit: 1});
  const notes = [showGaps(first.gaps, 'path'), first.truncated && h('p.quiet', {}, `The history begins at ${time(first.oldest_time)}.`)];
  const top = first.until_revision, floor = first.versions.length ? first.versions[0].revision - 1 : first.more ? first.since_revision : top;
  const source = readBackwards(list, floor, top), items = h('ul.timeline');
  let next = await source.next();
  if (next.done) return [empty('No changes', 'The history has none that match.'), notes];

  async function showMore() {
    for (let i = 0; i < PAGE && !next.done; i++, next = await source.next()) items.append(showRevision(context, filter, next.value, onChange));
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
  let filter;

  const refresh = () => root.isConnected && present(list, () => timeline(context, filter, () => refresh()));

  function onFilter() {
    const hash = '#/changes?' + query(Object.fromEntries(inputs.map(i => [i.name, encodeText(i.value.trim())])));
    if (hash === location.hash) refresh();
    else location.hash = hash;
  }

  root.append(card('Changes', context.isOperator && button('Restore to a point', () => restore(context, {path: filter.path}, refresh)),
    form('.fields.filters', onFilter, FILTERS.map(([, label], i) => field(label, inputs[i])), h('button.primary', {}, 'Show')), list));
  return {onRoute({path = '', author, since, until}) {
    filter = {path: trimPath(path), author, since, until};
    for (const i of inputs) i.value = decodeText(filter[i.name]);
    refresh();
  }};
}

export default {title: 'Changes', open};
