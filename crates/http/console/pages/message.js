// One message: a line for the table, and the dialog with all of it.

import { path, readMessage, withQuery } from "../lib/api.js";
import { bytesOf, hex, hexDump, indentJson, readable } from "../lib/data.js";
import { dateTime, size } from "../lib/format.js";
import { h, html, useState } from "../lib/preact.js";
import { closeButton } from "../widgets/dialog.js";
import { useAction } from "../widgets/form.js";
import { Copy, problem, switcher } from "../widgets/page.js";

/**
 * The start of the data.
 * @param {Data | null} data
 * @param {string} absent The word for null.
 */
export function preview(data, absent, length = 240) {
  if (!data?.size) return html`<em>${data ? "empty" : absent}</em>`;
  const text = data.decoded ?? readable(data);
  const badge = text == null ? "hex" : data.schema?.format;
  return html`
    ${badge && html`<span class="badge">${badge}</span> `}
    <code>${text?.slice(0, length) ?? hex(bytesOf(data).subarray(0, length / 3))}</code>`;
}

/**
 * `uncommitted` says whether the search included open and aborted transactions.
 * @param {{topic: string, message: Message, uncommitted: boolean}} props
 */
export function MessageDetail({ topic, message, uncommitted }) {
  const [{ partition, offset, time, key, value, headers }, setMessage] = useState(message);
  const place = { partition, offset, uncommitted };
  const load = useAction(async () => setMessage(await readMessage(topic, place)));
  const cut = [key, value, ...headers.map((it) => it.value)].some((it) => it?.cut);
  const offer = html`
    <p class="notice row">
      This is only the start of a long message.<button class="small" onClick=${load.run}>Load all</button>
    </p>`;
  const pairs = headers.map((it) => html`<dt>${it.name}</dt><dd>${preview(it.value, "null", Infinity)}</dd>`);
  return html`
    <div class="stack message">
      <p class="muted">${dateTime(time)} local time · timestamp ${time}</p>
      ${cut && offer}
      ${problem(load.error)}
      ${key ? h(DataPanel, { title: "Key", data: key }) : html`<em>No key</em>`}
      ${value ? h(DataPanel, { title: "Value", data: value }) : html`<em>No value: this is a tombstone</em>`}
      ${pairs.length > 0 && html`<section><h3>Headers</h3><dl class="pairs">${pairs}</dl></section>`}
      <div class="row end">
        <a class="button" href=${withQuery(path`#/topics/${topic}/produce`, place)}>Send again…</a>
        ${closeButton("Close")}
      </div>
    </div>`;
}

/** @param {{title: string, data: Data}} props */
function DataPanel({ title, data }) {
  const [chosen, choose] = useState("");
  const json = indentJson(data.decoded ?? data.text ?? "") ?? data.decoded;
  const views = [...(json ? ["JSON"] : []), ...(data.text == null ? [] : ["Text"]), "Hex"];
  const best = json ? "JSON" : readable(data) == null ? "Hex" : "Text";
  const view = views.includes(chosen) ? chosen : best;
  const text = { JSON: json, Text: data.text }[view] ?? hexDump(bytesOf(data));
  return html`
    <section aria-label=${title}>
      <div class="row">
        <h3>${title}</h3>
        <small class="grow">
          ${size(data.size)}${data.schema && ` · ${data.schema.format}, schema ${data.schema.id}`}
        </small>
        ${switcher(`${title} as`, views, view, choose)}
        ${h(Copy, { text })}
      </div>
      ${data.decode_error && html`<p class="notice warning">Not decoded: ${data.decode_error}</p>`}
      <pre tabindex="0" class=${view === "Hex" ? "dump" : ""}>${text}</pre>
    </section>`;
}
