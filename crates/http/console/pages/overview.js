// The start page: findings first, then the load.

import { sentence } from "../lib/api.js";
import { count, duration, rate, short } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { h, html } from "../lib/preact.js";
import { useDialog } from "../widgets/dialog.js";
import { command, figures, Heading, loaded } from "../widgets/page.js";
import { Plots } from "../widgets/plot.js";
import { noTopics } from "./topics.js";

/** @type {import("../widgets/plot.js").PlotLayout[]} */
const PLOTS = [
  { title: "Throughput", lines: { bytes_in: "In", bytes_out: "Out" }, format: rate, binary: true },
  { title: "Produce latency", lines: { produce_p50_ms: "Median", produce_p99_ms: "p99" }, format: duration },
  { title: "Lag of all groups", lines: { lag: "Messages" }, format: short },
  { title: "Messages per second", lines: { records_in: "In" }, format: short },
  { title: "Requests per second", lines: { requests: "All", errors: "Errors" }, format: short },
  { title: "Connections", lines: { connections: "Open" }, format: short },
];

/** @param {{broker?: Broker}} props */
export function OverviewPage({ broker }) {
  /** @type {import("../lib/poll.js").Polled<{items: Finding[]}>} */
  const findings = usePoll("findings", 5000);
  const dialog = useDialog();
  const well = html`<p class="notice good"><b>All is well.</b> The broker has found no problems.</p>`;
  return html`
    <${Heading} title="Overview" />
    ${broker?.brokers !== undefined && share(broker)}
    ${loaded(findings, ({ items }) => (items.length ? items.map(finding) : !findings.error && well))}
    ${broker && (broker.topics ? summary(broker) : noTopics(dialog))}
    ${h(Plots, { plots: PLOTS })}
    ${dialog.view}`;
}

/** @param {Broker} broker */
const summary = (broker) =>
  figures({
    Topics: count(broker.topics),
    Partitions: count(broker.partitions),
    Durability: broker.durability,
    Cluster: broker.cluster_id,
  });

/** @param {Broker} broker */
const share = (broker) => html`
  <p class="notice"><b>This is broker ${broker.node_id}, one of ${broker.brokers ?? "several"}.</b> Findings, plots,
    groups and messages cover its share of the cluster. A dash stands for a figure that needs other brokers.</p>`;

/** @param {Finding} it */
const finding = (it) => html`
  <div class="notice ${it.severity}">
    <p><b><span class="severity">${it.severity}:</span> ${sentence(it.title)}</b></p>
    <p>${it.detail}</p>
    ${it.command && command(it.command)}
  </div>`;
