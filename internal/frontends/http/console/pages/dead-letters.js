// The dead letters of a share group, and the dialogs that send them again or discard them.

import { call, path, withQuery } from "../lib/api.js";
import { bytesOf, hex, readable } from "../lib/data.js";
import { count, dateTime, plural } from "../lib/format.js";
import { useMay } from "../lib/may.js";
import { refresh, usePoll } from "../lib/poll.js";
import { h, html, useEffect, useLayoutEffect, useRef, useState } from "../lib/preact.js";
import { closeButton, DialogForm, pendingPlan, useDialog } from "../widgets/dialog.js";
import { command, loaded } from "../widgets/page.js";
import { rowButton, withActions } from "../widgets/section.js";
import { Table } from "../widgets/table.js";
import { topicLink } from "./topics.js";

/** Each request reads the dead-letter topic. */
const POLL_MS = 5000;
/** How many bytes of a binary value the table shows. */
const HEX_BYTES_MAX = 32;
const PREFIX = "errors.deadletterqueue";

/**
 * @typedef {"resend" | "discard"} Action
 * @typedef {{count: number, more: boolean, bounds: unknown[], other_groups: (string | null)[]}} Plan
 */

/**
 * With `reveal`, the browser scrolls to the letters.
 * @param {{group: string, title?: string, reveal?: boolean}} props
 */
export function DeadLetters({ group, title = "Dead letters", reveal }) {
  const url = path`groups/${group}/dead-letters`;
  // Where each page after the first one begins, up to the page that is shown.
  const [starts, setStarts] = useState(/** @type {string[]} */ ([]));
  /** @type {import("../lib/poll.js").Polled<DeadLetterList>} */
  const polled = usePoll(withQuery(url, { from: starts.at(-1) }), POLL_MS);
  const dialog = useDialog();
  const maySend = useMay("TOPIC")("WRITE");
  const mayDiscard = useMay("GROUP", group)("DELETE");
  const [result, setResult] = useState(/** @type {Resent | Discarded | null} */ (null));
  const heading = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => {
    if (reveal) heading.current?.scrollIntoView();
  }, [Boolean(polled.data)]);
  useEffect(() => {
    if (polled.data?.items.length === 0 && !polled.data.more && starts.length) setStarts([]);
  }, [polled.data]);
  /**
   * @param {Action} action
   * @param {DeadLetter} [letter] Without one, the action is for all letters.
   */
  const asking = (action, letter) => () => {
    const letters = letter ? `dead letter ${nameOf(letter)}` : "all dead letters";
    setResult(null);
    dialog.open(
      action === "resend" ? `Send ${letters} again?` : `Discard ${letters}?`,
      h(Question, { url, action, letter, onDone: setResult }),
    );
  };
  /** @param {DeadLetter} it */
  const buttons = (it) => html`
    ${maySend && rowButton("Retry", `letter ${nameOf(it)}`, asking("resend", it))}
    ${mayDiscard && rowButton("Discard", `letter ${nameOf(it)}`, asking("discard", it))}`;
  /** @param {DeadLetter} it */
  const showingOutput = (it) => () =>
    dialog.open(
      `Error output of letter ${nameOf(it)}`,
      html`
        <div class="stack">
          <pre class="dump" tabindex="0">${it.output}</pre>
          <div class="row end">${closeButton("Close")}</div>
        </div>`,
    );
  /** @param {string | null} next */
  const pager = (next) => html`
    <button aria-disabled=${!starts.length} onClick=${() => setStarts(starts.slice(0, -1))}>Previous</button>
    <button aria-disabled=${!next} onClick=${() => next && next !== starts.at(-1) && setStarts([...starts, next])}>Next</button>`;
  /** @param {DeadLetterList} list */
  function view({ topic, waiting, total, items, more, next, other_partitions }) {
    if (topic === null) return noTopic;
    const isEmpty = !items.length && !more && !starts.length;
    const plain = layout(topic, showingOutput);
    const columns = maySend || mayDiscard ? withActions(plain, buttons) : plain;
    const letters = total === null ? "The letters" : plural(total, "letter");
    return html`
      ${waiting?.obstacle && heldNotice(waiting)}
      ${other_partitions > 0 && otherPartitions(other_partitions)}
      <div class="row">
        <p class="muted">${letters} in ${topicLink(topic)} that nobody has sent again or discarded.</p>
        <div class="row push">
          ${(next || starts.length > 0) && pager(next)}
          ${maySend && html`<button disabled=${isEmpty} onClick=${asking("resend")}>Send again</button>`}
          ${mayDiscard && html`<button disabled=${isEmpty} onClick=${asking("discard")}>Discard all</button>`}
        </div>
      </div>
      ${items.length ? html`<${Table} layout=${columns} rows=${items} />` : none(more)}`;
  }
  return html`
    <h2 ref=${heading}>${title}</h2>
    ${result && ("discarded" in result ? discardNotice(result) : resultNotice(result))}
    ${loaded(polled, view)}
    ${dialog.view}`;
}

/**
 * Shows the broker's plan, and confirms exactly that. After a failure it shows the new plan.
 * @param {{url: string, action: Action, letter?: DeadLetter, onDone: (result: Resent | Discarded) => void}} props
 */
