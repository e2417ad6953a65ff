// Tables, and lists that the broker searches, sorts and pages.

import { withQuery } from "../lib/api.js";
import { count } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html, useEffect, useLayoutEffect, useState } from "../lib/preact.js";
import { loaded } from "./page.js";

const PAGE_ROWS = 50;

/**
 * `sort` is the API's name for the field, and `kind` the CSS class of the cells.
 * @template T
 * @typedef {{title: string, cell: (row: T) => Children, sort?: string, kind?: string}} Column
 */
/**
 * @template T
 * @typedef {{label: string, key: (row: T) => string | number, columns: Column<T>[]}} Layout
 */
/** @typedef {{sort?: string, order?: "asc" | "desc"}} Sorting */

/**
 * @template T
 * @param {{layout: Layout<T>, rows: T[], sorting?: Sorting, onSort?: (sorting: Sorting) => void}} props
 */
export function Table({ layout: { label, key, columns }, rows, sorting, onSort }) {
  // A row loses the focus when new data moves it.
  const focused = document.activeElement;
  useLayoutEffect(() => {
    if (document.activeElement === document.body && focused instanceof HTMLElement) {
      focused.focus({ preventScroll: true });
    }
  });

  /** @param {Column<T>} column */
  function head({ title, sort, kind }) {
    const order = sort && sort === sorting?.sort ? sorting.order : undefined;
    const next = order === "asc" || (!order && kind === "number") ? "desc" : "asc";
    return html`
      <th scope="col" class=${kind} aria-sort=${order && `${order}ending`}>
        ${sort ? html`<button onClick=${() => onSort?.({ sort, order: next })}>${title}</button>` : title}
      </th>`;
  }
  /** @param {T} row */
  const cells = (row) =>
    columns.map(({ title, kind, cell }) => html`<td class=${kind} data-title=${title}>${cell(row)}</td>`);
  return html`
    <div class="card table" role="group" aria-label=${label} tabindex="0">
      <table aria-label=${label}>
        <thead><tr>${columns.map(head)}</tr></thead>
        <tbody>${rows.map((row) => html`<tr key=${key(row)}>${cells(row)}</tr>`)}</tbody>
      </table>
    </div>`;
}

/**
 * A field that filters a table.
 * @param {string} label
 * @param {string} text
 * @param {(text: string) => void} set
 */
export const searchBox = (label, text, set) => html`
  <input type="search" class="filter" aria-label=${label} placeholder=${label} value=${text}
    onInput=${(/** @type {import("./form.js").Edit} */ event) => set(event.currentTarget.value)} />`;

/**
 * The children show while the list is empty. Without `searchLabel` there is no search.
 * @template T
 * @param {{url: string, layout: Layout<T>, searchLabel?: string, children?: Children}} props
 */
export function PagedTable({ url, layout, searchLabel, children }) {
  const [sorting, setSorting] = useState(/** @type {Sorting} */ ({ sort: layout.columns[0]?.sort, order: "asc" }));
  // Null until the first input. From then on the field stays, even above an empty list.
  const [search, setSearch] = useState(/** @type {string | null} */ (null));
  const [offset, setOffset] = useState(0);
  /** @type {import("../lib/poll.js").Polled<List<T>>} */
  const list = usePoll(withQuery(url, { search, ...sorting, offset, limit: PAGE_ROWS }));
  const total = list.data?.total ?? 0;
  useLayoutEffect(() => setOffset(0), [search, sorting]);
  useEffect(() => {
    if (offset >= total) setOffset(0);
  }, [offset, total]);

  /**
   * @param {string} label
   * @param {number} to
   */
  function turn(label, to) {
    const exists = to >= 0 && to < total;
    return html`<button aria-disabled=${!exists} onClick=${() => exists && setOffset(to)}>${label}</button>`;
  }
  const pager = html`
    <span class="muted push">
      ${count(offset + 1)}–${count(Math.min(offset + PAGE_ROWS, total))} of ${count(total)}
    </span>
    ${turn("Previous", offset - PAGE_ROWS)}
    ${turn("Next", offset + PAGE_ROWS)}`;
  return loaded(list, ({ items }) => {
    if (!total && search === null) return children;
    const table = html`<${Table} layout=${layout} rows=${items} sorting=${sorting} onSort=${setSorting} />`;
    return html`
      <div class="row">
        ${searchLabel && searchBox(searchLabel, search ?? "", setSearch)}
        ${total > PAGE_ROWS && pager}
      </div>
      ${total ? table : html`<p class="card empty">Nothing matches.</p>`}`;
  });
}
