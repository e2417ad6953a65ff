// The dialog that moves a group's offsets. It only sends a request that it has shown a preview of.

import { call, path, withQuery } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { refresh, usePoll } from "../lib/poll.js";
import { html, useId, useState } from "../lib/preact.js";
import { DialogForm } from "../widgets/dialog.js";
import { select, timeField, useFields } from "../widgets/form.js";
import { Table } from "../widgets/table.js";

/** The targets that need no further input. */
export const ENDS = { earliest: "The beginning: read all messages", latest: "The end: read only new messages" };
const TARGETS = { ...ENDS, time: "A time", offset: "An offset", shift: "Some messages forward or back" };
const PREVIEW_ROWS_MAX = 500;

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

/** @param {{group: string}} props */
export function ResetOffsets({ group }) {
  const { values, bind } = useFields({ to: "earliest", time: "", offset: "", shift: "", topic: "", partition: "" });
  const [preview, setPreview] = useState(/** @type {{of: object, changes: OffsetChange[]} | null} */ (null));
  const changes = preview?.of === values ? preview.changes : null;
  const { to, topic, partition } = values;
  async function submit() {
    const amount = { time: Date.parse(values.time), offset: Number(values.offset), shift: Number(values.shift) }[to];
    /** @type {{changes: OffsetChange[]}} */
    const answer = await call("POST", path`groups/${group}/offsets`, {
      to: amount === undefined ? to : { [to]: amount },
      topic: topic || undefined,
      partition: partition ? Number(partition) : undefined,
      dry_run: !changes,
    });
    if (changes) return refresh();
    if (!answer.changes.length) throw new Error("The group has no offsets to move. Name a topic.");
    setPreview({ of: values, changes: answer.changes });
    return "stay";
  }
  const inputs = {
    time: timeField(bind("time")),
    offset: html`<label>Offset<input type="number" min="0" required ...${bind("offset")} /></label>`,
    shift: html`<label>Messages (negative goes back)<input type="number" required ...${bind("shift")} /></label>`,
  };
  return html`
    <${DialogForm} submit=${changes ? "Reset" : "Preview"} action=${submit}>
      ${select("Move to", bind("to"), TARGETS)}
      ${new Map(Object.entries(inputs)).get(to)}
      <div class="row fields">
        <${TopicField} placeholder="All of the group" required=${partition !== ""} ...${bind("topic")} />
        <label>Partition<input type="number" min="0" placeholder="All" ...${bind("partition")} /></label>
      </div>
      <p class="muted" role="status">
        ${changes && `Preview for ${plural(changes.length, "partition")}. Nothing has changed yet.`}
        ${!changes && "You see the old and new offsets first."}
        ${changes && changes.length > PREVIEW_ROWS_MAX && ` These are the first ${PREVIEW_ROWS_MAX}.`}
      </p>
      ${changes && html`<${Table} layout=${CHANGES} rows=${changes.slice(0, PREVIEW_ROWS_MAX)} />`}
    <//>`;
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

/** @param {OffsetChange} change */
function effect(change) {
  if (change.old === null) return "starts here";
  const step = change.new - change.old;
  if (step === 0) return "none";
  return step > 0 ? `skips ${count(step)}` : `reads ${count(-step)} again`;
}