function Question({ url, action, letter, onDone }) {
  const [plan, setPlan] = useState(/** @type {Plan | Error | null} */ (null));
  const load = () => call("POST", `${url}/${action}`, { dry_run: true }).then(setPlan, setPlan);
  useEffect(() => void load(), []);
  if (!plan || plan instanceof Error) return pendingPlan(plan);
  const { bounds, other_groups } = plan;
  const chosen = letter ? { letters: [{ partition: letter.partition, offset: letter.offset }] } : { all: true, bounds };
  // Brokers of release 0.6 refuse the field.
  const body = other_groups.length ? { ...chosen, other_groups } : chosen;
  async function confirm() {
    try {
      onDone(await call("POST", `${url}/${action}`, body).finally(refresh));
    } catch (error) {
      await load();
      throw error;
    }
  }
  const letters = letter ? `the letter of the job in ${sourceOf(letter)}` : plural(plan.count, "letter");
  const groups = other_groups.map((it) => it ?? "groups that cannot be listed").join(", ");
  const effect = {
    resend: html`
      <p><b>This sends ${letters} again.</b> Each job becomes a new message in its topic and partition.</p>
      ${groups && html`<p><b>Other groups read the topic, and get the messages again too: ${groups}.</b></p>`}`,
    discard: html`<p><b>This discards ${letters}.</b> The job of a discarded letter does not run again.</p>`,
  };
  return html`
    <${DialogForm} submit=${action === "resend" ? "Send" : "Discard"} danger action=${confirm}>
      ${effect[action]}
      ${!letter && html`<p>Letters that arrive from now on stay open.</p>`}
      ${!letter && plan.more && html`<p>The broker has not counted all letters. The others stay open too.</p>`}
    <//>`;
}

/** @param {DeadLetter} letter */
const nameOf = ({ partition, offset }) => `${partition}:${offset}`;

/** @param {DeadLetter} letter */
const sourceOf = ({ source }) => `${source.topic}-${source.partition}, offset ${source.offset}`;

const NOT_OPEN = " Somebody has already sent the letters again, or discarded them.";

const noTopic = html`
  <div class="card empty">
    <p>The group drops the messages that it rejects or cannot finish. To keep them, give it a dead-letter topic.</p>
    ${command(`ottla config set --group GROUP ${PREFIX}.topic.name=dlq.NAME ${PREFIX}.copy.record.enable=true`)}
  </div>`;

/** @param {boolean} more */
const none = (more) =>
  html`<p class="card empty">${more ? "Letters of other groups come first." : "No dead letters are left."}</p>`;

/** @param {WaitingRecords} it */
const heldNotice = ({ records, topic, obstacle }) =>
  html`<p class="notice warning">${plural(records, "letter")} cannot reach ${topic}: ${obstacle}.</p>`;

/** @param {number} number */
const otherPartitions = (number) => html`
  <p class="notice">The letters in ${plural(number, "partition")} are missing, because no leader answers there.</p>`;

/** @param {Resent} it */
const resultNotice = ({ sent }) => html`
  <p class="notice ${sent ? "good" : "warning"}" role="status">
    ${`The broker has sent ${plural(sent, "message")} again.`}
    ${!sent && NOT_OPEN}
  </p>`;

/** @param {Discarded} it */
const discardNotice = ({ discarded }) => html`
  <p class="notice ${discarded ? "good" : "warning"}" role="status">
    ${`The broker has discarded ${plural(discarded, "letter")}.`}
    ${!discarded && NOT_OPEN}
  </p>`;

/**
 * @param {string} topic
 * @param {(letter: DeadLetter) => () => void} showingOutput
 * @returns {import("../widgets/table.js").Layout<DeadLetter>}
 */
const layout = (topic, showingOutput) => ({
  label: "Dead letters",
  key: (it) => `${it.partition}/${it.offset}`,
  columns: [
    { title: "Letter", cell: nameOf },
    { title: "Time", cell: (it) => messageLink({ ...it, topic }, dateTime(it.time)) },
    { title: "Source", kind: "name", cell: (it) => messageLink(it.source, sourceOf(it)) },
    { title: "Deliveries", kind: "number", cell: (it) => count(it.deliveries) },
    {
      title: "Reason",
      kind: "name",
      cell: (it) => html`
        ${it.error ?? it.reason ?? "–"}
        ${it.output && html`<div>${rowButton("Error output", `of letter ${nameOf(it)}`, showingOutput(it))}</div>`}`,
    },
    { title: "Value", kind: "name", cell: (it) => (it.has_copy ? shownValue(it) : html`<em>not copied</em>`) },
  ],
});

/** @param {DeadLetter} letter */
function shownValue({ preview, preview_base64 }) {
  if (preview === null) return "–";
  const data = preview_base64 ? { base64: preview_base64 } : { text: preview };
  if (readable(data) !== undefined) return preview;
  const bytes = bytesOf(data);
  const digits = hex(bytes.subarray(0, HEX_BYTES_MAX)) + (bytes.length > HEX_BYTES_MAX ? " …" : "");
  return html`<span class="badge">hex</span> <code>${digits}</code>`;
}

/**
 * @param {DeadLetter["source"]} place
 * @param {string} text
 */
const messageLink = ({ topic, partition, offset }, text) =>
  html`<a href=${path`#/topics/${topic}/messages?partition=${partition}&order=oldest&offset=${offset}`}>${text}</a>`;
