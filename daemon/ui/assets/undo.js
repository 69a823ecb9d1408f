// SPDX-License-Identifier: Apache-2.0
// Differences, and the dialogs that revert changes and restore a point.

import {SLOW, V1, decodeText, encodeText, json, member, pathOf, query, showPath, trimPath} from './api.js';
import {dialog, notify} from './dialog.js';
import {badge, button, code, concealed, count, facts, field, h, input, plural, select, sentence, time} from './dom.js';

const PATHS_SHOWN = 200;
const PATCHES_SHOWN = 20;
const LINES_SHOWN = 2000;
const BACKUP_ID = /^\d{8}T\d{6}Z-\S+$/;
const TONES = {add: 'good', remove: 'bad', delete: 'bad', rmdir: 'bad', expire: 'bad', conflict: 'warn'};

export const pathLine = (op, ...content) => h('li.path', {}, badge(TONES[op] ?? 'plain', op), h('span.name', {}, content));

export const pathList = (items, line, total = items.length) => items.length > 0 && h('ul', {tabindex: 0}, items.slice(0, PATHS_SHOWN).map(line),
  total > PATHS_SHOWN && h('li.muted', {}, `and ${count(total - PATHS_SHOWN)} more`));

export const showGaps = (gaps = [], name) => gaps.length > 0 &&
  h('p.quiet', {}, 'The history of these paths was purged or is excluded: ', gaps.map(gap => showPath(pathOf(gap, name)) || '/').join(', '));

function showPatch(change, reveal) {
  const lines = new TextDecoder().decode(member(change, 'patch')).replace(/\n$/, '').split('\n');
  const start = lines.findIndex(line => line.startsWith('@@'));
  const shown = lines.filter((line, i) => start >= 0 && i >= start || !/^(diff|---|\+\+\+) /.test(line));
  return [h('h3.name', {}, `/${change.space}/${showPath(pathOf(change, 'path'))} `, h('span.muted', {}, change.change ?? change.op)),
    change.private && concealed('Show differences', () => reveal(change)),
    shown.some(Boolean) && h('pre.diff', {tabindex: 0}, shown.slice(0, LINES_SHOWN).map(line => h({'+': 'ins', '-': 'del', ' ': 'span'}[line[0]] ?? 'span.muted', {}, line))),
    shown.length > LINES_SHOWN && h('p.quiet', {}, `Only the first ${count(LINES_SHOWN)} lines are shown.`)];
}

// Return the function that shows a private patch. load(path) resolves to the changes of that path alone.
const revealWith = load => async hidden => {
  const path = pathOf(hidden, 'path'), change = (await load(path)).find(c => c.space === hidden.space && pathOf(c, 'path') === path);
  return change?.patch ?? change?.patch_base64 ? showPatch(change).slice(1) : h('p.quiet', {}, 'There are no differences.');
};

// Show how the entries differ between two revisions. to defaults to the present.
export async function loadDiff(tenant, {from, to, path, space}) {
  let page, changes = [], gaps;
  do {
    page = await json(`${V1}diff?${query({from, to: page?.to ?? to, path, hide_private: true, cursor: page && encodeText(page.cursor), limit: PATCHES_SHOWN})}`, {...SLOW, tenant});
    changes = changes.concat(page.changes.filter(change => !space || change.space === space));
    gaps ??= page.gaps;
  } while (page.more && changes.length < PATCHES_SHOWN);
  const reveal = revealWith(only => json(`${V1}diff?${query({from, to: page.to, path: only, limit: 2})}`, {...SLOW, tenant}).then(p => p.changes));
  return [changes.length ? changes.map(c => showPatch(c, reveal)) : h('p.quiet', {}, 'There are no differences.'), showGaps(gaps, 'path'),
    page.more && h('p.quiet', {}, 'More entries differ; ', code('tally diff'), ' shows all.')];
}

// Show what an edit has changed. A diff of its range would include the work of other authors.
export async function loadEdit(list, {first_revision: first, revision, author}) {
  const edit = {after: first - 1, until: revision, author: encodeText(author), patch: true, limit: 1};
  const page = await list({...edit, hide_private: true}), reveal = revealWith(async path => (await list({...edit, path})).versions[0]?.changes ?? []);
  const {changes = [], total: all} = page.versions[0] ?? {}, shown = changes.filter(c => c.private ?? c.patch ?? c.patch_base64).slice(0, PATCHES_SHOWN);
  return [shown.length ? shown.map(c => showPatch(c, reveal)) : h('p.quiet', {}, 'There are no differences.'),
    all > PATCHES_SHOWN && h('p.quiet', {}, 'More entries differ; ', code('tally history --patch'), ' shows them.')];
}

const total = result => result.added + result.changed + result.removed;

const tally = result => `${count(result.added)} added, ${count(result.changed)} changed, ${count(result.removed)} removed` +
  (result.skipped ? `, ${count(result.skipped)} skipped` : '') + (result.expired ? `, ${count(result.expired)} expired` : '');

