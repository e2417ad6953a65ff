// One group: its offsets, lag, history and members. The page of a queue begins with Pause and the dead letters.

import { call, path } from "../lib/api.js";
import { count, dateTime, duration, lagCount, plural, short } from "../lib/format.js";
import { useMay } from "../lib/may.js";
import { usePoll } from "../lib/poll.js";
import { h, html } from "../lib/preact.js";
import { go } from "../lib/route.js";
import { DialogForm, useDialog } from "../widgets/dialog.js";
import { useAction } from "../widgets/form.js";
import { figures, Heading, loaded, problem } from "../widgets/page.js";
import { Plots } from "../widgets/plot.js";
import { PagedTable, Table } from "../widgets/table.js";
import { DeadLetters } from "./dead-letters.js";
import { DeleteQueue, onSingleClick, stateBadge, togglePause } from "./queues.js";
import { ResetOffsets } from "./reset.js";
import { topicLink } from "./topics.js";
import { GroupTransactions } from "./transactions.js";

/**
 * @typedef {Record<"accepted" | "retried" | "dead" | "dropped" | "deleted", number>} Outcomes
 * @typedef {Group & QueueState & {member_list: Member[], in_flight?: number | null, oldest_ms?: number | null,
 *   outcomes?: Outcomes | null, last_error?: {time: number, error: string}}} GroupDetail
 */

/** @type {import("../widgets/table.js").Layout<GroupOffset>} */
const OFFSETS = {
  label: "Offsets",
  key: (it) => `${it.topic}/${it.partition}`,
  columns: [
    { title: "Topic", sort: "topic", kind: "name", cell: (it) => topicLink(it.topic) },
    { title: "Partition", kind: "number", cell: (it) => it.partition },
    { title: "Offset", kind: "number", cell: (it) => (it.lag ? unreadLink(it) : (it.offset ?? "not committed")) },
    { title: "End offset", kind: "number", cell: (it) => it.end ?? `at broker ${it.leader ?? "–"}` },
    { title: "Lag", sort: "lag", kind: "number", cell: (it) => count(it.lag) },
    { title: "Lag in time", kind: "number", cell: (it) => duration(it.lag ? it.lag_ms : null) },
  ],
};

/** @type {import("../widgets/table.js").Layout<GroupOffset>} */
const SHARE_OFFSETS = {
  ...OFFSETS,
  columns: [
    ...OFFSETS.columns.slice(0, -2),
    { title: "Backlog", sort: "lag", kind: "number", cell: (it) => count(it.lag) },
    { title: "In flight", kind: "number", cell: (it) => count(it.in_flight) },
    { title: "Oldest", kind: "number", cell: (it) => duration(it.lag ? it.lag_ms : null) },
  ],
};

/** @type {import("../widgets/table.js").Layout<Member>} */
const MEMBERS = {
  label: "Members",
  key: (it) => it.id,
  columns: [
    { title: "Client", kind: "name", cell: (it) => html`${it.client_id}<small>${it.id}</small>` },
    { title: "Host", cell: (it) => it.host },
    { title: "Instance", kind: "name", cell: (it) => it.instance_id ?? "–" },
    {
      title: "Partitions",
      kind: "name",
      cell: (member) => member.partitions.map((it) => html`<div>${it.topic}: ${it.partitions.join(", ")}</div>`),
    },
  ],
};

/** @type {import("../widgets/plot.js").PlotLayout[]} */
const PLOTS = [
  { title: "Lag", lines: { lag: "Messages" }, format: short },
  { title: "Messages per second", lines: { records_committed: "Committed", records_in: "Written" }, format: short },
];

const INTERNAL = "The broker keeps this group for a queue. It records which dead letters you have handled.";

