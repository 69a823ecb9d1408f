// SPDX-License-Identifier: Apache-2.0
// The dialog for every form and confirmation, and the notice that reports results.

import {button, failure, fill, form, h, present, toolbar} from './dom.js';

const notice = document.getElementById('notice');

// Show a message until it is dismissed or replaced. Without one, remove it.
export function notify(...content) {
  fill(notice, content.length > 0 && [h('div', {}, content), button('Dismiss', () => notify(), '.small')]);
}

// Run an action that needs no dialog, and resolve to whether it has succeeded.
export const attempt = action => action().then(() => true, error => {
  notify(failure(error));
  return false;
});

export const closeDialogs = () => document.querySelectorAll('dialog').forEach(element => element.close());

// Open a modal dialog. Resolve to the result of run, or to undefined if the user
// cancels. The dialog remains open if run fails or returns nothing.
//
// preview() resolves to {effect, isRefused, ...}. The action is available only
// while the effect of the present fields is shown, and run(plan) receives that
// same object. A destructive action must have a preview. A field with the attribute
// data-guard does not influence the effect.
export function dialog({title, fields, action, isDestructive, preview, run}) {
  const [effect, problem] = [h('div.effect', {'aria-live': 'polite'}), h('div')];
  const submit = h(isDestructive ? 'button.primary.danger' : 'button.primary', {}, action);
  const cancel = button(run ? 'Cancel' : 'Close', () => element.close());
  const element = h('dialog', {'aria-label': title, oncancel: event => cancel.disabled && event.preventDefault()},
    form('.stack', onSubmit, h('h2', {}, title), fields, effect, problem, toolbar(cancel, run && submit)));
  let plan, result, timer, edition = 0, mayBeApplied = false;

  function showEffect() {
    const shown = edition;
    present(effect, async () => {
      const next = await preview();
      if (shown === edition) submit.disabled = !!(plan = next).isRefused;
      return next.effect;
    });
  }

  function onInput({target}) {
    if (target.hasAttribute('data-guard')) return;
    edition++;
    submit.disabled = true;
    clearTimeout(timer);
    timer = setTimeout(showEffect, target.matches('select, [type=file]') ? 0 : 500);
  }

  // Each confirmation is a request of its own, whose failure says nothing about the earlier ones.
  function showFailure(error) {
    const isUnknown = error.code === 'TALLY_EUNKNOWN';
    const content = failure(mayBeApplied && !isUnknown
      ? new Error(`Your earlier attempt may have been applied, or may still be. This one has failed: ${error.message}`) : error);
    mayBeApplied ||= isUnknown;
    if (element.open) fill(problem, content);
    else notify(content);
  }

  async function onSubmit() {
    if (submit.disabled) return;
    submit.disabled = cancel.disabled = element.firstChild.inert = true;
    fill(problem);
    result = await run(plan).catch(showFailure);
    cancel.disabled = element.firstChild.inert = false;
    if (result) return element.close();
    // The failure may mean that the effect has changed.
    if (preview) showEffect();
    else submit.disabled = false;
    (element.querySelector('textarea') ?? cancel).focus();
  }

  // Enter ends the input of a field, and must not also confirm its effect.
  if (isDestructive)
    element.addEventListener('keydown', event => event.key === 'Enter' && event.target.matches('input:not([data-guard])') && event.preventDefault());
  if (preview) {
    submit.disabled = true;
    element.addEventListener('input', onInput);
    element.addEventListener('change', event => event.target.matches('select') && onInput(event));
    showEffect();
  }
  notify();
  document.body.append(element);
  element.showModal();
  return new Promise(resolve => element.addEventListener('close', () => {
    clearTimeout(timer);
    element.remove();
    resolve(result);
  }));
}
