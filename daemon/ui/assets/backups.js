// SPDX-License-Identifier: Apache-2.0
// Backups, and the times that the archive can restore.

import {V1, json} from './api.js';
import {badge, bytes, card, code, count, duration, empty, failure, h, table, time, update, visible} from './dom.js';

const PROGRESS_MS = 500;
const LIST_TIMEOUT = {timeoutMs: 120000}; // S3 and other members may be slow
const STATES = {complete: 'good', running: 'info'};

// A rounded time could be outside the range.
const exact = when => h('strong', {}, when.replace('T', ' ').replace('Z', ' UTC'));

function showRanges({ranges}) {
  if (!ranges.length) return empty('Nothing can be restored yet', 'The archive is writing its first base snapshot.');
  return [
    table(['From', 'To', 'Span', '>Revisions'], [...ranges].reverse().map(r => [exact(r.from), exact(r.to),
      duration((Date.parse(r.to) - Date.parse(r.from)) / 1000), `${count(r.first_revision)} to ${count(r.last_revision)}`])),
    h('p.quiet', {}, ranges.length > 1 && 'There is a gap between these ranges. ', 'To preview a restore, run ',
      code(`tally restore --time ${ranges.at(-1).to} --dry-run`))];
}

function showBackups({backups, unreachable = [], warning, latest_error: refusal}) {
  return [
    unreachable.length > 0 && h('p.error', {}, `The backups on ${unreachable.join(', ')} are not listed, because it is unreachable.`),
    (refusal ?? warning) && h('p.error', {}, refusal ?? warning),
    !backups.length ? empty('No backups yet', 'Choose “Back up now”, or set ', code('backup.schedule'), ' in tally.yaml.')
      : table(['Backup', 'Label', 'State', 'Created', 'Type', '>Entries', '>Size', '>Added', 'Location'], [...backups].reverse().map(b => {
        const isKnown = b.size !== undefined;
        return [code(b.id), h('span.name', {}, visible(b.label ?? '')), [badge(STATES[b.state] ?? 'bad', b.state), b.error && ' ' + b.error],
          time(b.created), isKnown && [b.parent ? 'incremental' : 'full', b.encrypted && ', encrypted', b.tenant && `, tenant ${b.tenant}`],
          isKnown && count(b.entries), isKnown && bytes(b.size), isKnown && bytes(b.added_bytes), b.location];
      }))];
}

function open(root) {
  const [ranges, list] = ['ranges', 'backups'].map(id => h('div', {id}, h('p.quiet', {}, 'Loading…')));
  const progress = h('span', {id: 'progress', role: 'status'});
  const label = h('input', {'aria-label': 'Label of the backup', placeholder: 'Label (optional)', maxlength: 256});
  const archiveState = h('span');
  let isRunning = false;

  // These requests read every location, so they are not polled.
  function refresh() {
    json(V1 + 'archive/ranges', LIST_TIMEOUT).then(showRanges, error => error.code !== 'TALLY_ENOTSUP' ? failure(error)
      : empty('Only the backups below can be restored', 'To restore any point in time, set ', code('archive.enabled'), '.'))
      .then(content => update(ranges, content));
    json(V1 + 'backups', LIST_TIMEOUT).then(showBackups, failure).then(content => update(list, content));
  }

  async function backUp() {
    update(progress, badge('info', 'Starting'));
    const {id} = await json(V1 + 'backups', {body: {async: true, ...label.value && {label: label.value}}});
    label.value = '';
    while (root.isConnected) {
      const status = await json(`${V1}backups/${id}/status`);
      if (status.state === 'complete') return update(progress, badge('good', 'Backup complete and verified'));
      if (status.state !== 'running') throw new Error(`The backup failed: ${status.error ?? status.state}.`);
      update(progress, badge('info', `Running, ${count(status.percent ?? 0)}%`));
      await new Promise(resolve => setTimeout(resolve, PROGRESS_MS));
    }
  }

  async function onsubmit(event) {
    event.preventDefault();
    if (isRunning) return;
    isRunning = true;
    await backUp().catch(error => update(progress, h('span.error', {}, error.message)));
    isRunning = false;
    if (root.isConnected) refresh();
  }

  root.append(card('Recoverable time range', [archiveState, h('button', {onclick: refresh}, 'Refresh')], ranges),
    card('Backups', h('form.toolbar', {onsubmit}, progress, label, h('button.primary', {}, 'Back up now')), list));
  refresh();
  return {onStatus({backups}) {
    update(archiveState, backups && badge({ok: 'good', failing: 'bad'}[backups.archive] ?? 'plain', `archive ${backups.archive}`));
  }};
}

export default {title: 'Backups', needs: 'admin', open};
