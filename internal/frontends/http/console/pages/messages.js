// Searches and follows the messages of a topic. The search is part of the URL, so people can share it.

import { path, withQuery } from "../lib/api.js";
import { download } from "../lib/download.js";
import { count, dateTime, plural, size } from "../lib/format.js";
import { h, html, useLayoutEffect, useRef, useState } from "../lib/preact.js";
import { go, useQueryState } from "../lib/route.js";
import { MESSAGES_MAX, placeOf, useSearch } from "../lib/search.js";
import { useAction } from "../widgets/form.js";
import { Empty, problem } from "../widgets/page.js";
import { Table } from "../widgets/table.js";
import { MessageDialog, matchBadge, preview, transactionBadge } from "./message.js";
import { SearchForm } from "./search-form.js";

/** @import { RouteQuery } from "../lib/route.js" */

const PHASES = {
  running: "Searching…",
  stopped: "Stopped.",
  limit: "The page is full.",
  complete: "Reached the end.",
  error: "Failed.",
};

/** @param {{topic: Topic, query: RouteQuery}} props */
export function MessagesTab({ topic, query: { message: _, ...query } }) {
  const { text, mode, field, partition } = query;
  const isLast = mode === "last";
  const { url, wanted, reading, sought } = requestOf(topic.name, query);
  // A download takes the form as it is shown, even if the user has not searched with it.
  const [draft, setDraft] = useState(query);
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  const saving = useDownload(form);
  const search = useSearch(url, wanted);
  const [opened, setOpened] = useQueryState("message", "");
  // An open message is an entry in the browser's history, unless a link has led to it.
  const hasEntry = useRef(false);
  useLayoutEffect(() => {
    hasEntry.current &&= Boolean(opened);
  }, [opened]);
  const close = () => (hasEntry.current ? history.back() : setOpened(""));
  // The button disappears at the end of the search, so its focus moves to the status.
  const status = useRef(/** @type {HTMLElement | null} */ (null));
  const hadFocus = document.activeElement?.matches(".progress button");
  useLayoutEffect(() => {
    if (hadFocus && document.activeElement === document.body) status.current?.focus();
  });
  const uncommitted = query.uncommitted === "true";
  const here = path`#/topics/${topic.name}/messages`;
  // Pasted text often ends with a space. But a key can have one too, so the text is first sought as it is.
  useLayoutEffect(() => {
    const hasMissed = search.isRefused || (search.phase === "complete" && !search.found);
    const trimmed = text?.trim();
    if (isLast && hasMissed && trimmed && trimmed !== text)
      location.replace(withQuery(here, { ...query, text: trimmed }));
  }, [search.phase]);
  /** @param {RouteQuery} next */
  function onSearch(next) {
    if (withQuery(here, next) === withQuery(here, query)) search.restart();
    else go(withQuery(here, next));
  }
  /** @param {Message} message */
  function opener(message) {
    const title = `Partition ${message.partition}, offset ${message.offset}`;
    function open() {
      history.pushState(null, "", location.hash);
      hasEntry.current = true;
      setOpened(placeOf(message));
    }
    return html`<button class="opener" title=${title} onClick=${open}>${dateTime(message.time)}</button>`;
  }
  // The other columns take about 560 px, and a character 7.5 px.
  const visible = Math.max(30, Math.min(120, Math.floor((innerWidth - 560) / 7.5)));
  /** @param {Message} it */
  const value = (it) => [transactionBadge(it), matchBadge(it), preview(it.value, "tombstone", visible)];
  /** @type {import("../widgets/table.js").Layout<Message>} */
  const layout = {
    label: "Messages",
    key: placeOf,
    columns: [
      { title: "Time", cell: opener },
      { title: "Partition", kind: "number", cell: (it) => it.partition },
      { title: "Offset", kind: "number", cell: (it) => it.offset },
      { title: "Key", kind: "clipped", cell: (it) => preview(it.key, "none", 28) },
      { title: "Value", kind: "clipped rest", cell: value },
    ],
  };
  const rows = query.follow ? search.messages.toReversed() : search.messages;
  const filtered = Boolean(
    text || query.filter || partition || query.offset || query.time || query.since || query.until,
  );
  const unfiltered = topic.records && !uncommitted ? noCommitted(here) : noMessages(topic);
  const empty = isLast ? noKey(topic, search.partitions ?? [], query) : noMatch(here);
  const found = rows.find((it) => placeOf(it) === opened);
  // With the search's pattern, the whole message has its matches too. But a link may name a message that does not match.
  const pattern = found && !isLast && { [mode === "regex" ? "grep" : "text"]: sought, in: field, case: query.case };
  const dialog = {
    topic: topic.name,
    isView: Boolean(topic.view_of),
    place: opened,
    found,
    query: { ...reading, ...pattern },
  };
  const all = html` <a href=${withQuery(here, { ...query, uncommitted: true })}>Include them</a>`;
  return html`
    ${h(SearchForm, { topic, query, form, onSearch, onEdit: setDraft })}
    ${!search.isRefused && progress(search, query, status, rows.length > 0 && draft.mode !== "last" && !query.follow && downloads(topic.name, draft, saving))}
    ${problem(search.error)}
    ${saving.busy && html`<p class="notice" role="status">Downloading… Keep this page open until the browser saves the file.</p>`}
    ${problem(saving.error)}
    ${search.warning && html`<p class="notice warning" role="alert">Warning: ${search.warning}.${search.hidden && all}</p>`}
    ${rows.length > 0 && html`<${Table} layout=${layout} rows=${rows} />`}
    ${!rows.length && search.phase === "complete" && (filtered || topic.records === null ? empty : unfiltered)}
    ${opened && h(MessageDialog, { key: opened, ...dialog, onClose: close })}`;
}

