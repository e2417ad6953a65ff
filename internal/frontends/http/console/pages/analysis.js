// The sizes and keys of a topic's messages, and the skew between its partitions.

import { path, withQuery } from "../lib/api.js";
import { count, plural, size } from "../lib/format.js";
import { h, html } from "../lib/preact.js";
import { useQueryState } from "../lib/route.js";
import { useSearch } from "../lib/search.js";
import { select } from "../widgets/form.js";
import { Empty, figures, problem } from "../widgets/page.js";
import { Table } from "../widgets/table.js";
import { ENCODINGS } from "./search-form.js";

/** The page lists this many of the largest partitions. */
const PARTITIONS_MAX = 100;

/** @param {{topic: Topic}} props */
export function AnalysisTab({ topic }) {
  const [keyAs, setKeyAs] = useQueryState("key_as", "");
  const search = useSearch(path`topics/${topic.name}/analysis`, { key_as: keyAs });
  const { phase, analysis } = search;
  const running = phase === "running";
  /** @param {import("../widgets/form.js").Edit} event */
  const onInput = (event) => setKeyAs(event.currentTarget.value);
  return html`
    <div class="row fields">
      <p class="grow" role="status">
        ${running ? "Reading…" : analysis ? "Done." : "Stopped."}
        <span class="muted"> Read ${plural(analysis?.records ?? search.records, "committed message")}.</span>
      </p>
      ${running && html`<progress aria-label="Read" value=${search.fraction} />`}
      ${select("Keys as", { value: keyAs, onInput }, { ...ENCODINGS, "": "Text or hex" })}
      <button onClick=${running ? search.stop : search.restart}>${running ? "Stop" : "Read again"}</button>
    </div>
    ${problem(search.error)}
    ${search.warning && html`<p class="notice warning" role="alert">Warning: ${search.warning}.</p>`}
    ${analysis && (analysis.records ? report(topic.name, analysis) : h(Empty, { title: "No messages", children: null }))}`;
}

/**
 * @param {string} name
 * @param {Analysis} analysis
 */
function report(name, analysis) {
  const { records, key_size, value_size, top_keys, partitions } = analysis;
  /** @param {{records: number}} it */
  const share = (it) => html`
    <meter aria-hidden="true" value=${it.records / records} /> ${((100 * it.records) / records).toFixed(1)} %`;
  /** @type {import("../widgets/table.js").Layout<Sizes & {part: string}>} */
  const sizes = {
    label: "Sizes",
    key: (it) => it.part,
    columns: [
      { title: "Size of", cell: (it) => it.part },
      { title: "Smallest", kind: "number", cell: (it) => size(it.min) },
      { title: "Median", kind: "number", cell: (it) => size(it.median) },
      { title: "99 % up to", kind: "number", cell: (it) => size(it.p99) },
      { title: "Largest", kind: "number", cell: (it) => size(it.max) },
    ],
  };
  /** @type {import("../widgets/table.js").Layout<Analysis["top_keys"][0]>} */
  const keys = {
    label: "Most frequent keys",
    key: (it) => top_keys.indexOf(it),
    columns: [
      { title: "Key", kind: "name", cell: (it) => html`<code>${it.key}</code>` },
      { title: analysis.top_keys_exact ? "Messages" : "At least", kind: "number", cell: (it) => count(it.records) },
      { title: "Share", kind: "number", cell: share },
    ],
  };
  /** @param {{partition: number}} it */
  const link = ({ partition }) => html`
    <a href=${withQuery(path`#/topics/${name}/messages`, { partition })}>Partition ${partition}</a>`;
  /** @type {import("../widgets/table.js").Layout<Analysis["partitions"][0]>} */
  const largest = {
    label: "Largest partitions",
    key: (it) => it.partition,
    columns: [
      { title: "Partition", cell: link },
      { title: "Messages", kind: "number", cell: (it) => count(it.records) },
      { title: "Size", kind: "number", cell: (it) => size(it.bytes) },
      { title: "Share", kind: "number", cell: share },
    ],
  };
  const parts = [key_size && { part: "Keys", ...key_size }, value_size && { part: "Values", ...value_size }];
  const totals = figures({
    "Different keys": `${analysis.keys_exact ? "" : "about "}${count(analysis.keys)}`,
    "Without a key": count(analysis.without_key),
    Tombstones: count(analysis.tombstones),
    "Uncompressed size": size(analysis.bytes),
    Skew: `${analysis.skew} × the mean`,
  });
  const sorted = partitions.toSorted((one, other) => other.records - one.records);
  return html`
    <div class="card">${totals}</div>
    <${Table} layout=${sizes} rows=${parts.filter(Boolean)} />
    ${top_keys.length > 0 && html`<h2>${keys.label}</h2><${Table} layout=${keys} rows=${top_keys} />`}
    <h2>${largest.label}</h2>
    <${Table} layout=${largest} rows=${sorted.slice(0, PARTITIONS_MAX)} />`;
}
