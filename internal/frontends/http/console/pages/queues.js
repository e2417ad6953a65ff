// The list of queues with their actions, and the dead letters of the chosen one.

import { call, path } from "../lib/api.js";
import { count, lagCount, plural } from "../lib/format.js";
import { useMay } from "../lib/may.js";
import { refresh } from "../lib/poll.js";
import { h, html, useEffect, useState } from "../lib/preact.js";
import { useQueryState } from "../lib/route.js";
import { carryOut, planNotice } from "../widgets/deletion-plan.js";
import { DialogForm, pendingPlan, STAY_OPEN, useDialog } from "../widgets/dialog.js";
import { NoneVisible } from "../widgets/hidden.js";
import { command, Heading, problem } from "../widgets/page.js";
import { rowButton, withActions } from "../widgets/section.js";
import { PagedTable } from "../widgets/table.js";
import { DeadLetters } from "./dead-letters.js";

/**
 * @typedef {{count: number, bounds: unknown[], other_partitions: number}} PurgePlan
 * @typedef {{purged: number}} Purged
 * @typedef {QueueTopics & import("../widgets/deletion-plan.js").DeletionPlan} QueuePlan
 */

export function QueuesPage() {
  const dialog = useDialog();
  const may = useMay("GROUP");
  const [chosen, choose] = useQueryState("queue", "");
  const [shows, setShows] = useState(0);
  /** @param {string} queue */
  function show(queue) {
    choose(queue);
    setShows(shows + 1);
  }
  const [notice, setNotice] = useState(/** @type {Children} */ (null));

  /** @param {Queue} queue */
  const toggling = (queue) => () => {
    setNotice(null);
    togglePause(queue).catch((error) => setNotice(problem(error.message)));
  };
  /** @param {Queue} queue */
  const purging =
    ({ id }) =>
    () =>
      dialog.open(`Purge ${id}?`, h(PurgeQueue, { id, onPurged: (result) => setNotice(purgeNotice(result)) }));
  /** @param {Queue} queue */
  const deleting =
    ({ id }) =>
    () =>
      dialog.open(`Delete ${id}?`, h(DeleteQueue, { id, onDeleted: () => id === chosen && choose("") }));
  /** @param {Queue} it */
  const buttons = (it) => html`
    ${may("ALTER_CONFIGS") && rowButton(it.paused ? "Resume" : "Pause", it.id, onSingleClick(toggling(it)))}
    ${may("DELETE") && [rowButton("Purge", it.id, purging(it)), rowButton("Delete", it.id, deleting(it))]}`;

  return html`
    <${Heading} title="Queues" />
    ${notice}
    <${PagedTable} url="queues" layout=${withActions(layout(show), buttons)} searchLabel="Search queues">
      <${NoneVisible} type="GROUP" noun="queues">
        <p>A queue gives each job to one worker, retries failed jobs, and keeps those that never succeed.</p>
        ${command("ottla queue create NAME")}
      <//>
    <//>
    ${chosen && h(DeadLetters, { key: `${shows} ${chosen}`, group: chosen, title: `Dead letters of ${chosen}`, reveal: true })}
    ${dialog.view}`;
}

/** @param {QueueState} queue */
export const togglePause = ({ id, paused }) =>
  call("POST", `${path`groups/${id}`}/${paused ? "resume" : "pause"}`, {}).then(refresh);

/**
 * Ignores the second click of a double click. By then, Pause may have become Resume.
 * @param {() => void} action
 */
export const onSingleClick = (action) => (/** @type {MouseEvent} */ event) => event.detail > 1 || action();

/** @type {Record<string, string>} */
const TONES = { active: "good", "no workers": "warning", failing: "error", "no topic": "error" };

/**
 * The state that `ottla queue list` shows.
 * @param {{queue_state?: string | null}} queue
 */
export function stateBadge({ queue_state }) {
  const state = queue_state ?? "unknown";
  return html`<span class="badge ${TONES[state] ?? ""}">${state.charAt(0).toUpperCase() + state.slice(1)}</span>`;
}

/**
 * @param {(queue: string) => void} choose
 * @returns {import("../widgets/table.js").Layout<Queue>}
 */