// Turn the dry run of a revert or restore into the preview of a dialog.
function planOf(result, tenant, source) {
  const {changes = [], conflicts = [], refusal, warning, pause_warning: pause} = result;
  const name = c => `${tenant ? '' : c.tenant + ': '}/${c.space}/${showPath(pathOf(c, 'key'))}`;
  const isEmpty = !total(result) && !result.tenants_created && !result.repaired_chunks;
  return {result, isRefused: !!refusal || isEmpty, effect: [
    source, h('p', {}, h('strong', {}, isEmpty ? 'Nothing would change' : tally(result)), tenant ? [' in the tenant ', code(tenant)] : ' in all tenants', '.',
      result.batches && ` This runs in ${count(result.batches)} batches, not atomically.`,
      result.tenants_created > 0 && ` This creates ${plural(result.tenants_created, 'tenant')}.`),
    pathList(changes, c => pathLine(c.op, name(c)), Math.max(changes.length, total(result))),
    pathList(conflicts, c => pathLine('conflict', name(c), ' ', h('span.muted', {}, c.message))),
    showGaps(result.gaps, 'key'), warning && h('p.error', {}, sentence(warning)), pause && h('p.error', {}, sentence(pause)),
    refusal && h('p.error', {}, result.skipped || !conflicts.length ? sentence(refusal) : 'Conflicts prevent this. Choose above how to treat them.')]};
}

// Report a change, and offer to revert its revision, or its batches from first on. tenant is undefined for all.
export function offerUndo(text, tenant, revision, onChange, first) {
  const revisions = first ? `${first}-${revision}` : revision;
  notify(text, ' ', revision > 0 && button('Undo', () => revert(tenant, {revisions, all_tenants: !tenant}, onChange), '.small'));
}

const conflictChooser = extra => select('Conflicts', {'': 'Change nothing', skip_conflicts: 'Skip those entries', ...extra});

// selection holds the percent-encoded arguments of the operation revert. wording may
// replace the title and the action.
export async function revert(tenant, selection, onChange, wording) {
  const onConflict = conflictChooser({force: 'Overwrite later changes'}), fields = field('If there are conflicts', onConflict);
  const call = args => json(`${V1}revert?${query({...selection, [onConflict.value]: !!onConflict.value, ...args})}`, {...SLOW, tenant, method: 'POST'});
  fields.hidden = true;
  const result = await dialog({
    title: selection.revisions ? `Revert revision${/-/.test(selection.revisions) ? 's' : ''} ${selection.revisions}?` : 'Revert these changes?',
    action: 'Revert', ...wording, isDestructive: true, fields,
    async preview() {
      const dryRun = await call({dry_run: true});
      fields.hidden &&= !dryRun.conflicts?.length;
      return planOf(dryRun, tenant);
    },
    // What was written after the preview must not be selected.
    run: plan => call({until: plan.result.until_revision, yes: true}),
  });
  if (!result) return;
  offerUndo(`Reverted: ${tally(result)}.`, tenant, result.undo && result.revision, onChange, result.first_revision);
  onChange();
}

// A relative time or "latest" may mean something else when the user confirms, so
// name the state that the preview has shown.
function pinned(from, {source, source_revision: revision}) {
  if (/^(\/|s3:)/.test(from)) return {from: encodeText(from)};
  return BACKUP_ID.test(source) ? {from: source} : {revision};
}

export async function restore({tenant}, initial = {}, onChange = () => {}) {
  const point = input('from', {value: initial.from, required: true, placeholder: '10m-ago'});
  const path = input('path', {value: decodeText(initial.path), placeholder: 'everything'});
  const scope = select('Scope', {one: `The tenant ${tenant}`, all: 'All tenants'}, () => { path.disabled = scope.value === 'all'; });
  const onConflict = conflictChooser();
  const target = () => scope.value === 'one' ? tenant : undefined;
  const call = args => json(`${V1}restore?${query({...args, path: target() && trimPath(encodeText(path.value)), skip_conflicts: !!onConflict.value})}`,
    {...SLOW, tenant: target(), method: 'POST'});
  const result = await dialog({
    title: 'Restore keys and blobs', action: 'Restore', isDestructive: true,
    fields: [field('Point', point, 'A time such as 10m-ago or 2026-01-31T14:30:00Z, a revision, or a backup’s ID or label.'),
      h('div.fields', {}, field('Scope', scope), field('Path', path), field('If there are conflicts', onConflict))],
    async preview() {
      const from = point.value.trim();
      if (!from) return {isRefused: true, effect: h('p.quiet', {}, 'Enter a point to see what would change.')};
      const dryRun = await call({from: encodeText(from), dry_run: true});
      return planOf(dryRun, target(), h('div.inline', {}, facts([['Source', dryRun.source], ['State of', time(dryRun.time)], ['Scope', dryRun.scope],
        ['Valid API keys', dryRun.api_keys.map(k => k.name || k.id).join(', ') || 'None'],
        dryRun.lost_chunks > 0 && ['Blob chunks that remain lost', count(dryRun.lost_chunks)]])));
    },
    run: plan => call({...pinned(point.value.trim(), plan.result), yes: true}),
  });
  if (!result) return;
  offerUndo(`Restored: ${tally(result)}.` + (result.warning ? ' ' + sentence(result.warning) : ''), target(), !result.undo?.includes('restore') && result.revision, onChange);
  onChange();
}
