// The parts of a section with several views: tabs, forms that live in the URL, and confirmed actions.

import { withQuery } from "../lib/api.js";
import { refresh } from "../lib/poll.js";
import { html, useLayoutEffect } from "../lib/preact.js";
import { go } from "../lib/route.js";
import { DialogForm } from "./dialog.js";
import { useFields } from "./form.js";

/**
 * Links to the views of a section.
 * @param {string} section
 * @param {Record<string, string>} titles By the view's part of the URL.
 * @param {string} current
 */
export function viewTabs(section, titles, current) {
  const links = Object.entries(titles).map(
    ([view, title]) => html`<a href="#/${section}/${view}" aria-current=${view === current && "page"}>${title}</a>`,
  );
  return html`<nav class="tabs" aria-label="Views">${links}</nav>`;
}

/**
 * Like `useFields`, but `submit` puts the values into the URL, and Back restores them. `given` has those of the URL.
 * @template {string} Name
 * @param {string} place
 * @param {import("../lib/route.js").RouteQuery} query
 * @param {Record<Name, string>} defaults
 */
export function useUrlFields(place, query, defaults) {
  const entries = Object.entries(defaults).map(([name, value]) => [name, query[name] ?? value]);
  /** @type {Record<Name, string>} */
  const given = Object.fromEntries(entries);
  const fields = useFields(given);
  useLayoutEffect(() => fields.setValues(given), [JSON.stringify(given)]);
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    go(withQuery(place, fields.values));
  }
  return { ...fields, given, submit };
}

/**
 * Returns a click handler that asks before it runs a harmful action.
 * @param {ReturnType<typeof import("./dialog.js").useDialog>} dialog
 * @param {{title: string, text: Children, submit: string, action: () => Promise<unknown>}} question
 */
export function confirming(dialog, { title, text, submit, action }) {
  async function run() {
    const answer = await action();
    refresh();
    return answer;
  }
  const form = html`<${DialogForm} submit=${submit} danger action=${run}><p>${text}</p><//>`;
  return () => dialog.open(title, form);
}

/**
 * A button in a table. Screen readers also get the name of its row.
 * @param {string} label
 * @param {string} row
 * @param {(event: MouseEvent) => void} onClick
 */
export const rowButton = (label, row, onClick) =>
  html`<button class="small" aria-label="${label} ${row}" onClick=${onClick}>${label}</button>`;

/**
 * Adds a last column with buttons.
 * @template T
 * @param {import("./table.js").Layout<T>} layout
 * @param {(row: T) => Children} buttons
 * @returns {import("./table.js").Layout<T>}
 */
export function withActions(layout, buttons) {
  const cell = (/** @type {T} */ row) => html`<div class="actions">${buttons(row)}</div>`;
  return { ...layout, columns: [...layout.columns, { title: "Actions", kind: "number", cell }] };
}
