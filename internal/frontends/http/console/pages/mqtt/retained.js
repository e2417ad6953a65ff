// The retained messages of MQTT: the last value of each topic.

import { call, path, withQuery } from "../../lib/api.js";
import { bytesOf, hex, hexDump, readable } from "../../lib/data.js";
import { dateTime, duration, size } from "../../lib/format.js";
import { useMay } from "../../lib/may.js";
import { isJson, jsonPieces } from "../../lib/pieces.js";
import { usePoll } from "../../lib/poll.js";
import { h, html } from "../../lib/preact.js";
import { useDialog } from "../../widgets/dialog.js";
import { Copy, Empty, figures, Heading, loaded } from "../../widgets/page.js";
import { confirming, useUrlFields } from "../../widgets/section.js";
import { drawn } from "../message.js";
import { CursorTable } from "./paging.js";

/**
 * @typedef {{topic: string, qos: number, bytes: number, expires: number | null, encoding: "text" | "base64",
 *   payload: string, published?: number | null}} Retained
 */

const PLACE = "#/mqtt/retained";
const PREVIEW_LENGTH = 120;

/** @type {import("../../widgets/table.js").Layout<Retained>} */
const VALUES = {
  label: "Retained values",
  key: (it) => it.topic,
  columns: [
    { title: "Topic", kind: "name", cell: (it) => html`<a href=${path`#/mqtt/value/${it.topic}`}>${it.topic}</a>` },
    { title: "Value", kind: "prose", cell: preview },
    { title: "Size", kind: "number", cell: (it) => size(it.bytes) },
    { title: "QoS", kind: "number", cell: (it) => it.qos },
    { title: "Expires", cell: expires },
    { title: "Age", kind: "number", cell: age },
  ],
};

/** @param {{query: import("../../lib/route.js").RouteQuery}} props */
export function RetainedValues({ query }) {
  const { bind, given, submit } = useUrlFields(PLACE, query, { filter: "" });
  const url = withQuery("mqtt/retained", { filter: given.filter.trim() });
  const none = html`
    <${Empty} title="No retained values yet"><p>The broker keeps the last message of a topic if it has the retain flag.</p><//>`;
  const unmatched = html`<p class="card empty">Nothing matches. In a filter, + stands for one level, and # for the rest.</p>`;
  return html`
    <form class="row fields" onSubmit=${submit}>
      <label class="filter">Topic filter<input type="search" placeholder="lamps/+/state or lamps/#" ...${bind("filter")} /></label>
      <button>Search</button>
    </form>
    <${CursorTable} key=${url} url=${url} layout=${VALUES} place=${withQuery(PLACE, given)} after=${query.after}>
      ${given.filter || query.after ? unmatched : none}
    <//>`;
}

/** @param {{topic: string}} props */
export function RetainedValue({ topic }) {
  /** @type {import("../../lib/poll.js").Polled<import("./paging.js").Page<Retained>>} */
  const polled = usePoll(withQuery("mqtt/retained", { filter: topic, limit: 1 }));
  const dialog = useDialog();
  const may = useMay("CLUSTER");
  const message = polled.data?.items.find((it) => it.topic === topic);
  const remove = confirming(dialog, {
    title: `Delete the retained value of ${topic}?`,
    text: "New subscribers no longer get it. Connected subscribers get an empty message.",
    submit: "Delete",
    action: () => call("DELETE", "mqtt/retained", { topic, published: message?.published }),
  });
  const none = html`<p class="card empty">This topic has no retained value.</p>`;
  return html`
    <${Heading} title=${topic}>${message && may("ALTER") && html`<button onClick=${remove}>Delete value</button>`}<//>
    ${loaded(polled, () => (message ? whole(message) : none))}
    ${dialog.view}`;
}

/** @param {Retained} message */
function whole(message) {
  const data = dataOf(message);
  const [text, bytes] = [readable(data), bytesOf(data)];
  const shown = text == null ? hexDump(bytes) : isJson(text) ? drawn([...jsonPieces(text, true)]) : text;
  const published = dateTime(message.published ?? -1).slice(0, 19);
  return html`
    ${figures({ Age: age(message), Published: published, Size: size(message.bytes), QoS: message.qos, Expires: expires(message) })}
    ${bytes.length < message.bytes && html`<p class="notice">This is only the first ${size(bytes.length)}.</p>`}
    <div class="heading"><h2>Retained value</h2>${h(Copy, { text: text ?? hex(bytes) })}</div>
    <pre tabindex="0" class=${text == null ? "dump" : ""}>${shown}</pre>`;
}

/** @param {Retained} message */
function preview(message) {
  const data = dataOf(message);
  const text = readable(data);
  if (text != null) return html`<code>${text.slice(0, PREVIEW_LENGTH)}</code>`;
  return html`<span class="badge">hex</span> <code>${hex(bytesOf(data).subarray(0, PREVIEW_LENGTH / 3))}</code>`;
}

/**
 * @param {Retained} message
 * @returns {Data}
 */
const dataOf = ({ bytes, encoding, payload }) => ({ size: bytes, [encoding]: payload });

/** @param {Retained} message */
function age({ published }) {
  return duration(published && Date.now() - published);
}

/** @param {Retained} message */
function expires({ expires }) {
  return expires === null ? "never" : dateTime(expires).slice(0, 19);
}
