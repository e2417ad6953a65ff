// One message: a line for the table, and the dialog with all of it.

import { path, readMessage, withQuery } from "../lib/api.js";
import { bytesOf, hex, hexDump, readable } from "../lib/data.js";
import { dateTime, size } from "../lib/format.js";
import { excerpt, isJson, jsonPieces, plainPieces, withMatches } from "../lib/pieces.js";
import { h, html, useLayoutEffect, useState } from "../lib/preact.js";
import { closeButton, Dialog } from "../widgets/dialog.js";
import { useAction } from "../widgets/form.js";
import { Copy, problem, switcher } from "../widgets/page.js";

/** @import { Piece } from "../lib/pieces.js" */

/** More pieces than this have no colours, because the browser would take seconds to draw them. */
const COLOURS_MAX = 20_000;
const TRANSACTIONS = {
  aborted: "Its transaction was aborted. Consumers of committed messages skip it.",
  pending: "Its transaction, or an earlier one, is still open. Consumers of committed messages do not get it yet.",
};

/**
 * The start of the data, or the place of its first match.
 * @param {Data | null} data
 * @param {string} absent The word for null.
 */
export function preview(data, absent, length = 240) {
  if (!data?.size) return html`<em>${data ? "empty" : absent}</em>`;
  const text = data.decoded ?? readable(data);
  if (text == null) {
    return html`<span class="badge">hex</span> <code>${hex(bytesOf(data).subarray(0, length / 3))}</code>`;
  }
  const isStructured = /^\s*[[{]/.test(text) && isJson(text, data.cut);
  const all = withMatches(isStructured ? jsonPieces(text, false) : plainPieces(text), text, data.matches ?? []);
  const pieces = Number.isFinite(length) ? excerpt(all, length, Boolean(data.matches)) : [...all];
  return html`${data.schema && html`<span class="badge">${data.schema.format}</span> `}<code>${drawn(pieces)}</code>`;
}

/** @param {Message} message */
export const transactionBadge = ({ transaction }) =>
  transaction && html`<span class="badge warning">${transaction}</span> `;

/** @param {Piece[]} pieces */
export function drawn(pieces) {
  /** @type {{text: string, kind?: string, isMatch?: boolean}[]} */
  const runs = [];
  for (const { text, isMatch, ...piece } of pieces) {
    const [last, kind] = [runs.at(-1), pieces.length > COLOURS_MAX || isMatch ? undefined : piece.kind];
    if (last && last.kind === kind && last.isMatch === isMatch) last.text += text;
    else runs.push({ text, kind, isMatch });
  }
  return runs.map(({ text, kind, isMatch }) =>
    isMatch ? h("mark", null, text) : kind ? h("span", { class: kind }, text) : text,
  );
}

/**
 * `place` is "PARTITION/OFFSET", and `found` that message if the search has it. `query` says how the search reads messages.
 * @param {{topic: string, place: string, found?: Message, query: import("../lib/api.js").Query, onClose: () => void}} props
 */
export function MessageDialog({ topic, place, found, query, onClose }) {
  const [partition = 0, offset = 0] = place.split("/").map(Number);
  const where = { partition, offset, uncommitted: query.uncommitted === "true" };
  const [message, setMessage] = useState(found);
  const load = useAction(async () => setMessage(await readMessage(topic, { ...query, ...where })));
  useLayoutEffect(() => void (found || load.run()), []);
  return html`
    <${Dialog} title=${`Partition ${partition}, offset ${offset}`} onClose=${onClose}>
      <div class="stack message">
        ${problem(load.error)}
        ${message ? details(message, load.run) : !load.error && html`<p class="loading">Loading…</p>`}
        <div class="row end">
          <a class="button" href=${withQuery(path`#/topics/${topic}/produce`, where)}>Send again…</a>
          ${closeButton("Close")}
        </div>
      </div>
    <//>`;
}

/**
 * @param {Message} message
 * @param {() => void} loadAll
 */
function details({ time, key, value, headers, transaction }, loadAll) {
  const cut = [key, value, ...headers.map((it) => it.value)].some((it) => it?.cut);
  const offer = html`
    <p class="notice row">
      This is only the start of a long message.<button class="small" onClick=${loadAll}>Load all</button>
    </p>`;
  const pairs = headers.map(
    ({ name, matches = [], value }) => html`
      <dt>${drawn([...withMatches(plainPieces(name), name, matches)])}</dt>
      <dd>${preview(value, "null", Infinity)}</dd>`,
  );
  return html`
    <p class="muted">${dateTime(time)} local time · timestamp ${time}</p>
    ${transaction && html`<p class="notice warning">${TRANSACTIONS[transaction]}</p>`}
    ${cut && offer}
    ${key ? h(DataPanel, { title: "Key", data: key }) : html`<em>No key</em>`}
    ${value ? h(DataPanel, { title: "Value", data: value }) : html`<em>No value: this is a tombstone</em>`}
    ${pairs.length > 0 && html`<section><h3>Headers</h3><dl class="pairs">${pairs}</dl></section>`}`;
}

/** @param {{title: string, data: Data}} props */
function DataPanel({ title, data }) {
  const [chosen, choose] = useState("");
  const { decoded, text, matches = [] } = data;
  const source = decoded ?? text ?? "";
  const first = /^\s*[[{"]/.test(source) && isJson(source, data.cut) ? "JSON" : decoded != null && "Decoded";
  const views = [...(first ? [first] : []), ...(text == null ? [] : ["Text"]), "Hex"];
  const view = views.includes(chosen) ? chosen : first || (readable(data) == null ? "Hex" : "Text");
  function piecesOf() {
    if (view === "Hex") return plainPieces(hexDump(bytesOf(data)));
    if (view === "Text" && decoded != null) return plainPieces(text ?? "");
    return [...withMatches(view === "JSON" ? jsonPieces(source, true) : plainPieces(source), source, matches)];
  }
  const pieces = piecesOf();
  return html`
    <section aria-label=${title}>
      <div class="row">
        <h3>${title}</h3>
        <small class="grow">
          ${size(data.size)}${data.schema && ` · ${data.schema.format}, schema ${data.schema.id}`}
        </small>
        ${switcher(`${title} as`, views, view, choose)}
        ${h(Copy, { text: pieces.map((it) => it.text).join("") })}
      </div>
      ${data.decode_error && html`<p class="notice warning">Not decoded: ${data.decode_error}</p>`}
      <pre tabindex="0" class=${view === "Hex" ? "dump" : ""}>${drawn(pieces)}</pre>
    </section>`;
}
