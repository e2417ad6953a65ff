// The list of consumer groups, and the dialog that creates one.

import { call, path } from "../lib/api.js";
import { count, lagCount } from "../lib/format.js";
import { useMay } from "../lib/may.js";
import { h, html } from "../lib/preact.js";
import { go, useQueryChoice, useQueryState } from "../lib/route.js";
import { DialogForm, useDialog } from "../widgets/dialog.js";
import { select, useFields } from "../widgets/form.js";
import { NoneVisible } from "../widgets/hidden.js";
import { Heading, switcher } from "../widgets/page.js";
import { PagedTable } from "../widgets/table.js";
import { stateBadge } from "./queues.js";
import { ENDS, TopicField } from "./reset.js";
import { Waiting } from "./waiting.js";

/** @type {import("../widgets/table.js").Layout<Group>} */
export const GROUPS = {
  label: "Groups",
  key: (it) => it.id,
  columns: [
    {
      title: "Name",
      sort: "id",
      kind: "name",
      cell: ({ id }) => html`<a href=${path`#/groups/${id}`}>${id || html`<em>no name</em>`}</a>`,
    },
    {
      title: "State",
      sort: "state",
      cell: (it) =>
        it.type === "share" && !it.restricted
          ? stateBadge(it)
          : html`<span class="badge ${it.state === "Stable" ? "good" : ""}">${it.state}</span>`,
    },
    { title: "Type", cell: (it) => (it.internal ? "internal" : it.type) },
    { title: "Members", sort: "members", kind: "number", cell: (it) => count(it.restricted ? null : it.members) },
    { title: "Topics", kind: "number", cell: (it) => count(it.restricted ? null : it.topics) },
    { title: "Lag", sort: "lag", kind: "number", cell: (it) => lagCount(it, it.topics > 0) },
  ],
};

/** @type {Record<string, import("../lib/api.js").Query>} */
const FILTERS = { All: {}, Running: { running: "true" }, Stopped: { running: "false" } };

export function GroupsPage() {
  const dialog = useDialog();
  const may = useMay("GROUP");
  const [show, setShow] = useQueryChoice("show", Object.keys(FILTERS));
  const [, setPage] = useQueryState("page", "1");
  /** @param {string} choice */
  function choose(choice) {
    setShow(choice);
    setPage("1");
  }
  const [topic] = useQueryState("topic", "");
  const scope = html`
    <p class="muted">Only the groups that read <b>${topic}</b>. <a href="#/groups">Show all</a></p>`;
  const filter = { query: { ...FILTERS[show], topic }, control: switcher("Show", Object.keys(FILTERS), show, choose) };
  const create = () => dialog.open("New group", h(CreateGroup, {}));
  return html`
    <${Heading} title="Groups">${may("READ") && html`<button onClick=${create}>Create group</button>`}<//>
    ${topic && scope}
    <${PagedTable} url="groups" layout=${GROUPS} searchLabel="Search groups" filter=${filter}>
      <${NoneVisible} type="GROUP" noun="groups">
        <p>A group remembers how far its consumers have read. It appears when a consumer joins it.
          You can also create one now, and choose where it starts.</p>
        ${may("READ") && html`<button class="primary" onClick=${create}>Create group</button>`}
      <//>
    <//>
    ${h(Waiting, {})}
    ${dialog.view}`;
}

/**
 * Says how many groups a short list leaves out, and leads to all of them.
 * @param {number} more
 * @param {"Running" | "Stopped"} show
 */
export const moreGroups = (more, show) =>
  html`<a href="#/groups?show=${show}&sort=lag&order=desc">${`${count(more)} more`}</a>`;

function CreateGroup() {
  const { values, bind } = useFields({ group: "", topic: "", to: "earliest" });
  async function create() {
    const { group, ...start } = values;
    // The same request resets an existing group, which must not happen without a preview.
    const isTaken = await call("GET", path`groups/${group}`).then(
      () => true,
      (error) => (error.cause === 404 ? false : Promise.reject(error)),
    );
    if (isTaken) throw new Error("The name is taken by another group or queue.");
    await call("POST", path`groups/${group}/offsets`, start);
    go(path`#/groups/${group}`);
  }
  return html`
    <${DialogForm} submit="Create" action=${create}>
      <label>Name<input required ...${bind("group")} /></label>
      <${TopicField} required ...${bind("topic")} />
      ${select("Start at", bind("to"), ENDS)}
    <//>`;
}
