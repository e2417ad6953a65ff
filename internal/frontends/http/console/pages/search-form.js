// The form above the messages of a topic.

import { dateTime } from "../lib/format.js";
import { html, useLayoutEffect, useState } from "../lib/preact.js";
import { select, TIME_BOUNDS, useFields } from "../widgets/form.js";

/** @import { RouteQuery } from "../lib/route.js" */

const DAY_MS = 86_400_000;
const DAY_START = "00:00:00";
const DAY_END = "23:59:59";
const DATE_BOUNDS = { min: TIME_BOUNDS.min.slice(0, 10), max: TIME_BOUNDS.max.slice(0, 10) };

const MODES = { "": "Text", regex: "Regular expression", last: "Last value of a key" };
const PLACES = { "": "Everything", key: "Key", value: "Value", header: "Headers" };
const CASES = { "": "Smart", sensitive: "Match", insensitive: "Ignore" };
/** The types of keys and values. */
export const ENCODINGS = {
  "": "Text, JSON or schema",
  raw: "Text or JSON",
  int: "Integer",
  uint: "Unsigned integer",
  float: "Float",
  hex: "Hex",
  base64: "Base64",
  msgpack: "MessagePack",
  cbor: "CBOR",
  schema: "Schema of any subject",
};

/**
 * `onEdit` gets the search that the form shows.
 * @param {{topic: Topic, query: RouteQuery, form: {current: HTMLFormElement | null}}
 *   & Record<"onSearch" | "onEdit", (query: RouteQuery) => void>} props
 */
export function SearchForm({ topic, query, form, onSearch, onEdit }) {
  const { values, bind, setValues } = useFields(fieldsOf(query));
  useLayoutEffect(() => setValues(fieldsOf(query)), [JSON.stringify(query)]);
  const { order, start, offset, since, since_time, until, until_time, ...others } = values;
  // Pasted text often ends with a space. A regular expression can still find one.
  const conditions = { ...others, text: values.mode ? values.text : values.text.trim() };
  const times = { since: since && firstMs(since, since_time), until: until && lastMs(until, until_time) };
  const shown = { ...conditions, order, ...times, offset: start && offset && String(Number(offset)) };
  useLayoutEffect(() => onEdit(shown), [JSON.stringify(shown)]);
  const isLast = values.mode === "last";
  const [wantsMore, setWantsMore] = useState(false);
  const decodes = values.key_as || values.value_as || values.protobuf_as;
  const hasMore = wantsMore || Boolean(values.filter || values.case || decodes);
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    onSearch(shown);
  }
  const starts = { "": order ? "The beginning" : "The end", offset: "An offset" };
  const range = html`
    ${select("Order", bind("order"), { "": "Newest first", oldest: "Oldest first" })}
    ${select("Start at", bind("start"), starts)}
    ${start === "offset" && html`<label>Offset<input type="number" min="0" max=${Number.MAX_SAFE_INTEGER} required ...${bind("offset")} /></label>`}
    <label>From<input type="date" ...${DATE_BOUNDS} required=${Boolean(since_time)} ...${bind("since")} /></label>
    <label>From time<input type="time" step="1" ...${bind("since_time")} /></label>
    <label>To<input type="date" ...${DATE_BOUNDS} min=${since || DATE_BOUNDS.min} required=${Boolean(until_time)} ...${bind("until")} /></label>
    <label>To time<input type="time" step="1" min=${since === until ? since_time : ""} ...${bind("until_time")} /></label>`;
  const filter = html`
    <label class="grow">
      Filter
      <input type="search" placeholder="value.status == 'FAILED' && value.amount > 10" ...${bind("filter")} />
    </label>
    ${select("Case", bind("case"), CASES)}`;
  const more = html`
    <div class="row fields" onFocusIn=${() => setWantsMore(true)}>
      ${!isLast && filter}
      ${select("Keys as", bind("key_as"), ENCODINGS)}
      ${select("Values as", bind("value_as"), ENCODINGS)}
      <label>Protobuf as<input placeholder="java, python or a message" ...${bind("protobuf_as")} /></label>
    </div>`;
  const follow = () => onSearch({ ...conditions, follow: "true" });
  return html`
    <form class="search" role="search" ref=${form} onSubmit=${submit}>
      <div class="row fields">
        <label class="grow">
          Find
          <input type="search" placeholder=${isLast ? "The whole key" : "Any text"} required=${isLast} ...${bind("text")} />
        </label>
        ${select("As", bind("mode"), MODES)}
        ${!isLast && select("In", bind("field"), PLACES)}
        <button class="primary">Search</button>
        ${!isLast && html`<button type="button" onClick=${follow}>Follow live</button>`}
      </div>
      <div class="row fields">
        <label>
          Partition
          <input type="number" min="0" max=${topic.partitions - 1} placeholder=${isLast ? "By key" : "All"}
            required=${!isLast && start === "offset" && topic.partitions > 1} ...${bind("partition")} />
        </label>
        ${!isLast && range}
        ${select("Transactions", bind("uncommitted"), { "": "Committed", true: "All" })}
        <button type="button" aria-expanded=${hasMore} onClick=${() => setWantsMore(!hasMore)}>Filter and decode</button>
      </div>
      ${hasMore && more}
    </form>`;
}

/** @param {RouteQuery} query */
function fieldsOf(query) {
  const { text = "", mode = "", field = "", filter = "", key_as = "", value_as = "", protobuf_as = "", time } = query;
  const { partition = "", uncommitted = "", order = "", offset = "" } = query;
  // A link may have a `time`, at which the search starts.
  const [since, since_time] = localTime(query.since ?? (order ? time : ""), DAY_START);
  const [until, until_time] = localTime(query.until ?? (order ? "" : time), DAY_END);
  const conditions = { text, mode, field, case: query.case ?? "", filter, key_as, value_as, partition, uncommitted };
  return { ...conditions, protobuf_as, order, offset, start: offset && "offset", since, since_time, until, until_time };
}

/**
 * The values of the fields for a date and its time.
 * @param {string | undefined} ms
 * @param {string} usual The time that an empty field stands for.
 * @returns {[string, string]}
 */
function localTime(ms, usual) {
  const [date = "", time = ""] = ms ? dateTime(Number(ms)).slice(0, 19).split(" ") : [];
  return [date, time === usual ? "" : time];
}

/**
 * The first millisecond that has this local date and time. Of a time that occurs twice, `Date.parse` takes the first.
 * @param {string} date
 * @param {string} time
 */
const firstMs = (date, time) => String(Date.parse(`${date}T${time || DAY_START}`));

/**
 * The last millisecond that has this local date and time. When clocks go back, an hour occurs twice.
 * @param {string} date
 * @param {string} time
 */
function lastMs(date, time) {
  const first = Date.parse(`${date}T${time || DAY_END}`) + 999;
  const offset = (/** @type {number} */ ms) => new Date(ms).getTimezoneOffset() * 60_000;
  const second = first + offset(first + DAY_MS) - offset(first);
  return String(second > first && dateTime(second) === dateTime(first) ? second : first);
}
