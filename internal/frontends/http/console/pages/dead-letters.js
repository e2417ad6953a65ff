// The dead letters of a share group, and the dialogs that send them again or discard them.

import { call, path } from "../lib/api.js";
import { count, dateTime, plural } from "../lib/format.js";
import { useMay } from "../lib/may.js";
import { refresh, usePoll } from "../lib/poll.js";
import { html, useState } from "../lib/preact.js";
import { DialogForm, useDialog } from "../widgets/dialog.js";
import { command, loaded } from "../widgets/page.js";
import { confirming, rowButton, withActions } from "../widgets/section.js";
import { Table } from "../widgets/table.js";
import { topicLink } from "./topics.js";

/** Each request reads the dead-letter topic. */
const POLL_MS = 5000;
const PREFIX = "errors.deadletterqueue";

/** @param {{group: string, title?: string}} props */
export function DeadLetters({ group, title = "Dead letters" }) {
  const url = path`groups/${group}/dead-letters`;
  /** @type {import("../lib/poll.js").Polled<DeadLetterList>} */
  const polled = usePoll(url, POLL_MS);
  const dialog = useDialog();
  const maySend = useMay("TOPIC")("WRITE");
  const mayDiscard = useMay("GROUP", group)("DELETE");
  const [result, setResult] = useState(/** @type {Resent | Discarded | null} */ (null));
  /**
   * @param {"resend" | "discard"} action
   * @param {DeadLetter} [letter] Without one, the action is for all letters.
   */
  const handling = (action, letter) => async () => {
    setResult(null);
    const body = letter ? { letters: [{ partition: letter.partition, offset: letter.offset }] } : { all: true };
    setResult(await call("POST", `${url}/${action}`, body).finally(refresh));
  };
  /** @param {DeadLetter} [letter] */
  const sending = (letter) => () =>
    dialog.open(
      letter ? "Send this dead letter again?" : "Send all dead letters again?",
      html`
        <${DialogForm} submit="Send" danger action=${handling("resend", letter)}>
          <p>The broker appends the message of each dead letter to its topic and partition again, as a new message.</p>
          <p><b>All other groups that read those topics get the messages again too.</b></p>
          <p>Each letter is sent once, and stays in the dead-letter topic.</p>
        <//>`,
    );
  /** @param {DeadLetter} [letter] */
  const discarding = (letter) =>
    confirming(dialog, {
      title: letter ? "Discard this dead letter?" : "Discard all dead letters?",
      text: "A discarded letter leaves this list, and its job does not run again. It stays in the dead-letter topic.",
      submit: "Discard",
      action: handling("discard", letter),
    });
  /** @param {DeadLetter} it */
  const buttons = (it) => html`
    ${maySend && rowButton("Retry", `letter ${it.partition}:${it.offset}`, sending(it))}
    ${mayDiscard && rowButton("Discard", `letter ${it.partition}:${it.offset}`, discarding(it))}`;
  /** @param {DeadLetterList} list */
  function view({ topic, waiting, items, more, other_partitions }) {
    if (topic === null) return noTopic;
    const isEmpty = !items.length && !more;
    const columns = maySend || mayDiscard ? withActions(layout(topic), buttons) : layout(topic);
    return html`
      ${waiting?.obstacle && heldNotice(waiting)}
      ${other_partitions > 0 && otherPartitions(other_partitions)}
      <div class="row">
        <p class="muted">
          ${more ? "The first letters" : "The letters"} in ${topicLink(topic)} that nobody has sent again or discarded.
        </p>
        <div class="row push">
          ${maySend && html`<button disabled=${isEmpty} onClick=${sending()}>Send again</button>`}
          ${mayDiscard && html`<button disabled=${isEmpty} onClick=${discarding()}>Discard all</button>`}
        </div>
      </div>
      ${items.length ? html`<${Table} layout=${columns} rows=${items} />` : none(more)}`;
  }
  return html`
    <h2>${title}</h2>
    ${result && ("discarded" in result ? discardNotice(result) : resultNotice(result))}
    ${loaded(polled, view)}
    ${dialog.view}`;
}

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
const resultNotice = ({ sent, skipped, more }) => html`
  <p class="notice ${skipped || more ? "warning" : "good"}" role="status">
    ${`The broker has sent ${plural(sent, "message")} again.`}
    ${skipped > 0 && ` It skipped ${plural(skipped, "letter")}: the message is gone, or its topic cannot take it.`}
    ${more && " More letters are left."}
  </p>`;

/** @param {Discarded} it */
const discardNotice = ({ discarded, more }) => html`
  <p class="notice ${more ? "warning" : "good"}" role="status">
    ${`The broker has discarded ${plural(discarded, "letter")}.`}
    ${more && " More letters are left."}
  </p>`;

/** @param {DeadLetter} it */
const reason = (it) => html`
  ${it.error ?? it.reason ?? "–"}
  ${it.output && html`<details><summary>Error output</summary><pre>${it.output}</pre></details>`}`;

/**
 * @param {string} topic
 * @returns {import("../widgets/table.js").Layout<DeadLetter>}
 */
const layout = (topic) => ({
  label: "Dead letters",
  key: (it) => `${it.partition}/${it.offset}`,
  columns: [
    { title: "Time", cell: (it) => messageLink({ ...it, topic }, dateTime(it.time)) },
    {
      title: "Source",
      kind: "name",
      cell: ({ source }) => messageLink(source, `${source.topic}-${source.partition}, offset ${source.offset}`),
    },
    { title: "Deliveries", kind: "number", cell: (it) => count(it.deliveries) },
    { title: "Reason", kind: "name", cell: reason },
    { title: "Value", kind: "name", cell: (it) => (it.has_copy ? (it.preview ?? "–") : html`<em>not copied</em>`) },
  ],
});

/**
 * @param {DeadLetter["source"]} place
 * @param {string} text
 */
const messageLink = ({ topic, partition, offset }, text) =>
  html`<a href=${path`#/topics/${topic}/messages?partition=${partition}&order=oldest&offset=${offset}`}>${text}</a>`;
