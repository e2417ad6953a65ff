// One subject: its versions, their texts, and the differences between two of them.

import { path } from "../../lib/api.js";
import { differences } from "../../lib/diff.js";
import { plural } from "../../lib/format.js";
import { isJson, jsonPieces, plainPieces } from "../../lib/pieces.js";
import { usePoll } from "../../lib/poll.js";
import { h, html, useLayoutEffect, useMemo, useRef } from "../../lib/preact.js";
import { useQueryState } from "../../lib/route.js";
import { Copy, figures, Heading, loaded } from "../../widgets/page.js";
import { Table } from "../../widgets/table.js";
import { drawn } from "../message.js";
import { POLL_MS, subjectLink } from "./links.js";

/** @import { Polled } from "../../lib/poll.js" */
/**
 * @typedef {{name: string, subject: string, version: number}} Reference
 * @typedef {{id: number, schemaType: string, schema: string, references?: Reference[], metadata?: object,
 *   ruleSet?: object, warnings?: string[]}} Schema
 * @typedef {Schema & {version: number, deleted?: boolean}} Version
 */

/** @type {import("../../widgets/table.js").Layout<Reference>} */
const REFERENCES = {
  label: "References",
  key: (it) => it.name,
  columns: [
    { title: "Reference", kind: "name", cell: (it) => it.name },
    { title: "Subject", kind: "name", cell: (it) => subjectLink(it.subject, it.version) },
    { title: "Version", kind: "number", cell: (it) => it.version },
  ],
};
const TAGS = { " ": "span", "-": "del", "+": "ins" };

/**
 * @param {string} subject
 * @param {string} version
 * @returns {Polled<Version>}
 */
const useVersion = (subject, version) =>
  usePoll(path`registry/subjects/${subject}/versions/${version}?deleted=true&warnings=true`, POLL_MS);

/** @param {{subject: string}} props */
export function SubjectPage({ subject }) {
  const [chosen, choose] = useQueryState("version", "latest");
  const [other, setOther] = useQueryState("compare", "");
  const polled = useVersion(subject, chosen);
  /** @type {Polled<number[]>} */
  const { data: numbers = [] } = usePoll(path`registry/subjects/${subject}/versions?deletedAsNegative=true`, POLL_MS);
  /** @type {Polled<{compatibilityLevel: string}>} */
  const { data: config } = usePoll(path`registry/config/${subject}?defaultToGlobal=true`, POLL_MS);
  /** @type {Polled<{mode: string}>} */
  const { data: mode } = usePoll(path`registry/mode/${subject}?defaultToGlobal=true`, POLL_MS);
  /**
   * @param {string} label
   * @param {string} value
   * @param {(value: string) => void} set
   * @param {Children} first
   */
  const picker = (label, value, set, first) => html`
    <label>${label}
      <select value=${value} onInput=${(/** @type {import("../../widgets/form.js").Edit} */ it) => set(it.currentTarget.value)}>
        ${first}${[...numbers].reverse().map(versionOption)}
      </select>
    </label>`;
  /** @param {Version} schema */
  const view = (schema) => html`
    ${figures({ Type: schema.schemaType, Version: schema.version, Id: schema.id, Compatibility: config?.compatibilityLevel, Mode: mode?.mode })}
    <div class="row fields">
      ${picker("Version", chosen, choose, html`<option value="latest">Latest</option>`)}
      ${picker("Compare with", other, setOther, html`<option value="">Nothing</option>`)}
    </div>
    ${schema.deleted && html`<p class="notice warning">This version is soft-deleted. Its messages stay readable.</p>`}
    ${warningsOf(schema)}
    ${other ? h(Comparison, { key: other, subject, schema, other }) : h(SchemaText, { schema })}`;
  return html`<${Heading} title=${subject} />${loaded(polled, view)}`;
}

/** @param {number} number It is negative if the version is soft-deleted. */
const versionOption = (number) =>
  html`<option value=${Math.abs(number)}>${number < 0 ? `${-number} (deleted)` : number}</option>`;

/** @param {Schema} schema */
export const warningsOf = ({ warnings = [] }) => warnings.map((it) => html`<p class="notice warning">${it}</p>`);

/** @param {{schema: Schema}} props */
export function SchemaText({ schema }) {
  const text = useMemo(() => drawn(piecesOf(schema)), [schema.id]);
  const contract = contractOf(schema);
  return html`
    <div class="heading"><h2>Text</h2>${h(Copy, { text: schema.schema })}</div>
    <pre tabindex="0" class="schema">${text}</pre>
    ${schema.references && html`<${Table} layout=${REFERENCES} rows=${schema.references} />`}
    ${contract && html`<h2>Metadata and rules</h2><pre tabindex="0">${contract}</pre>`}`;
}

/** @param {{subject: string, schema: Version, other: string}} props */
function Comparison({ subject, schema, other }) {
  return loaded(useVersion(subject, other), (it) =>
    h(Changes, it.version < schema.version ? { old: it, next: schema } : { old: schema, next: it }),
  );
}

/** @param {{old: Version, next: Version}} props */
function Changes({ old, next }) {
  const lines = useMemo(() => differences(linesOf(old), linesOf(next)), [old.id, next.id]);
  const text = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => {
    const first = /** @type {HTMLElement | null} */ (text.current?.querySelector("ins, del"));
    text.current?.scrollTo(0, (first?.offsetTop ?? 0) - text.current.clientHeight / 3);
  }, [lines]);
  /** @type {import("../../lib/diff.js").Line[]} */
  const runs = [];
  for (const { sign, text } of lines) {
    const last = runs.at(-1);
    if (last?.sign === sign) last.text += `\n${sign} ${text}`;
    else runs.push({ sign, text: `${sign} ${text}` });
  }
  const [added, removed] = ["+", "-"].map((sign) => plural(lines.filter((it) => it.sign === sign).length, "line"));
  return html`
    <div class="heading">
      <h2>From version ${old.version} to ${next.version}</h2>
      <span class="muted">${added} added, ${removed} removed</span>
    </div>
    <pre tabindex="0" class="schema changes" ref=${text}>${runs.map((it) => h(TAGS[it.sign], null, it.text))}</pre>`;
}

/** @param {Schema} schema */
const piecesOf = ({ schema }) => (isJson(schema) ? [...jsonPieces(schema, true)] : plainPieces(schema));

/** @param {Schema} schema */
const contractOf = ({ metadata, ruleSet }) => (metadata || ruleSet) && JSON.stringify({ metadata, ruleSet }, null, 2);

/**
 * Two versions can also differ in references, metadata or rules alone.
 * @param {Schema} schema
 */
function linesOf(schema) {
  const text = piecesOf(schema).map((it) => it.text);
  const references = (schema.references ?? []).map(
    (it) => `Reference ${it.name}: ${it.subject}, version ${it.version}`,
  );
  return [text.join("").trimEnd(), ...references, contractOf(schema) ?? ""].join("\n").trimEnd().split(/\r?\n/);
}