/**
 * The request for a search in the page's URL.
 * @param {string} name
 * @param {RouteQuery} query
 */
function requestOf(name, { text, mode, field, ...rest }) {
  const { key_as, value_as, protobuf_as, partition, uncommitted } = rest;
  const reading = { key_as, value_as, protobuf_as, uncommitted };
  const isLast = mode === "last";
  const url = path`topics/${name}/${isLast ? "last" : "records"}`;
  // The table puts spaces between the bytes, but the broker does not.
  const isHex = key_as === "hex" || value_as === "hex";
  const sought = isHex && !mode && /^[\da-f ]+$/i.test(text ?? "") ? text?.replaceAll(" ", "").toLowerCase() : text;
  /** @type {import("../lib/api.js").Query} */
  const wanted = isLast
    ? { ...reading, partition, key: text }
    : { ...rest, in: field, [mode === "regex" ? "grep" : "text"]: sought };
  return { url, wanted, reading, sought };
}

/**
 * Downloads a file if the form passes its checks.
 * @param {{current: HTMLFormElement | null}} form
 */
function useDownload(form) {
  const wanted = useRef({ url: "", name: "" });
  const { busy, error, run } = useAction(
    () => form.current?.reportValidity() && download(wanted.current.url, wanted.current.name),
  );
  /** @param {typeof wanted.current} file */
  const onClick = (file) => (/** @type {Event} */ event) => {
    wanted.current = file;
    run(event);
  };
  return { busy, error: error && `Download of ${wanted.current.name}: ${error}`, onClick };
}

/**
 * Links to all matches. A file has the oldest first, unless the search goes back from an offset.
 * Only a CSV file asks for warnings. JSON Lines keep the exact bytes, and an older `ottla produce` refuses the warning.
 * @param {string} name
 * @param {RouteQuery} search
 * @param {ReturnType<typeof useDownload>} saving
 */
function downloads(name, search, { busy, onClick }) {
  const { url, wanted: query } = requestOf(name, search);
  const order = query.order || (query.offset ? "newest" : "oldest");
  // The leader of this topic answers the request itself, and an older one refuses the parameter.
  const warnings = name !== "__consumer_offsets";
  return Object.entries({ jsonl: "JSON Lines", csv: "CSV" }).map(([format, title]) => {
    const parameters = { ...query, order, format, warnings: warnings && format === "csv" };
    const file = { url: withQuery(url, parameters), name: `${name}.${format}` };
    return html`
      <a class="button small" download=${file.name} title="Download all matches as ${title}" href="api/v1/${file.url}"
        aria-disabled=${busy} onClick=${onClick(file)}>↓ ${title}</a>`;
  });
}

/**
 * Says how far the search has come, and why it ended.
 * @param {ReturnType<typeof useSearch>} search
 * @param {RouteQuery} query
 * @param {{current: HTMLElement | null}} status
 * @param {Children} links
 */
function progress({ phase, found, records, bytes, fraction, hidden, stop, resume, restart }, query, status, links) {
  const { follow: live, text, filter, mode } = query;
  const running = phase === "running";
  const label = running ? "Stop" : phase === "limit" ? "Load more" : mode === "last" ? "Try again" : "Continue";
  const action = running ? stop : mode === "last" ? restart : resume;
  const read = `${plural(Math.max(records, found), "message")} read (${size(bytes)})`;
  const bar = html`<progress aria-label="Searched" value=${fraction} /><span>${Math.floor(fraction * 100)} %</span>`;
  return html`
    <div class="row progress">
      <b role="status" tabindex="-1" ref=${status}>${live && running ? "Following new messages…" : PHASES[phase]}</b>
      <span class="grow">
        Found ${text || filter ? `${count(found)} in ${read}` : plural(found, "message")}.
        ${found > MESSAGES_MAX && ` Showing the last ${MESSAGES_MAX}.`}
        ${live && hidden && ` Open transactions hide up to ${count(hidden)}.`}
      </span>
      ${links}
      ${!live && phase !== "complete" && bar}
      ${phase !== "complete" && html`<button class="small" onClick=${action}>${label}</button>`}
    </div>`;
}

/** @param {string} all */
const noMatch = (all) => html`
  <${Empty} title="No message matches">
    <p>With a capital letter, the search distinguishes upper and lower case.</p>
    <p>To find bytes that the table shows as hex, set Keys as or Values as to Hex, under Filter and decode.</p>
    <a class="button" href=${all}>Show all messages</a>
  <//>`;

/**
 * @param {Topic} topic
 * @param {number[]} searched
 * @param {RouteQuery} query
 */
function noKey({ name, partitions }, searched, { text, key_as, value_as, protobuf_as }) {
  const elsewhere = html`
    <p>It is not in partition ${searched.join(" or ")}.</p>
    <a class="button" href=${withQuery(path`#/topics/${name}/messages`, { text, field: "key", key_as, value_as, protobuf_as })}>
      Search all partitions
    </a>`;
  return html`<${Empty} title="No message has this key">${searched.length < partitions && elsewhere}<//>`;
}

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
