// The dead letters of a share group, and the dialog that sends them again.

import { call, path } from "../lib/api.js";
import { count, dateTime, plural } from "../lib/format.js";
import { useMay } from "../lib/may.js";
import { refresh, usePoll } from "../lib/poll.js";
import { html, useState } from "../lib/preact.js";
import { DialogForm, useDialog } from "../widgets/dialog.js";
import { command, loaded } from "../widgets/page.js";
import { Table } from "../widgets/table.js";
import { topicLink } from "./topics.js";

/** Each request reads the dead-letter topic. */
const POLL_MS = 5000;
const PREFIX = "errors.deadletterqueue";

/** @param {{group: string}} props */
export function DeadLetters({ group }) {
  const url = path`groups/${group}/dead-letters`;
  /** @type {import("../lib/poll.js").Polled<DeadLetterList>} */
  const polled = usePoll(url, POLL_MS);
  const dialog = useDialog();
  const may = useMay("TOPIC");
  const [result, setResult] = useState(/** @type {Resent | null} */ (null));
  async function send() {
    setResult(null);
    setResult(await call("POST", `${url}/resend`, {}).finally(refresh));
  }
  const confirmation = html`
    <${DialogForm} submit="Send" danger action=${send}>
      <p>The broker appends the message of each dead letter to its topic and partition again, as a new message.</p>
      <p><b>All other groups that read those topics get the messages again too.</b></p>
      <p>Each letter is sent once, and stays in the dead-letter topic.</p>
    <//>`;
  /** @param {DeadLetterList} list */
  function view({ topic, waiting, items, more, other_partitions }) {
    if (topic === null) return noTopic;
    const ask = () => dialog.open("Send all dead letters again?", confirmation);
    return html`
      ${waiting?.obstacle && heldNotice(waiting)}
      ${other_partitions > 0 && otherPartitions(other_partitions)}
      <div class="row">
        <p class="muted">${more ? "The first letters" : "The letters"} in ${topicLink(topic)} that were not sent again.</p>
        ${may("WRITE") && html`<button class="push" disabled=${!items.length && !more} onClick=${ask}>Send again</button>`}
      </div>
      ${items.length ? html`<${Table} layout=${layout(topic)} rows=${items} />` : none(more)}`;
  }
  return html`
    <h2>Dead letters</h2>
    ${result && resultNotice(result)}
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
    { title: "Reason", kind: "name", cell: (it) => it.reason ?? "–" },
    { title: "Value", kind: "name", cell: (it) => (it.has_copy ? (it.preview ?? "–") : html`<em>not copied</em>`) },
  ],
});

/**
 * @param {DeadLetter["source"]} place
 * @param {string} text
 */
const messageLink = ({ topic, partition, offset }, text) =>
  html`<a href=${path`#/topics/${topic}/messages?partition=${partition}&order=oldest&offset=${offset}`}>${text}</a>`;
