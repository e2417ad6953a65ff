// Sends a message. With a partition and an offset in the URL, the form starts as a copy of that message.

import { call, explain, path, readMessage, sentence } from "../lib/api.js";
import { bytesOf, hex, hexToBase64, readable } from "../lib/data.js";
import { refresh } from "../lib/poll.js";
import { html, useLayoutEffect, useState } from "../lib/preact.js";
import { INT_MAX, select, useAction, useFields } from "../widgets/form.js";
import { problem } from "../widgets/page.js";

/** @typedef {{subject?: string, version?: string, message?: string}} SchemaChoice */
/** @typedef {{format: string, text: string} & SchemaChoice} Draft A key or value in the form. */
/** @typedef {Draft & {name: string}} HeaderDraft */
/** @typedef {{partition: number, offset: number}} Place */

const BLANK = { format: "text", text: "" };
const FORMATS = { text: "Text", hex: "Hex" };
const PART_FORMATS = { ...FORMATS, schema: "JSON with a schema" };
const MAY_BE_SENT = "The message may have been sent. Look for it under Messages before you send it again.";
const UNCOMMITTED = "The original may belong to an open or aborted transaction. All consumers will see the copy.";
/** Enter in a field presses the first button of its form, unless that is disabled. A sent message cannot be taken back. */
const NO_IMPLICIT_SUBMIT = html`<input type="submit" disabled hidden />`;

/**
 * The parts in `encoded` start as JSON with a schema.
 * @param {{topic: Topic, query: import("../lib/route.js").RouteQuery, encoded: string[]}} props
 */
export function ProduceTab({ topic, query, encoded }) {
  const { values, bind, setValues } = useFields({ partition: query.partition ?? "" });
  const [key, setKey] = useDraft(encoded.includes("key"));
  const [value, setValue] = useDraft(encoded.includes("value"));
  const [headers, setHeaders] = useState(/** @type {HeaderDraft[]} */ ([]));
  const [sent, setSent] = useState(/** @type {Place | null} */ (null));
  /**
   * A tombstone must reach each partition with its key, and not only that of the copied message.
   * @param {Draft} draft
   */
  function changeValue(draft) {
    if (draft.format === "null" && values.partition === query.partition) setValues({ partition: "" });
    setValue(draft);
  }

  const uncommitted = query.uncommitted === "true";
  const copy = useAction(async () => {
    const place = { partition: Number(query.partition), offset: Number(query.offset), uncommitted };
    const message = await readMessage(topic.name, place);
    setKey(message.key ? draftOf(message.key) : BLANK);
    changeValue(draftOf(message.value, true));
    setHeaders(message.headers.map((it) => ({ name: it.name, ...draftOf(it.value) })));
  });
  useLayoutEffect(() => {
    if (query.offset) copy.run();
  }, []);

  const send = useAction(async () => {
    setSent(null);
    const record = {
      partition: values.partition ? Number(values.partition) : undefined,
      key: key.format !== "hex" && !key.text ? null : encode(key),
      value: encode(value),
      headers: headers.filter(isFilledIn).map((it) => ({ name: it.name, value: encode(it) })),
    };
    // If the only record fails, the request fails with that record's error.
    /** @type {{offsets: [Place]}} */
    const { offsets } = await call("POST", path`topics/${topic.name}/records`, { records: [record] }).catch(inDoubt);
    setSent(offsets[0]);
    refresh();
  });

  /**
   * @param {HeaderDraft} header
   * @param {number} i
   */
  function headerRow(header, i) {
    const bound = binder(header, (next) => setHeaders(headers.with(i, next)));
    return html`
      <div class="row fields" role="group" aria-label="Header ${i + 1}">
        <label>Header name<input ...${bound("name")} /></label>
        <label class="grow">Header value<input ...${bound("text")} /></label>
        ${select("Header as", bound("format"), { ...FORMATS, null: "Null" })}
        <button type="button" onClick=${() => setHeaders(headers.toSpliced(i, 1))}>Remove</button>
      </div>`;
  }

  if (copy.busy) return html`<p class="loading">Loading…</p>`;
  const [bindKey, bindValue] = [binder(key, setKey), binder(value, changeValue)];
  return html`
    <form class="card stack produce" onSubmit=${send.run}>
      ${NO_IMPLICIT_SUBMIT}
      ${problem(copy.error)}
      ${uncommitted && html`<p class="notice warning">${UNCOMMITTED}</p>`}
      <div class="row fields">
        <label class="grow">
          Key<input placeholder=${topic.compacted ? "Required" : "Optional"} ...${bindKey("text")} />
        </label>
        ${select("Key as", bindKey("format"), PART_FORMATS)}
        ${select("Value as", bindValue("format"), { ...PART_FORMATS, null: "Tombstone" })}
        <label>
          Partition
          <input type="number" min="0" max=${topic.partitions - 1} placeholder="Auto" ...${bind("partition")} />
        </label>
      </div>
      ${key.format === "schema" && schemaRow("Key", topic, bindKey)}
      ${value.format === "schema" && schemaRow("Value", topic, bindValue)}
      <label>Value<textarea rows="8" ...${bindValue("text")} /></label>
      ${value.format === "null" && html`<small>A tombstone has no value. Compaction then removes its key.</small>`}
      ${headers.map(headerRow)}
      <div class="row">
        <button class="primary" aria-disabled=${send.busy} onClick=${ignoreRepeat}>Send</button>
        <button type="button" onClick=${() => setHeaders([...headers, { name: "", ...BLANK }])}>Add header</button>
        <div role="status">${sent && receipt(topic, sent)}</div>
      </div>
      ${problem(sentence(send.error.replace("records[0]: ", "")))}
    </form>`;
}

