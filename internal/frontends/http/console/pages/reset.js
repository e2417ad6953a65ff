// The dialog that moves a group's offsets. It only sets the offsets that its preview has shown.

import { call, explain, path, withQuery } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { refresh, usePoll } from "../lib/poll.js";
import { h, html, useId, useLayoutEffect, useRef, useState } from "../lib/preact.js";
import { closeButton } from "../widgets/dialog.js";
import { select, timeField, useAction, useFields } from "../widgets/form.js";
import { problem } from "../widgets/page.js";
import { Table } from "../widgets/table.js";

/** The targets that need no further input. */
export const ENDS = { earliest: "The beginning: read all messages", latest: "The end: read only new messages" };
const TARGETS = { ...ENDS, time: "A time", offset: "An offset", shift: "Some messages forward or back" };
const ROWS_MAX = 500;
/** The broker accepts a body of 64 KiB. */
const TARGET_LENGTH_MAX = 60_000;

/** @type {import("../widgets/table.js").Layout<OffsetChange>} */
const CHANGES = {
  label: "Changes",
  key: (it) => `${it.topic}/${it.partition}`,
  columns: [
    { title: "Topic", kind: "name", cell: (it) => it.topic },
    { title: "Partition", kind: "number", cell: (it) => it.partition },
    { title: "Old", kind: "number", cell: (it) => it.old ?? "–" },
    { title: "New", kind: "number", cell: (it) => html`<b>${it.new}</b>` },
    { title: "Effect", cell: effect },
  ],
};

/**
 * @typedef {{to: unknown, expect?: unknown, topic?: string, partition?: number, dry_run?: boolean}} ResetFields
 * @typedef {(fields: ResetFields) => Promise<OffsetChange[]>} SendReset
 */

/** @param {{group: string}} props */
export function ResetOffsets({ group }) {
  const { values, bind } = useFields({ to: "earliest", time: "", offset: "", shift: "", topic: "", partition: "" });
  const [preview, setPreview] = useState(/** @type {{of: object, changes: OffsetChange[]} | null} */ (null));
  const [result, setResult] = useState(/** @type {OffsetChange[] | null} */ (null));
  const changes = preview?.of === values ? preview.changes : null;
  const { to, topic, partition } = values;
  /** @type {SendReset} */
  async function request(fields) {
    /** @type {{changes: OffsetChange[]}} */
    const answer = await call("POST", path`groups/${group}/offsets`, {
      topic: topic || undefined,
      partition: partition ? Number(partition) : undefined,
      ...fields,
    });
    return answer.changes;
  }
  const reset = useAction(async () => {
    // A request without an answer may have moved the offsets, so another attempt needs a new preview.
    setResult(await apply(changes ?? [], request).finally(() => setPreview(null)));
    refresh();
  });
  const dryRun = useAction(async () => {
    const amount = { time: Date.parse(values.time), offset: Number(values.offset), shift: Number(values.shift) }[to];
    const target = amount === undefined ? to : { [to]: amount };
    setPreview({ of: values, changes: await request({ to: target, dry_run: true }) });
  });
  if (result) return h(ResetResult, { changes: result });

  const inputs = {
    time: timeField(bind("time")),
    offset: html`<label>Offset<input type="number" min="0" required ...${bind("offset")} /></label>`,
    shift: html`<label>Messages (negative goes back)<input type="number" required ...${bind("shift")} /></label>`,
  };
  // Enter only ever previews. The table pushes Reset down, away from the second click of a double click.
  return html`
    <form class="stack" onSubmit=${dryRun.run}>
      ${select("Move to", bind("to"), TARGETS)}
      ${new Map(Object.entries(inputs)).get(to)}
      <div class="row fields">
        <${TopicField} placeholder="All topics of the group" required=${partition !== ""} ...${bind("topic")} />
        <label>Partition<input type="number" min="0" placeholder="All" ...${bind("partition")} /></label>
      </div>
      <div class="row">
        <button class=${changes ? "" : "primary"} aria-disabled=${dryRun.busy}>Preview</button>
        <p class="muted" role="status">
          ${changes && `Preview for ${plural(changes.length, "partition")}. Nothing has changed yet.`}
          ${!changes && "Check the new offsets before you reset."}
        </p>
      </div>
      ${changes && changeTable(changes)}
      ${changes?.some((it) => it.again) && h(LettersNotice, { group })}
      ${problem(dryRun.error || (changes ? "" : reset.error))}
      <div class="row end">
        ${closeButton("Cancel")}
        <button type="button" class="primary danger" disabled=${!changes} aria-disabled=${!changes || reset.busy}
          onClick=${reset.run}>Reset</button>
      </div>
    </form>`;
}

