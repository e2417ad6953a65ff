// The start page: errors and warnings first, then the lag of groups, notes, the disk and the load.

import { sentence } from "../lib/api.js";
import { count, duration, rate, short, size } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { h, html } from "../lib/preact.js";
import { useDialog } from "../widgets/dialog.js";
import { Findings } from "../widgets/findings.js";
import { figures, Heading, loaded } from "../widgets/page.js";
import { Plots } from "../widgets/plot.js";
import { Table } from "../widgets/table.js";
import { BackupPanel } from "./backup.js";
import { GROUPS, moreGroups } from "./groups.js";
import { noTopics } from "./topics.js";

/**
 * @typedef {{total_bytes: number, free_bytes: number, stored_bytes: number, growth_bytes_per_day: number | null,
 *   growth_measured_ms: number | null, days_left: number | null, remote_bytes: number}} Disk
 * @typedef {import("./backup.js").Backup} Backup
 * @typedef {import("../widgets/findings.js").Report & {disk: Disk | null, backup: Backup | null}} Report
 */

/** @type {import("../widgets/plot.js").PlotLayout[]} */
export const PLOTS = [
  { title: "Throughput", lines: { bytes_in: "In", bytes_out: "Out" }, format: rate, binary: true },
  { title: "Produce latency", lines: { produce_p50_ms: "Median", produce_p99_ms: "p99" }, format: duration },
  { title: "Lag of all groups", lines: { lag: "Messages" }, format: short },
  { title: "Messages per second", lines: { records_in: "In" }, format: short },
  { title: "Requests per second", lines: { requests: "All", errors: "Errors" }, format: short },
  { title: "Connections", lines: { connections: "Open" }, format: short },
];

/** @type {import("../widgets/table.js").Layout<Group>} */
const RUNNING = { ...GROUPS, label: "Running groups", columns: GROUPS.columns.map(({ sort, ...column }) => column) };
const STOPPED = { ...RUNNING, label: "Stopped groups" };
const RUNNING_ROWS = 5;
/** A longer forecast says nothing. */
const DAYS_MAX = 1000;
/** The kinds of notes that say that the broker has not checked something. Other gaps are warnings. */
const GAP_NOTES = ["restricted_lag", "unknown_lag"];

/** @param {{broker?: Broker}} props */
export function OverviewPage({ broker }) {
  /** @type {import("../lib/poll.js").Polled<Report>} */
  const findings = usePoll("findings", 5000);
  /** @type {import("../lib/poll.js").Polled<List<Group>>} */
  const running = usePoll(`groups?running=true&sort=lag&order=desc&limit=${RUNNING_ROWS}`);
  /** @type {import("../lib/poll.js").Polled<List<Group>>} */
  const stopped = usePoll(`groups?running=false&behind=true&sort=lag&order=desc&limit=${RUNNING_ROWS}`);
  const dialog = useDialog();
  const { data, error } = findings;
  const denial = !data && error?.includes("lacks the permission") && error;
  /** @param {Finding["severity"]} severity */
  function list(severity) {
    const items = data?.items.filter((it) => it.severity === severity);
    return data && items?.length ? h(Findings, { items, folds: data.folds, more }) : null;
  }
  const [errors, warnings, notes] = [list("error"), list("warning"), list("note")];
  /** @param {Report} report */
  const top = ({ items }) => (errors || warnings ? html`${errors}${warnings}` : !error && verdict(items, running));
  return html`
    <${Heading} title="Overview" />
    ${denial ? restricted(denial) : loaded(findings, top)}
    ${running.data && runningGroups(running.data)}
    ${stopped.data && stoppedGroups(stopped.data)}
    ${broker && (broker.topics ? summary(broker) : noTopics(dialog, broker))}
    ${notes && html`<h2>Notes</h2>${notes}`}
    ${data?.disk && diskUse(data.disk)}
    ${data?.backup && h(BackupPanel, { status: data.backup, remoteBytes: data.disk?.remote_bytes })}
    ${!denial && (data || error) && h(Plots, { plots: PLOTS })}
    ${dialog.view}`;
}

/**
 * Stands in for errors and warnings if there are none.
 * @param {Report["items"]} notes
 * @param {import("../lib/poll.js").Polled<List<Group>>} running
 */
function verdict(notes, { data, error }) {
  const gap = error ?? data?.missing?.[0]?.reason ?? notes.find((it) => GAP_NOTES.includes(it.kind))?.title;
  if (!gap) return data && html`<p class="notice good"><b>All is well.</b> The broker has found no problems.</p>`;
  return html`
    <p class="notice">
      <b>The broker has found no problems, but could not check everything.</b> ${sentence(gap).replace(/\.?$/, ".")}
    </p>`;
}

/**
 * Stands for the findings of a kind that the broker has only counted.
 * @param {string} kind
 * @param {number} number
 */
function more(kind, number) {
  if (kind === "live_lag") return moreGroups(number, "Running");
  return kind === "stopped_lag" ? moreGroups(number, "Stopped") : `${count(number)} more`;
}

/** @param {Broker} broker */
const summary = (broker) =>
  figures({
    Topics: count(broker.topics),
    Partitions: count(broker.partitions),
    ...(broker.node_ids && { Brokers: count(broker.brokers) }),
    Durability: broker.durability,
    Cluster: broker.cluster_id,
  });

/**
 * A user without permissions on the cluster still gets an overview of topics and groups.
 * @param {string} reason
 */
const restricted = (reason) => html`
  <p class="notice"><b>Findings, disk use and plots of the whole broker are not shown.</b> ${reason}.</p>`;

/** @param {List<Group>} list */
const runningGroups = ({ total, items }) =>
  total > 0 &&
  html`
    <h2>Lag of running groups</h2>
    <${Table} layout=${RUNNING} rows=${items} />
    ${total > items.length && html`<p>${moreGroups(total - items.length, "Running")}</p>`}`;

/**
 * A consumer that has just died gets no finding yet, so its lag must stay in sight.
 * @param {List<Group>} list
 */
const stoppedGroups = ({ total, items }) =>
  total > 0 &&
  html`
    <h2>Lag of stopped groups</h2>
    <${Table} layout=${STOPPED} rows=${items} />
    ${total > items.length && html`<p>${moreGroups(total - items.length, "Stopped")}</p>`}`;

/** @param {Disk} disk */
function diskUse({ total_bytes, free_bytes, stored_bytes, growth_bytes_per_day, growth_measured_ms, days_left }) {
  const used = total_bytes - free_bytes;
  const measured = growth_measured_ms !== null;
  return html`
    <h2>Disk</h2>
    <section class="card stack" aria-label="Disk">
      ${figures({
        Used: `${size(used)} of ${size(total_bytes)}`,
        Free: size(free_bytes),
        "In topics": size(stored_bytes),
        "Growth per day": size(growth_bytes_per_day),
        "Days left": measured ? daysLeft(days_left) : "–",
      })}
      <div class="meter" role="img" aria-label="${size(used)} of ${size(total_bytes)} used">
        <i style=${{ width: `${(100 * used) / total_bytes}%` }} />
      </div>
      <small>
        ${measured && `The forecast assumes that the topics keep growing as in the last ${duration(growth_measured_ms)}.`}
        ${!measured && "The forecast needs an hour of measurements."}
      </small>
    </section>`;
}

/** @param {number | null} days */
function daysLeft(days) {
  if (days === null) return "Not filling up";
  if (days < 1) return `Less than 1 (${duration(days * 86_400_000)})`;
  return days > DAYS_MAX ? `Over ${count(DAYS_MAX)}` : count(Math.floor(days));
}
