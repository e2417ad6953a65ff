// The subjects of the broker's schema registry.

import { path, withQuery } from "../../lib/api.js";
import { count } from "../../lib/format.js";
import { usePoll } from "../../lib/poll.js";
import { h, html } from "../../lib/preact.js";
import { useQueryChoice, useQueryState } from "../../lib/route.js";
import { command, Empty, Heading, loaded, switcher } from "../../widgets/page.js";
import { searchBox, Table } from "../../widgets/table.js";
import { POLL_MS, subjectLink } from "./links.js";
import { SchemaText, SubjectPage, warningsOf } from "./subject.js";

/**
 * @typedef {{subject: string, version: number, id: number, deleted: boolean, versions: number, schemaType: string,
 *   compatibilityLevel: string}} Summary
 * @typedef {{subject: string, version: number, deleted?: boolean}} Use
 */

const PAGE_ROWS = 50;
const SHOWN = { live: "Live", all: "With deleted" };

/** @param {{deleted?: boolean}} item */
const deletedBadge = ({ deleted }) => deleted && html`<span class="badge">deleted</span>`;

/** @type {import("../../widgets/table.js").Layout<Summary>} */
const SUBJECTS = {
  label: "Subjects",
  key: (it) => it.subject,
  columns: [
    {
      title: "Subject",
      kind: "name",
      cell: (it) => html`${subjectLink(it.subject)} ${deletedBadge(it)}`,
    },
    { title: "Type", cell: (it) => it.schemaType },
    { title: "Compatibility", cell: (it) => it.compatibilityLevel },
    { title: "Versions", kind: "number", cell: (it) => count(it.versions) },
    { title: "Latest", kind: "number", cell: (it) => it.version },
    { title: "Id", kind: "number", cell: (it) => it.id },
  ],
};

/** @type {import("../../widgets/table.js").Layout<Use>} */
const USES = {
  label: "Subjects with this schema",
  key: (it) => `${it.version} ${it.subject}`,
  columns: [
    { title: "Subject", kind: "name", cell: (it) => html`${subjectLink(it.subject, it.version)} ${deletedBadge(it)}` },
    { title: "Version", kind: "number", cell: (it) => it.version },
  ],
};

/** @param {{name?: string, query: import("../../lib/route.js").RouteQuery, broker?: Broker}} props */
export function SchemasPage({ name, query: { id }, broker }) {
  if (name) return h(SubjectPage, { subject: name });
  return id ? h(SchemaPage, { key: id, id }) : h(Subjects, { broker });
}

/** @param {{broker?: Broker}} props */
function Subjects({ broker }) {
  const [search, setSearch] = useQueryState("search", "");
  const [shown, setShown] = useQueryChoice("show", Object.keys(SHOWN));
  const [pageText, setPage] = useQueryState("page", "1");
  const page = /^[1-9]\d{0,6}$/.test(pageText) ? Number(pageText) : 1;
  // The list has no total. One more row shows that another page follows.
  const range = { offset: (page - 1) * PAGE_ROWS, limit: PAGE_ROWS + 1 };
  /** @type {import("../../lib/poll.js").Polled<Summary[]>} */
  const polled = usePoll(withQuery("registry/subjects", { summary: true, search, deleted: shown === "all", ...range }));
  const hasNext = (polled.data?.length ?? 0) > PAGE_ROWS;
  /** @param {(text: string) => void} set */
  const fromStart = (set) => (/** @type {string} */ text) => {
    set(text);
    setPage("1");
  };
  const pager = html`
    <span class="muted push">Page ${count(page)}</span>
    <button aria-disabled=${page === 1} onClick=${() => page > 1 && setPage(String(page - 1))}>Previous</button>
    <button aria-disabled=${!hasNext} onClick=${() => hasNext && setPage(String(page + 1))}>Next</button>`;
  /** @param {Summary[]} rows */
  function list(rows) {
    if (rows.length) return html`<${Table} layout=${SUBJECTS} rows=${rows.slice(0, PAGE_ROWS)} />`;
    if (search || page > 1) return html`<p class="card empty">Nothing matches.</p>`;
    return html`
      <${Empty} title="No schemas yet">
        <p>Give your serializers this URL:</p>
        ${command(new URL("registry", location.origin + location.pathname).href)}
        <p>Or add a file:</p>
        ${command(`ottla schema add orders-value order.avsc ${broker?.command_flags.trim() ?? ""}`.trim())}
      <//>`;
  }
  return html`
    <${Heading} title="Schemas" />
    ${broker?.schema_registry && html`<p class="notice">The console decodes messages through schema.registry.url, and not with these schemas.</p>`}
    <div class="row">
      ${searchBox("Search subjects", search, fromStart(setSearch))}
      ${switcher("Show", Object.keys(SHOWN), shown, fromStart(setShown), SHOWN)}
      ${(hasNext || page > 1) && pager}
    </div>
    ${loaded(polled, list)}`;
}

/**
 * The schema that a message names.
 * @param {{id: string}} props
 */
function SchemaPage({ id }) {
  /** @type {import("../../lib/poll.js").Polled<import("./subject.js").Schema>} */
  const schema = usePoll(path`registry/schemas/ids/${id}?warnings=true`, POLL_MS);
  const versions = path`registry/schemas/ids/${id}/versions?limit=${PAGE_ROWS}`;
  /** @type {import("../../lib/poll.js").Polled<Use[]>} */
  const { data: all } = usePoll(`${versions}&deleted=true`, POLL_MS);
  /** @type {import("../../lib/poll.js").Polled<Use[]>} */
  const { data: live } = usePoll(versions, POLL_MS);
  const uses = live && all?.map((use) => ({ ...use, deleted: !live.some((it) => USES.key(it) === USES.key(use)) }));
  return html`
    <${Heading} title="Schema ${id}" />
    ${loaded(schema, (schema) => html`${warningsOf(schema)}${h(SchemaText, { schema })}`)}
    ${uses && html`<${Table} layout=${USES} rows=${uses} />`}
    ${uses?.length === PAGE_ROWS && html`<p class="muted">These are the first ${PAGE_ROWS} subjects.</p>`}`;
}