const layout = (choose) => ({
  label: "Queues",
  key: (it) => it.id,
  columns: [
    { title: "Name", sort: "id", kind: "name", cell: ({ id }) => html`<a href=${path`#/groups/${id}`}>${id}</a>` },
    { title: "State", cell: stateBadge },
    { title: "Members", kind: "number", cell: (it) => count(it.members) },
    { title: "Backlog", sort: "lag", kind: "number", cell: (it) => lagCount(it, true) },
    {
      title: "Dead letters",
      sort: "dead_letters",
      kind: "number",
      cell: (it) =>
        it.dead_letter_topic === null
          ? "not kept"
          : html`${count(it.dead_letters)} ${rowButton("Show", `dead letters of ${it.id}`, () => choose(it.id))}`,
    },
  ],
});

/** @param {Purged} result */
const purgeNotice = ({ purged }) =>
  html`<p class="notice good" role="status">${`The queue has skipped ${plural(purged, "job")}.`}</p>`;

/**
 * Counts the jobs, and purges only those. After a failure it shows the new plan.
 * @param {{id: string, onPurged: (result: Purged) => void}} props
 */
function PurgeQueue({ id, onPurged }) {
  const url = path`groups/${id}/purge`;
  const [plan, setPlan] = useState(/** @type {PurgePlan | Error | null} */ (null));
  const load = () => call("POST", url, { dry_run: true }).then(setPlan, setPlan);
  useEffect(() => void load(), [url]);
  if (!plan || plan instanceof Error) return pendingPlan(plan);
  const purge = async () => {
    try {
      onPurged(await call("POST", url, { bounds: plan.bounds }).finally(refresh));
    } catch (error) {
      await load();
      throw error;
    }
  };
  const left = plan.other_partitions;
  return html`
    <${DialogForm} submit="Purge" danger action=${purge}>
      <p><b>The queue skips up to ${plural(plan.count, "unfinished job")}.</b> Other groups of its topic still get them.</p>
      <p>Running jobs stay, and so do jobs that arrive from now on.</p>
      ${left > 0 && html`<p>The jobs in ${plural(left, "partition")} cannot be counted. They stay too.</p>`}
    <//>`;
}

/**
 * Shows what would go with the queue, and deletes only that. If the topics grow meanwhile, it asks again.
 * @param {{id: string, onDeleted: () => void}} props
 */
export function DeleteQueue({ id, onDeleted }) {
  const url = path`groups/${id}/delete-queue`;
  const [plan, setPlan] = useState(/** @type {QueuePlan | Error | null} */ (null));
  const [numbers, setNumbers] = useState("");
  /** @param {QueuePlan} next */
  async function show(next) {
    setNumbers(await unfinishedWork(id));
    setPlan(next);
  }
  useEffect(() => void call("POST", url, { dry_run: true }).then(show, setPlan), [url]);
  if (!plan || plan instanceof Error) return pendingPlan(plan);
  const topics = plan.topics.filter((it) => it.kept_because === null).map((it) => it.topic);
  const remove = async () => {
    const change = { topics, confirm: plan.confirm };
    const next = await carryOut("POST", url, change).finally(refresh);
    if (!next) return onDeleted();
    await show({ ...plan, ...next });
    return STAY_OPEN;
  };
  const lines = plan.topics.map(({ topic, kept_because }) =>
    kept_because === null
      ? html`<p><b>The topic ${topic} is deleted too, with all its messages.</b></p>`
      : html`<p>The topic ${topic} stays, because ${kept_because}.</p>`,
  );
  // A broker of release 0.6 sends no warnings.
  return html`
    <${DialogForm} submit="Delete" danger action=${remove}>
      <p>The queue loses its settings and its unfinished jobs. ${numbers}</p>
      ${lines}
      ${plan.topics.length > topics.length && html`<p>A new queue for a topic that stays can run its finished jobs again.</p>`}
      ${plan.warnings?.length > 0 && planNotice(plan)}
    <//>`;
}

/** @param {string} id */
async function unfinishedWork(id) {
  const [group, letters] = await Promise.all(
    [path`groups/${id}`, path`groups/${id}/dead-letters`].map((url) => call("GET", url).catch(() => null)),
  );
  /** @param {number | null | undefined} number */
  const shown = (number) => (typeof number === "number" ? count(number) : "unknown");
  return `Unfinished jobs: ${shown(group?.lag)}. Open dead letters: ${shown(letters?.total)}.`;
}
