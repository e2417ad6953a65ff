// The brokers of a cluster, and the history of one.

import { path } from "../lib/api.js";
import { count, duration, rate, size } from "../lib/format.js";
import { h, html } from "../lib/preact.js";
import { Heading } from "../widgets/page.js";
import { Plots } from "../widgets/plot.js";
import { PagedTable } from "../widgets/table.js";
import { PLOTS } from "./overview.js";

/**
 * @typedef {{id: number, zone: string | null, address: string | null, version: string | null} & Record<"uptime_ms" |
 *   "partitions" | "bytes" | "bytes_in_rate" | "bytes_out_rate" | "connections" | "memory_used" | "memory_budget",
 *   number | null>} BrokerLoad
 */

/** @type {import("../widgets/table.js").Layout<BrokerLoad>} */
const BROKERS = {
  label: "Brokers",
  key: (it) => it.id,
  columns: [
    {
      title: "Broker",
      sort: "id",
      kind: "name",
      cell: ({ id, address }) => html`<a href="#/brokers/${id}">${`Broker ${id}`}</a><small>${address}</small>`,
    },
    { title: "Zone", sort: "zone", cell: (it) => it.zone ?? "–" },
    { title: "Partitions", sort: "partitions", kind: "number", cell: (it) => count(it.partitions) },
    { title: "Size", sort: "bytes", kind: "number", cell: (it) => size(it.bytes) },
    { title: "In", sort: "bytes_in_rate", kind: "number", cell: (it) => rate(it.bytes_in_rate) },
    { title: "Out", sort: "bytes_out_rate", kind: "number", cell: (it) => rate(it.bytes_out_rate) },
    { title: "Connections", sort: "connections", kind: "number", cell: (it) => count(it.connections) },
    {
      title: "Memory",
      sort: "memory_used",
      kind: "number",
      cell: (it) => (it.memory_budget ? `${size(it.memory_used)} of ${size(it.memory_budget)}` : "–"),
    },
    { title: "Up for", sort: "uptime_ms", kind: "number", cell: (it) => duration(it.uptime_ms) },
    { title: "Version", cell: (it) => it.version ?? "–" },
  ],
};

/** @param {{broker?: Broker}} props */
export const BrokersPage = ({ broker }) => html`
  <${Heading} title="Brokers" />
  ${broker && html`<p class="muted">Broker ${broker.node_id} serves this console.</p>`}
  <${PagedTable} url="brokers" layout=${BROKERS} searchLabel="Search brokers" />`;

/** @param {{id: string}} props */
export function BrokerPage({ id }) {
  const links = ["connections", "memory", "settings"].map(
    (page) => html`<a href=${path`#/${page}?broker=${id}`}>${`Its ${page}`}</a>`,
  );
  return html`
    <${Heading} title="Broker ${id}" />
    <p class="row">${links}</p>
    ${h(Plots, { plots: PLOTS, prefix: path`brokers/${id}/` })}`;
}
