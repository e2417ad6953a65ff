// Tables, and lists that the broker searches, sorts and pages.

import { withQuery } from "../lib/api.js";
import { count } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html, useEffect, useLayoutEffect, useRef } from "../lib/preact.js";
import { useQueryChoice, useQueryState } from "../lib/route.js";
import { gapNotice, loaded } from "./page.js";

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
/** @typedef {{sort: string, order: string}} Sorting */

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
 * The children show while the list is empty. Without `searchLabel` there is no search. `filter` narrows the list with
 * further parameters, and has the control for them.
 * The search, the order and the page are part of the URL. A second table on a page needs a `prefix` for their names.
 * @template T
 * @param {{url: string, layout: Layout<T>, searchLabel?: string, prefix?: string, children?: Children,
 *   filter?: {query: import("../lib/api.js").Query, control: Children}}} props
 */
export function PagedTable({ url, layout, searchLabel, prefix = "", filter, children }) {
  const sorts = layout.columns.flatMap((it) => it.sort ?? []);
  const [sort, setSort] = useQueryChoice(`${prefix}sort`, [layout.columns[0]?.sort ?? "", ...sorts]);
  const [order, setOrder] = useQueryChoice(`${prefix}order`, ["asc", "desc"]);
  const [search, setSearch] = useQueryState(`${prefix}search`, "");
  const [page, setPage] = useQueryState(`${prefix}page`, "1");
  const offset = /^[1-9]\d{0,6}$/.test(page) ? (Number(page) - 1) * PAGE_ROWS : 0;
  /** @type {import("../lib/poll.js").Polled<List<T>>} */
  const list = usePoll(withQuery(url, { ...filter?.query, search, sort, order, offset, limit: PAGE_ROWS }));
  const total = list.data?.total ?? 0;
  // Once the list has been narrowed, the controls stay, even above an empty list.
  const narrowed = useRef(false);
  narrowed.current ||= Boolean(search) || Object.values(filter?.query ?? {}).some(Boolean);
  useEffect(() => {
    if (list.data && offset >= total) setPage("1");
  }, [list.data]);

  /** @param {Sorting} next */
  function onSort(next) {
    setSort(next.sort);
    setOrder(next.order);
    setPage("1");
  }
  /** @param {string} text */
  function onSearch(text) {
    setSearch(text);
    setPage("1");
  }
  /**
   * @param {string} label
   * @param {number} to
   */
  function turn(label, to) {
    const exists = to >= 0 && to < total;
    const open = () => exists && setPage(String(to / PAGE_ROWS + 1));
    return html`<button aria-disabled=${!exists} onClick=${open}>${label}</button>`;
  }
  const pager = html`
    <span class="muted push">
      ${count(offset + 1)}–${count(Math.min(offset + PAGE_ROWS, total))} of ${count(total)}
    </span>
    ${turn("Previous", offset - PAGE_ROWS)}
    ${turn("Next", offset + PAGE_ROWS)}`;
  return loaded(list, ({ items }) => {
    if (!total && !narrowed.current) return gapNotice(list.data) ?? children;
    const table = html`<${Table} layout=${layout} rows=${items} sorting=${{ sort, order }} onSort=${onSort} />`;
    return html`
      ${gapNotice(list.data)}
      <div class="row">
        ${searchLabel && searchBox(searchLabel, search, onSearch)}
        ${filter?.control}
        ${total > PAGE_ROWS && pager}
      </div>
      ${total ? table : html`<p class="card empty">Nothing matches.</p>`}`;
  });
}