/**
 * A reset does not tell dead jobs from other finished ones.
 * @param {{group: string}} props
 */
function LettersNotice({ group }) {
  /** @type {import("../lib/poll.js").Polled<DeadLetterList>} */
  const { data } = usePoll(path`groups/${group}/dead-letters`, 60_000);
  const open = data?.total ? plural(data.total, "open letter") : "open letters";
  return html`
    <p class="notice">
      The finished jobs include those of dead letters, even of discarded ones.
      ${data?.total !== 0 && ` The queue keeps its ${open}, and a retry would run such a job once more.`}
    </p>`;
}

/**
 * Sets the offsets of a preview, with one request if possible. Returns the broker's answers.
 * @param {OffsetChange[]} changes
 * @param {SendReset} request
 */
async function apply(changes, request) {
  /** @type {OffsetChange[]} */
  const done = [];
  try {
    for (const part of inParts(changes)) {
      try {
        done.push(...(await request(exactly(part))));
      } catch (error) {
        if (!(error instanceof Error && error.cause === 400)) throw error;
        // An older coordinator takes only one offset in a request, and cannot check the old one.
        for (const { topic, partition, new: offset } of part) {
          done.push(...(await request({ topic, partition, to: { offset } })));
        }
      }
    }
  } catch (error) {
    if (!done.length) throw error;
    throw new Error(
      `The reset has stopped after ${count(done.length)} of ${count(changes.length)} partitions. ${explain(error)}`,
    );
  }
  return done;
}

/**
 * Splits the changes until each part fits into a request.
 * @param {OffsetChange[]} changes
 * @returns {OffsetChange[][]}
 */
function inParts(changes) {
  if (JSON.stringify(exactly(changes)).length <= TARGET_LENGTH_MAX) return [changes];
  const middle = Math.floor(changes.length / 2);
  return [changes.slice(0, middle), changes.slice(middle)].flatMap(inParts);
}

/**
 * The request for the new offsets of a preview. The end of a partition may have moved since, but the group must not.
 * @param {OffsetChange[]} changes
 */
function exactly(changes) {
  /** @type {Record<string, Record<number, number>>} */
  const offsets = Object.create(null);
  /** @type {Record<string, Record<number, object>>} */
  const expect = Object.create(null);
  for (const { topic, partition, old, new: offset, again } of changes) {
    offsets[topic] = Object.assign(offsets[topic] ?? {}, { [partition]: offset });
    expect[topic] = Object.assign(expect[topic] ?? {}, { [partition]: { old, again } });
  }
  return { to: { offsets }, expect };
}

/**
 * An input that suggests the names of topics.
 * @param {{value: string}} props Those of the input.
 */
export function TopicField(props) {
  /** @type {import("../lib/poll.js").Polled<List<Topic>>} */
  const { data } = usePoll(withQuery("topics", { search: props.value, limit: 20 }), 60_000);
  const id = useId();
  return html`
    <label class="grow">Topic<input list=${id} ...${props} /></label>
    <datalist id=${id}>${data?.items.map((it) => html`<option value=${it.name} />`)}</datalist>`;
}

/**
 * The broker's answer. It can differ from the preview if retention has deleted messages since.
 * @param {{changes: OffsetChange[]}} props
 */
function ResetResult({ changes }) {
  const notice = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => notice.current?.focus(), []);
  return html`
    <div class="stack">
      <p class="notice good" tabindex="-1" ref=${notice}>
        The broker has reset the offsets of ${plural(changes.length, "partition")}.
      </p>
      ${changeTable(changes)}
      <div class="row end">${closeButton("Close")}</div>
    </div>`;
}

/** @param {OffsetChange[]} changes */
const changeTable = (changes) => html`
  ${changes.length > ROWS_MAX && html`<small>The table shows the first ${ROWS_MAX} partitions.</small>`}
  <${Table} layout=${CHANGES} rows=${changes.slice(0, ROWS_MAX)} />`;

/** @param {OffsetChange} change */
function effect(change) {
  if (change.old === null) return "starts here";
  const step = change.new - change.old;
  // An older coordinator does not count what is skipped.
  const skipped = change.skipped ?? Math.max(0, step);
  if (change.again === undefined) {
    if (step < 0) return `reads ${count(-step)} again`;
    return skipped ? `skips ${count(skipped)}` : "none";
  }
  const effects = [
    skipped > 0 && `skips up to ${plural(skipped, "unfinished job")}`,
    change.again > 0 && `runs ${step > 0 ? "up to " : ""}${plural(change.again, "finished job")} again`,
  ];
  return effects.filter(Boolean).join(", ") || "none";
}
