// SPDX-License-Identifier: Apache-2.0
// The tenant's topics, and the newest events of one of them.

import {V1, decodeText, encodeText, ignoring, json, member, pathOf, query, request, showPath} from './api.js';
import {bytes, card, code, concealed, count, duration, empty, facts, failure, fill, form, h, input, loading, oneAtATime, table, time, update,
  visible} from './dom.js';

const TOPICS_SHOWN = 200;
const EVENTS_SHOWN = 50;
const PAGE = 10000; // events
const SPAN_FIRST = 2 << 10, SPAN_MAX = 128 << 10; // bytes
const TEXT_MAX = 2000; // characters of an event that are shown

const link = values => '#/topics?' + query(values);

function showTopics({topics, more, retention: r}, subscribers, after) {
  if (!topics.length && !after) return empty('There are no topics', 'Create one with ', code('tally publish'), ', or write a line to a file in ', code('events/'), ' of a mount.');
  return [
    h('div.inline', {}, facts([['Each topic retains at most', `${count(r.max_count)} events, ${bytes(r.max_bytes)}` + (r.max_age_s ? `, ${duration(r.max_age_s).replace(/ 0.$/, '')}` : '')],
      ['Subscribers to all topics', count(subscribers)]])),
    table(['Topic', '>Events', '>Size', 'Sequences', 'Last event'], topics.map(t => [
      h('a.name', {href: link({after, topic: pathOf(t, 'topic')})}, h('strong', {}, showPath(pathOf(t, 'topic')))), count(t.events), bytes(t.bytes),
      t.events ? `${t.oldest} to ${t.newest}` : '–', t.newest ? time(t.emitted_at) : '–'])),
    more && h('p.quiet', {}, h('a', {href: link({after: pathOf(topics.at(-1), 'topic')})}, 'Next topics'))];
}

// Retain the digits of numbers that JavaScript would round.
const exactNumbers = (name, value, {source} = {}) => typeof value === 'number' && source && source !== String(value) ? JSON.rawJSON(source) : value;

function showEvent(event) {
  const text = typeof event.data === 'string' || event.data_base64 ? new TextDecoder().decode(member(event, 'data')) : JSON.stringify(event.data);
  return [String(event.sequence), time(event.emitted_at), h('code.name', {}, visible(text.slice(0, TEXT_MAX)), text.length > TEXT_MAX && '…')];
}

// A sequence number is a position in bytes, so read ever longer ends of the topic.
// onRead receives the first and last position that the topic retains.
async function loadEvents(tenant, topic, onRead) {
  const read = async args => JSON.parse(await request(`${V1}events?${query({topic, ...args})}`, {tenant}), exactNumbers);
  const {oldest, newest} = await read({limit: 1});
  let events = [], from = newest;
  onRead(oldest, newest);
  for (let span = SPAN_FIRST; from > oldest && events.length < EVENTS_SHOWN && span <= SPAN_MAX; span *= 4) {
    from = Math.max(oldest, newest - span);
    let page = await read({from, limit: PAGE}), found = page.events;
    // A page also ends before events that have expired.
    while (page.more && found.length < PAGE) {
      page = await read({from: page.events.at(-1)?.sequence ?? page.lost.oldest, limit: PAGE});
      found = found.concat(page.events);
    }
    if (page.more && events.length) break; // it would lack the newest
    events = found;
  }
  if (!events.length) return h('p.quiet', {}, 'No events are retained.');
  return [table(['Sequence', 'Published', 'Event'], events.slice(-EVENTS_SHOWN).reverse().map(showEvent)),
    (from > oldest || events.length > EVENTS_SHOWN) && h('p.quiet', {}, 'Earlier events are not shown; read them with ', code('tally events'), '.')];
}

function topicCard(tenant, topic) {
  const body = h('div', {id: 'topic'}, loading()), missed = h('div', {id: 'missed'});
  let isRevealed = false, drawn, seen;

  function onRead(oldest, newest) {
    if (seen < oldest) fill(missed, failure(new Error(`Events were missed: those after ${seen} and up to ${oldest} are no longer retained.`)));
    seen = newest;
  }

  function reveal() {
    isRevealed = true;
    return loadEvents(tenant, topic, onRead);
  }

  // Read the events only when the topic has changed.
  async function load() {
    const attr = await json(`${V1}fs/stat?space=events&path=${topic}`, {tenant, isPolled: true}).catch(ignoring('TALLY_ENOTFOUND'));
    const state = JSON.stringify(attr ?? null);
    if (state === drawn) return;
    fill(body, !attr ? empty('No such topic', 'It may have been deleted.') : [
      h('div.inline', {}, facts([['Owner', `${attr.uid}:${attr.gid}`], ['Mode', attr.mode]])),
      parseInt(attr.mode, 8) & 0o004 || isRevealed ? await loadEvents(tenant, topic, onRead) : concealed('Show events', reveal)]);
    drawn = state;
  }

  return {element: card(['Newest events of ', h('span.name', {}, showPath(topic))], null, missed, body), poll: oneAtATime(() => load().catch(error => {
    drawn = null;
    fill(body, failure(error));
  }))};
}

function open(root, {tenant, prefix}) {
  const name = input('topic', {'aria-label': 'Topic', placeholder: 'Topic'}), detail = h('div');
  const list = h('div', {id: 'topics'}, prefix ? h('p.quiet', {}, 'An API key with a prefix cannot list the topics. Enter the name of one.') : loading());
  const get = route => json(V1 + route, {tenant, isPolled: true});
  let after, shown;
  const pollList = oneAtATime(async () => update(list, await Promise.all([get('events?' + query({after, limit: TOPICS_SHOWN})), get('limits')])
    .then(([page, {usage}]) => showTopics(page, usage.subscribers, after), failure)));

  function onStatus() {
    if (!prefix) pollList();
    shown?.poll();
  }

  root.append(card('Topics', form('.toolbar', () => { location.hash = link({topic: encodeText(name.value)}); }, name, h('button', {}, 'Show')), list), detail);
  return {onStatus, onRoute(params) {
    after = params.after;
    name.value = decodeText(params.topic);
    shown = params.topic ? topicCard(tenant, params.topic) : null;
    fill(detail, shown?.element);
    shown?.element.scrollIntoView({block: 'nearest'});
    onStatus();
  }};
}

export default {title: 'Topics', open};
