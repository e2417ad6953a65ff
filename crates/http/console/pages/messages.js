// Searches and follows the messages of a topic. The search is part of the URL, so people can share it.

import { path, withQuery } from "../lib/api.js";
import { count, dateTime, plural, size } from "../lib/format.js";
import { h, html, useLayoutEffect } from "../lib/preact.js";
import { go } from "../lib/route.js";
import { MESSAGES_MAX, placeOf, useSearch } from "../lib/search.js";
import { useDialog } from "../widgets/dialog.js";
import { select, timeField, useFields } from "../widgets/form.js";
import { Empty, problem } from "../widgets/page.js";
import { Table } from "../widgets/table.js";
import { MessageDetail, preview } from "./message.js";

/** @import { RouteQuery } from "../lib/route.js" */

const FIELDS = { "": "Everything", key: "Key", value: "Value", header: "Headers" };
const PHASES = {
  running: "Searching…",
  stopped: "Stopped.",
  limit: "The page is full.",
  complete: "Reached the end.",
  error: "Failed.",
};

/** @param {{topic: Topic, query: RouteQuery}} props */
export function MessagesTab({ topic, query }) {
  const { text, field, ...range } = query;
  const search = useSearch(topic.name, { ...range, [field || "any"]: text });
  const dialog = useDialog();
  const uncommitted = query.uncommitted === "true";
  const here = path`#/topics/${topic.name}/messages`;
  /** @param {RouteQuery} next */
  function onSearch(next) {
    if (withQuery(here, next) === withQuery(here, query)) search.restart();
    else go(withQuery(here, next));
  }
  /** @param {Message} message */
  function opener(message) {
    const title = `Partition ${message.partition}, offset ${message.offset}`;
    const open = () => dialog.open(title, h(MessageDetail, { topic: topic.name, message, uncommitted }));
    return html`<button class="opener" title=${title} onClick=${open}>${dateTime(message.time)}</button>`;
  }
  /** @type {import("../widgets/table.js").Layout<Message>} */
  const layout = {
    label: "Messages",
    key: placeOf,
    columns: [
      { title: "Time", cell: opener },
      { title: "Partition", kind: "number", cell: (it) => it.partition },
      { title: "Offset", kind: "number", cell: (it) => it.offset },
      { title: "Key", kind: "clipped", cell: (it) => preview(it.key, "none") },
      { title: "Value", kind: "clipped rest", cell: (it) => preview(it.value, "tombstone") },
    ],
  };
  const rows = query.follow ? search.messages.toReversed() : search.messages;
  const filtered = Boolean(text || query.partition || query.offset || query.time);
  const unfiltered = topic.records && !uncommitted ? noCommitted(here) : noMessages(topic);
  return html`
    ${h(SearchForm, { topic, query, onSearch })}
    ${progress(search, query)}
    ${problem(search.error)}
    ${search.warning && html`<p class="notice warning" role="alert">Warning: ${search.warning}</p>`}
    ${rows.length > 0 && html`<${Table} layout=${layout} rows=${rows} />`}
    ${!rows.length && search.phase === "complete" && (filtered || topic.records === null ? noMatch(here) : unfiltered)}
    ${dialog.view}`;
}

/** @param {{topic: Topic, query: RouteQuery, onSearch: (query: RouteQuery) => void}} props */
function SearchForm({ topic, query, onSearch }) {
  const { values, bind, setValues } = useFields(fieldsOf(query));
  useLayoutEffect(() => setValues(fieldsOf(query)), [JSON.stringify(query)]);
  const { text, field, partition, uncommitted, order, start } = values;
  const filter = { text, field, partition, uncommitted };
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    const time = start === "time" ? String(Date.parse(values.time)) : "";
    onSearch({ ...filter, order, time, offset: start === "offset" ? values.offset : "" });
  }
  const starts = { "": order ? "The beginning" : "The end", time: "A time", offset: "An offset" };
  return html`
    <form class="row fields" role="search" onSubmit=${submit}>
      <label class="grow">Find<input type="search" placeholder="Any text" ...${bind("text")} /></label>
      ${select("In", bind("field"), FIELDS)}
      <label>
        Partition
        <input type="number" min="0" max=${topic.partitions - 1} placeholder="All"
          required=${start === "offset" && topic.partitions > 1} ...${bind("partition")} />
      </label>
      ${select("Order", bind("order"), { "": "Newest first", oldest: "Oldest first" })}
      ${select("Start at", bind("start"), starts)}
      ${start === "offset" && html`<label>Offset<input type="number" min="0" required ...${bind("offset")} /></label>`}
      ${start === "time" && timeField(bind("time"))}
      ${select("Transactions", bind("uncommitted"), { "": "Committed", true: "All" })}
      <button class="primary">Search</button>
      <button type="button" onClick=${() => onSearch({ ...filter, follow: "true" })}>Follow live</button>
    </form>`;
}

/** @param {RouteQuery} query */
function fieldsOf({ text = "", field = "", partition = "", uncommitted = "", order = "", offset = "", time }) {
  const start = time ? "time" : offset && "offset";
  const local = dateTime(time ? Number(time) : Date.now()).slice(0, 19);
  return { text, field, partition, uncommitted, order, offset, start, time: local.replace(" ", "T") };
}

/**
 * Says how far the search has come, and why it ended.
 * @param {ReturnType<typeof useSearch>} search
 * @param {RouteQuery} query
 */
function progress({ phase, found, records, bytes, fraction, stop, resume }, { follow: live, text }) {
  const running = phase === "running";
  const label = running ? "Stop" : phase === "limit" ? "Load more" : "Continue";
  const read = `${plural(Math.max(records, found), "message")} read (${size(bytes)})`;
  const bar = html`<progress aria-label="Searched" value=${fraction} /><span>${Math.floor(fraction * 100)} %</span>`;
  return html`
    <div class="row progress">
      <b role="status">${live && running ? "Following new messages…" : PHASES[phase]}</b>
      <span class="grow">
        Found ${text ? `${count(found)} in ${read}` : plural(found, "message")}.
        ${found > MESSAGES_MAX && ` Showing the last ${MESSAGES_MAX}.`}
      </span>
      ${!live && bar}
      ${phase !== "complete" && html`<button class="small" onClick=${running ? stop : resume}>${label}</button>`}
    </div>`;
}

/** @param {string} all */
const noMatch = (all) => html`
  <${Empty} title="No message matches">
    <p>The search distinguishes upper and lower case.</p>
    <a class="button" href=${all}>Show all messages</a>
  <//>`;

/** @param {string} all */
const noCommitted = (all) => html`
  <${Empty} title="No messages found">
    <p>Search again to see new messages. This search leaves out open and aborted transactions.</p>
    <a class="button" href="${all}?uncommitted=true">Include all transactions</a>
  <//>`;

/** @param {Topic} topic */
const noMessages = ({ name, view_of }) => html`
  <${Empty} title="No messages yet">
    <p>Send one from here, or from any Kafka client.</p>
    <a class="button primary" href=${path`#/topics/${view_of ?? name}/produce`}>Send a message</a>
  <//>`;