/** @param {HeaderDraft} header */
const isFilledIn = ({ name, text, format }) => Boolean(name || text) || format !== BLANK.format;

/**
 * Only a refusal proves that nothing was stored. Any other failure, also that of a proxy, may come after the write.
 * @param {Error} error
 * @returns {never}
 */
function inDoubt(error) {
  if (Number(error.cause) < 500) throw error;
  throw new Error(`${explain(error).replace(/\.?$/, ".")} ${MAY_BE_SENT}`);
}

/**
 * The broker often answers before the second click of a double click.
 * @param {MouseEvent} event
 */
function ignoreRepeat(event) {
  if (event.detail > 1) event.preventDefault();
}

/**
 * A key or value. Its format follows the registry until the user edits it.
 * @param {boolean} hasSchema
 * @returns {[Draft, (draft: Draft) => void]}
 */
function useDraft(hasSchema) {
  const [draft, setDraft] = useState(/** @type {Draft | null} */ (null));
  return [draft ?? (hasSchema ? { ...BLANK, format: "schema" } : BLANK), setDraft];
}

/**
 * @param {string} part
 * @param {Topic} topic
 * @param {(field: keyof SchemaChoice) => object} bound
 */
const schemaRow = (part, { name }, bound) => html`
  <div class="row fields">
    <label class="grow">${`${part} subject`}<input placeholder="${name}-${part.toLowerCase()}" ...${bound("subject")} /></label>
    <label>${`${part} version`}<input type="number" min="1" max=${INT_MAX} placeholder="Latest" ...${bound("version")} /></label>
    <label>${`${part} message`}<input placeholder="The first, in Protobuf" ...${bound("message")} /></label>
  </div>`;

/**
 * @param {Topic} topic
 * @param {Place} place
 */
const receipt = ({ name }, { partition, offset }) => html`
  ${`Sent to partition ${partition} at offset ${offset}. `}
  <a href=${path`#/topics/${name}/messages?partition=${partition}&offset=${offset}`}>Show the message</a>`;

/**
 * Gives the properties for the controls of a draft.
 * @template {Draft} T
 * @param {T} draft
 * @param {(draft: T) => void} set
 */
const binder = (draft, set) => (/** @type {keyof T} */ field) => ({
  value: draft[field] ?? "",
  disabled: field === "text" && draft.format === "null",
  spellcheck: false,
  /** @param {import("../widgets/form.js").Edit} event */
  onInput: (event) => set({ ...draft, [field]: event.currentTarget.value }),
});

/**
 * Uses hex where text would change the data: controls rewrite line ends, and a blank key means no key.
 * @param {Data | null} data
 * @returns {Draft}
 */
function draftOf(data, multiline = false) {
  if (!data) return { format: "null", text: "" };
  if (data.cut) throw new Error("This message is too long to copy here. Use the command line.");
  const text = readable(data);
  if (text && !(multiline ? /\r/ : /[\r\n]/).test(text)) return { format: "text", text };
  return { format: "hex", text: hex(bytesOf(data)) };
}

/** @param {Draft} draft */
function encode({ format, text, subject, version, message }) {
  if (format === "null") return null;
  if (format === "schema") {
    // JavaScript would round large numbers if it parsed the text.
    return { json_text: text, subject: subject || null, version: Number(version) || null, message: message || null };
  }
  return format === "hex" ? { base64: hexToBase64(text) } : { text };
}
