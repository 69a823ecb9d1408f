// SPDX-License-Identifier: Apache-2.0
// Building elements, and formatting figures. Strings always become text nodes;
// the page's Content-Security-Policy forbids parsing them as markup.

const nodes = children => children.flat(Infinity).filter(c => c || c === 0);

// Create an element from "tag.class.class". In attributes, "onEVENT" adds a
// listener, and false or undefined omits the attribute.
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split('.');
  const element = document.createElement(tag);
  if (classes.length) element.classList.add(...classes);
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...nodes(children));
  return element;
}

export const fill = (parent, ...children) => parent.replaceChildren(...nodes(children));

// Like fill, but leave equal content alone, which preserves focus and selection.
export function update(parent, ...children) {
  const next = parent.cloneNode(false);
  fill(next, children);
  if (!next.isEqualNode(parent)) parent.replaceChildren(...next.childNodes);
}

export const loading = () => h('p.quiet', {}, 'Loading…');

// Show the result of load() in target, unless a later call has superseded it.
export async function present(target, load) {
  const token = target.token = {};
  fill(target, loading());
  const content = await load().catch(failure);
  if (target.token === token) fill(target, content);
}

// Wrap an asynchronous function so that calls are dropped while one is running.
export function oneAtATime(run) {
  let isBusy = false;
  return async (...args) => {
    if (isBusy) return;
    isBusy = true;
    await run(...args).finally(() => { isBusy = false; });
  };
}

export const card = (title, actions, ...body) =>
  h('section.card', {}, h('div.card-head', {}, h('h2', {}, title), actions), body);

// tone is good, warn, bad, info or plain.
export const badge = (tone, text) => h(`span.badge.${tone}`, {}, text);

export const empty = (title, ...hint) => h('div.empty', {}, h('strong', {}, title), h('p', {}, hint));

// Stands in for what is private. load() is called only when the user requests it.
export function concealed(action, load) {
  const element = h('div', {}, h('p.concealed', {}, badge('info', 'private'), h('span.muted', {}, 'Hidden, because not every user may read it.'),
    button(action, () => present(element, load), '.small')));
  return element;
}

export const failure = error => h('p.error', {role: 'alert'}, error.message);

export const code = text => h('code', {}, text);

// style is a list of classes, such as ".small.danger".
export const button = (text, onclick, style = '') => h('button' + style, {type: 'button', onclick}, text);

export const toolbar = (...controls) => h('div.toolbar', {}, controls);

export const field = (label, control, hint) => h('label.field', {}, h('span', {}, label), control, hint && h('small.muted', {}, hint));

export const input = (name, attributes) => h('input', {name, spellcheck: 'false', autocapitalize: 'none', autocomplete: 'off', ...attributes});

export const form = (selector, submit, ...children) => h('form' + selector, {onsubmit(event) {
  event.preventDefault();
  submit();
}}, children);

// A heading that starts with ">" marks a right-aligned column.
export function table(headings, rows) {
  const align = i => headings[i].startsWith('>') ? '.right' : '';
  return h('div.scroll', {}, h('table', {},
    h('thead', {}, h('tr', {}, headings.map((t, i) => h('th' + align(i), {scope: 'col'}, t.replace('>', ''))))),
    h('tbody', {}, rows.map(row => h('tr', {}, row.map((cell, i) =>
      h('td' + align(i), {'data-label': headings[i].replace('>', '')}, cell)))))));
}

export const facts = pairs =>
  h('dl', {}, pairs.filter(Boolean).map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))));

export function select(label, options, onchange) {
  return h('select', {'aria-label': label, onchange},
    Object.entries(options).map(([value, text]) => h('option', {value}, text)));
}

// Make control and bidirectional characters visible, so that one name cannot
// pose as another.
export const visible = text => text.replace(/[\p{Cc}\u061c\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/gu,
  c => `\\u{${c.codePointAt(0).toString(16)}}`);

// Turn one of the daemon's messages into a sentence.
export const sentence = text => text[0].toUpperCase() + text.slice(1).replace(/\.?$/, '.');

export const count = n => n.toLocaleString('en-US', {maximumFractionDigits: n < 10 ? 1 : 0});

export const plural = (n, noun, nouns = noun + 's') => `${count(n)} ${n === 1 ? noun : nouns}`;

export function bytes(n) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  let i = 0;
  for (; n >= 1023.5 && i < units.length - 1; i++) n /= 1024;
  return `${n.toFixed(i && n < 99.95 ? 1 : 0)} ${units[i]}`;
}

export function duration(seconds) {
  const s = Math.max(0, Math.floor(seconds));
  if (s >= 86400) return `${Math.floor(s / 86400)}d ${Math.floor(s / 3600) % 24}h`;
  if (s >= 3600) return `${Math.floor(s / 3600)}h ${Math.floor(s / 60) % 60}m`;
  return s >= 60 ? `${Math.floor(s / 60)}m ${s % 60}s` : `${s}s`;
}

export function milliseconds(n) {
  if (n >= 60000) return duration(n / 1000);
  return n >= 999.5 ? `${(n / 1000).toFixed(1)} s` : `${+n.toFixed(n < 1 ? 2 : n < 10 ? 1 : 0)} ms`;
}

// All times are in UTC, like those of the daemon and the CLI.
export const clock = when => new Date(when).toISOString().slice(11, 19);

export function time(when) {
  const date = new Date(when);
  return isNaN(date) ? '' : `${date.toISOString().slice(0, 10)} ${clock(date)} UTC`;
}
