// Modal dialogs. The browser keeps the focus inside, closes them on Escape, and then returns the focus.

import { sentence } from "../lib/api.js";
import { html, useId, useLayoutEffect, useRef, useState } from "../lib/preact.js";
import { useAction } from "./form.js";
import { problem } from "./page.js";

/** The result of an action that has a further question for the user. */
export const STAY_OPEN = Symbol("stay open");

/**
 * A page puts `dialog.view` outside its polled parts, so that new data cannot close the dialog.
 * `dialog.open` takes the contents: a `DialogForm`, or anything else with a `closeButton`.
 */
export function useDialog() {
  const [shown, show] = useState(/** @type {{title: string, children: Children} | null} */ (null));
  return {
    view: shown && html`<${Dialog} key=${shown} ...${shown} onClose=${() => show(null)} />`,
    /**
     * @param {string} title
     * @param {Children} children
     */
    open: (title, children) => show({ title, children }),
  };
}

/**
 * Closes the dialog around it.
 * @param {string} label
 */
export function closeButton(label) {
  /** @param {{currentTarget: Element}} event */
  const close = (event) => event.currentTarget.closest("dialog")?.close();
  return html`<button type="button" onClick=${close}>${label}</button>`;
}

/**
 * The contents of a dialog while its plan loads, or after the broker has refused the plan.
 * @param {Error | null} error
 */
export const pendingPlan = (error) => html`
  <div class="stack">
    ${error ? problem(error.message) : html`<p class="loading">Loading…</p>`}
    <div class="row end">${closeButton("Close")}</div>
  </div>`;

/**
 * Closes its dialog when `action` succeeds. If that returns an answer with a `backup_warning`, the dialog shows the warning instead.
 * @param {{submit: string, danger?: boolean, action: () => Promise<unknown>, children: Children}} props
 */
export function DialogForm({ submit, danger, action, children }) {
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  const [warning, setWarning] = useState("");
  const { busy, error, run } = useAction(async () => {
    const result = await action();
    if (result instanceof Object && "backup_warning" in result) setWarning(String(result.backup_warning));
    else if (result !== STAY_OPEN) form.current?.closest("dialog")?.close();
  });
  if (warning) {
    return html`
      <div class="stack">
        <p class="notice warning" role="alert">${sentence(warning)}.</p>
        <div class="row end">${closeButton("Close")}</div>
      </div>`;
  }
  return html`
    <form class="stack" ref=${form} onSubmit=${run}>
      ${children}
      ${problem(error)}
      <div class="row end">
        ${closeButton("Cancel")}
        <button class=${danger ? "primary danger" : "primary"} aria-disabled=${busy}>${submit}</button>
      </div>
    </form>`;
}

/** @param {{title: string, onClose: () => void, children: Children}} props */
export function Dialog({ title, onClose, children }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const id = useId();
  useLayoutEffect(() => dialog.current?.showModal(), []);
  return html`
    <dialog ref=${dialog} aria-labelledby=${id} onClose=${onClose}>
      <h2 id=${id}>${title}</h2>
      ${children}
    </dialog>`;
}
