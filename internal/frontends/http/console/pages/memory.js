// Where the broker's memory goes.

import { size } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { h, html } from "../lib/preact.js";
import { useBrokerChoice } from "../widgets/broker-choice.js";
import { figures, Heading, loaded } from "../widgets/page.js";
import { Plots } from "../widgets/plot.js";
import { Table } from "../widgets/table.js";
import { topicLink } from "./topics.js";

/** @import { Layout } from "../widgets/table.js" */

/** The number of `tone-` classes in widgets.css. */
const TONES = 8;

/** @type {Layout<MemoryUse & {tone: string}>} */
const USES = {
  label: "Uses",
  key: (it) => it.name,
  columns: [
    { title: "Use", cell: (it) => html`<i class="swatch ${it.tone}" /><b>${it.name.replaceAll("_", " ")}</b>` },
    { title: "In budget", cell: (it) => (it.in_budget ? "yes" : "no") },
    { title: "Held", kind: "number", cell: (it) => size(it.bytes) },
    { title: "Limit", kind: "number", cell: (it) => size(it.limit) },
    { title: "Meaning", kind: "prose muted", cell: (it) => it.doc },
  ],
};

/** @type {Layout<MemoryReport["connections"][number]>} */
const CONNECTIONS = {
  label: "Connections that hold most",
  key: (it) => it.id,
  columns: [
    { title: "Client", kind: "name", cell: (it) => it.client_id || "–" },
    { title: "Address", cell: (it) => it.peer },
    { title: "Held", kind: "number", cell: (it) => size(it.bytes) },
  ],
};

/** @type {Layout<MemoryReport["topics"][number]>} */
const TOPICS = {
  label: "Topics that hold most",
  key: (it) => it.name,
  columns: [
    { title: "Topic", kind: "name", cell: (it) => topicLink(it.name) },
    { title: "Held", kind: "number", cell: (it) => size(it.bytes) },
  ],
};

const PLOT = { title: "Memory", lines: { resident: "Resident", memory_used: "Used" }, format: size, binary: true };

/** @param {{broker?: Broker}} props */
export function MemoryPage({ broker }) {
  const { prefix, control } = useBrokerChoice(broker);
  /** @type {import("../lib/poll.js").Polled<MemoryReport>} */
  const polled = usePoll(`${prefix}memory`);
  return html`<${Heading} title="Memory" />${control}${loaded(polled, (it) => report(it, prefix))}`;
}

/**
 * @param {MemoryReport} memory
 * @param {string} prefix
 */
function report({ budget, resident, unaccounted, uses, connections, topics }, prefix) {
  const rows = uses.map((it, i) => ({ ...it, tone: it.in_budget ? `tone-${i % TONES}` : "" }));
  const budgeted = rows.filter((it) => it.in_budget);
  const used = budgeted.reduce((sum, it) => sum + it.bytes, 0);
  // Preact sets a style object through the CSSOM, which the content policy allows.
  const parts = budgeted.map(
    ({ name, bytes, tone }) => html`
      <i class=${tone} title="${name}: ${size(bytes)}" style=${{ width: `${(100 * bytes) / budget}%` }} />`,
  );
  return html`
    ${figures({ Used: size(used), Budget: size(budget), Resident: size(resident), Unaccounted: size(unaccounted) })}
    <div class="budget" role="img" aria-label="${size(used)} of ${size(budget)} used">${parts}</div>
    <small>The bar is the budget. Unaccounted is the resident memory that none of these uses explains.</small>
    <${Table} layout=${USES} rows=${rows} />
    ${h(Plots, { plots: [PLOT], prefix })}
    <div class="columns">${holders(CONNECTIONS, connections)}${holders(TOPICS, topics)}</div>`;
}

/**
 * @template T
 * @param {Layout<T>} layout
 * @param {T[]} rows
 */
const holders = (layout, rows) => html`
  <section class="stack">
    <h2>${layout.label}</h2>
    ${rows.length ? html`<${Table} layout=${layout} rows=${rows} />` : html`<p class="card empty">None now.</p>`}
  </section>`;