/** @param {{id: string}} props */
export function GroupPage({ id }) {
  const url = path`groups/${id}`;
  /** @type {import("../lib/poll.js").Polled<GroupDetail>} */
  const polled = usePoll(url);
  const dialog = useDialog();
  const may = useMay("GROUP", id);
  const hasMembers = polled.data?.members !== 0;
  // An HTTP worker is no member.
  const locked = hasMembers || Boolean(polled.data?.has_workers && polled.data.in_flight);
  const isShared = polled.data?.type === "share";
  const pausing = useAction(() => polled.data && togglePause(polled.data));
  const pause = html`
    <button class="primary" aria-disabled=${pausing.busy} onClick=${onSingleClick(pausing.run)}>
      ${polled.data?.paused ? "Resume" : "Pause"}
    </button>`;
  const reset = () => dialog.open("Reset offsets", h(ResetOffsets, { group: id }));
  const leave = () => go(isShared ? "#/queues" : "#/groups");
  const confirmation = html`
    <${DialogForm} submit="Delete" danger action=${() => call("DELETE", url).then(leave)}>
      <p>The broker forgets how far this group has read. The messages stay.</p>
    <//>`;
  const remove = () => dialog.open(`Delete ${id}?`, isShared ? h(DeleteQueue, { id, onDeleted: leave }) : confirmation);
  /** @param {GroupDetail} group */
  const view = (group) => html`
    ${figures({
      ...progress(group),
      State: isShared ? stateBadge(group) : group.state,
      Members: count(group.members),
      Type: group.type,
    })}
    ${group.queue_state === "failing" && failingNotice(group)}
    ${h(GroupTransactions, { group: id })}
    ${group.lag_incomplete && html`<p class="notice">${whyIncomplete(group)}</p>`}
    ${isShared && html`${h(DeadLetters, { group: id })}<h2>Outcomes</h2>${figures(outcomeFigures(group))}`}
    ${locked && html`<p class="notice">To reset or delete this group, stop its consumers first.</p>`}
    ${h(Plots, { plots: PLOTS, subject: { group: id } })}
    <h2>Offsets</h2>
    <${PagedTable} url="${url}/offsets?assigned=true" layout=${isShared ? SHARE_OFFSETS : OFFSETS} searchLabel="Search topics">
      <p class="card empty">The group has not ${isShared ? "read a topic" : "committed an offset"} yet.</p>
    <//>
    ${hasMembers && html`<h2>Members</h2><${Table} layout=${MEMBERS} rows=${group.member_list} />`}`;
  const changes = html`
    ${may("READ") && html`<button class=${isShared ? "" : "primary"} disabled=${locked} onClick=${reset}>Reset offsets</button>`}
    ${may("DELETE") && html`<button disabled=${locked} onClick=${remove}>${isShared ? "Delete queue" : "Delete group"}</button>`}`;
  return html`
    <${Heading} title=${id}>
      ${isShared && may("ALTER_CONFIGS") && pause}
      ${polled.data && !polled.data.internal && changes}
    <//>
    ${problem(pausing.error)}
    ${loaded(polled, (group) => (group.internal ? html`<p class="notice">${INTERNAL}</p>` : view(group)))}
    ${dialog.view}`;
}

/**
 * @param {GroupDetail} group
 * @returns {Record<string, string>}
 */
function progress(group) {
  const { type, topics, lag, lag_incomplete, in_flight, oldest_ms } = group;
  if (type !== "share") return { Lag: lagCount(group, topics > 0) };
  return {
    Backlog: lagCount(group),
    "In flight": count(lag_incomplete && !in_flight ? null : in_flight),
    Oldest: duration(lag ? oldest_ms : null),
  };
}

/** @param {GroupDetail} group */
const outcomeFigures = ({ outcomes }) => ({
  Accepted: count(outcomes?.accepted),
  Retried: count(outcomes?.retried),
  Dead: count(outcomes?.dead),
  Dropped: count(outcomes?.dropped),
  Deleted: count(outcomes?.deleted),
});

/** @param {GroupDetail} group */
const failingNotice = ({ last_error }) => html`
  <div class="notice error">
    <p><b>All recent jobs have failed, so the broker has paused their retries.</b> It resumes when a few jobs succeed.</p>
    ${last_error && html`<p>${`The last error, at ${dateTime(last_error.time).slice(0, 19)}: `}<code>${last_error.error}</code></p>`}
    ${!last_error && html`<p>The broker has no error that it can show you. Read the workers' logs.</p>`}
  </div>`;

/** @param {Lag} total */
function whyIncomplete({ uncommitted }) {
  if (!uncommitted) return "The lag leaves out partitions that you may not see, or whose leader does not answer.";
  return `The lag leaves out ${plural(uncommitted, "message")} in partitions without a commit.
    They wait, unless the consumers started at the end.`;
}

/** @param {GroupOffset} it */
const unreadLink = ({ topic, partition, offset }) => html`
  <a href=${path`#/topics/${topic}/messages?partition=${partition}&order=oldest&offset=${offset ?? 0}`}
    title="Show the unread messages">${offset}</a>`;
