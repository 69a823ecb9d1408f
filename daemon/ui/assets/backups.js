// SPDX-License-Identifier: Apache-2.0
// Backups: what could be restored, and creating, verifying, downloading and deleting them.

import {SLOW, V1, json, request, save} from './api.js';
import {attempt, dialog, notify} from './dialog.js';
import {badge, button, bytes, card, code, count, duration, empty, facts, failure, form, h, input, loading, oneAtATime, plural, sentence,
  table, time, toolbar, update, visible} from './dom.js';
import {restore} from './undo.js';

const PROGRESS_MS = 500;
const STATES = {complete: 'good', running: 'info'};

// A rounded time could be outside the range.
const exact = when => h('strong', {}, when.replace('T', ' ').replace('Z', ' UTC'));

function showStatus({cluster_id: id, restorable, damaged, locations, newest}) {
  const best = newest.find(n => n.cluster_id === id), ours = l => l.clusters.find(c => c.cluster_id === id);
  return [
    h('p', {}, damaged && [badge('bad', 'damaged'), ' '], badge(restorable ? 'good' : 'warn', restorable ? 'restorable' : 'not restorable'), ' ',
      restorable ? ['The newest restorable state is revision ', count(best.revision), ' of ', time(best.time), ', in ', code(best.source), '.']
        : sentence(best?.error ?? 'no location has a backup of this cluster')),
    best?.warning && h('p.error', {}, sentence(best.warning)),
    locations.length > 0 && table(['Location', 'State', '>Backups', '>Size'], locations.map(l => [h('span.name', {}, l.location),
      l.problems.length ? l.problems.map(p => h('p.name', {}, badge('bad', p.kind), ' ', p.message)) : badge('good', 'intact'),
      count(ours(l)?.backups ?? 0), bytes(ours(l)?.bytes ?? 0)]))];
}

function showRanges({ranges}) {
  if (!ranges.length) return empty('Nothing can be restored yet', 'The archive is writing its first base snapshot.');
  return [
    table(['From', 'To', 'Span', '>Revisions'], [...ranges].reverse().map(r => [exact(r.from), exact(r.to),
      duration((Date.parse(r.to) - Date.parse(r.from)) / 1000), `${count(r.first_revision)} to ${count(r.last_revision)}`])),
    h('p.quiet', {}, ranges.length > 1 && 'There is a gap between these ranges. ', 'To preview a restore in a shell, run ',
      code(`tally restore ${ranges.at(-1).to} --dry-run`))];
}

function showBackups({backups, unreachable = [], warning, latest_error: refusal}, actionsOf) {
  return [
    unreachable.length > 0 && h('p.error', {}, `The backups on ${unreachable.join(', ')} are not listed, because it is unreachable.`),
    (refusal ?? warning) && h('p.error', {}, refusal ?? warning),
    !backups.length ? empty('No backups yet', 'Choose “Back up now”, or set ', code('backup.schedule'), ' in tally.yaml.')
      : table(['Backup', 'State', 'Type', '>Entries', '>Size', 'Location', '>'], [...backups].reverse().map(b => {
        const isKnown = b.size !== undefined;
        return [[code(b.id), h('p.name.muted', {}, visible(b.label ?? ''))],
          [badge(STATES[b.state] ?? 'bad', b.state), b.error && h('p.name', {}, b.error)],
          isKnown && [b.parent ? 'incremental' : 'full', b.encrypted && ', encrypted', b.tenant && `, tenant ${b.tenant}`],
          isKnown && count(b.entries), isKnown && bytes(b.size), h('span.name', {}, b.location), actionsOf(b)];
      }))];
}

async function verify({id}) {
  notify(`Verifying ${id}…`);
  const {entries, size, warning} = await json(`${V1}backups/${id}/verify`, SLOW);
  notify(`${id} is intact: ${plural(entries, 'entry', 'entries')}, ${bytes(size)}.`, warning && ' ' + sentence(warning));
}

async function download({id}) {
  notify(`Fetching ${id}…`);
  save(`${id}.tar`, await request(`${V1}backups/${id}/data`, {...SLOW, as: 'blob'}));
  notify(`Fetched ${id}.tar.`);
}

const remove = (backup, others) => dialog({
  title: 'Delete this backup?', action: 'Delete backup', isDestructive: true,
  preview: async () => ({effect: [
    facts([['Backup', code(backup.id)], backup.label && ['Label', visible(backup.label)], backup.created && ['Created', time(backup.created)],
      ['Location', backup.location], ['Other complete backups', count(others)]]),
    h('p', {}, 'This cannot be undone.')]}),
  run: () => json(`${V1}backups/${backup.id}`, {...SLOW, method: 'DELETE'}),
});

function open(root, context) {
  const [status, ranges, list] = ['restorable', 'ranges', 'backups'].map(id => h('div', {id}, loading()));
  const progress = h('span', {id: 'progress', role: 'status'});
  const label = input('label', {'aria-label': 'Label of the backup', placeholder: 'Label (optional)', maxlength: 256});
  const archiveState = h('span');
  let backups = [], latest;

  const actionsOf = b => toolbar(b.state === 'complete' && [
    button('Verify', () => attempt(() => verify(b)).then(isIntact => isIntact || refresh()), '.small'),
    button('Download', () => attempt(() => download(b)), '.small'), button('Restore', () => restore(context, {from: b.id}), '.small')],
  b.state !== 'running' && button('Delete', () => remove(b, backups.filter(x => x.id !== b.id && x.state === 'complete').length)
    .then(done => done && refresh()), '.small.danger'));

  // These requests read every location, so they are not polled.
  function refresh() {
    if (!root.isConnected) return;
    const token = latest = {}, into = target => content => token === latest && update(target, content);
    json(V1 + 'admin/restorable', SLOW).then(showStatus).catch(failure).then(into(status));
    json(V1 + 'archive/ranges', SLOW).then(showRanges, error => error.code !== 'TALLY_ENOTSUP' ? failure(error)
      : empty('There is no archive', 'To restore a time that the history no longer covers, set ', code('archive.enabled'), '.')).then(into(ranges));
    json(V1 + 'backups', SLOW).then(result => showBackups(({backups} = result), actionsOf), failure).then(into(list));
  }

  async function backUp() {
    update(progress, badge('info', 'Starting'));
    const {id} = await json(V1 + 'backups', {body: {async: true, ...label.value && {label: label.value}}});
    label.value = '';
    while (root.isConnected) {
      const {state, error, percent = 0} = await json(`${V1}backups/${id}/status`);
      if (state === 'complete') return update(progress, badge('good', 'Backup complete and verified'));
      if (state !== 'running') throw new Error(`The backup failed: ${error ?? state}.`);
      update(progress, badge('info', `Running, ${count(percent)}%`));
      await new Promise(resolve => setTimeout(resolve, PROGRESS_MS));
    }
  }

  const onBackUp = oneAtATime(() => backUp().catch(error => update(progress, h('span.error', {}, error.message))).then(refresh));
  root.append(card('Status', toolbar(button('Refresh', refresh), button('Restore to a point', () => restore(context))), status),
    card('Backups', form('.toolbar', onBackUp, progress, label, h('button.primary', {}, 'Back up now')), list),
    card('Recoverable time range', archiveState, ranges));
  refresh();
  return {onStatus({backups: figures}) {
    update(archiveState, figures && badge({ok: 'good', failing: 'bad'}[figures.archive] ?? 'plain', `archive ${figures.archive}`));
  }};
}

export default {title: 'Backups', needs: ['cluster', 'admin'], open};
