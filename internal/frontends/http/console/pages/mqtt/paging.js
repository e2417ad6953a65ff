// The lists of MQTT have no total. Each page names the start of the next one, which goes into the URL as `after`.

import { withQuery } from "../../lib/api.js";
import { usePoll } from "../../lib/poll.js";
import { html } from "../../lib/preact.js";
import { loaded } from "../../widgets/page.js";
import { Table } from "../../widgets/table.js";

/**
 * @template T
 * @typedef {{items: T[], next: string | null}} Page
 */

/**
 * One page, with links to the first and the next. `place` is the fragment of the first page.
 * @template T
 * @param {Page<T>} page
 * @param {{layout: import("../../widgets/table.js").Layout<T>, place: string, after?: string, empty: Children}} list
 */
export function pageTable({ items, next }, { layout, place, after, empty }) {
  return html`
    <div class="row end">
      ${after && html`<a class="button" href=${place}>First page</a>`}
      ${next && html`<a class="button" href=${withQuery(place, { after: next })}>Next</a>`}
    </div>
    ${items.length ? html`<${Table} layout=${layout} rows=${items} />` : empty}`;
}

/**
 * A polled list. The children show while it is empty.
 * @template T
 * @param {{url: string, layout: import("../../widgets/table.js").Layout<T>, place: string, after?: string,
 *   children: Children}} props
 */
export function CursorTable({ url, children, ...list }) {
  /** @type {import("../../lib/poll.js").Polled<Page<T>>} */
  const polled = usePoll(withQuery(url, { after: list.after }));
  return loaded(polled, (page) => pageTable(page, { ...list, empty: children }));
}
