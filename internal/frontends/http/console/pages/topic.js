// One topic: its figures, its tabs, and the dialogs that empty and delete it.

import { call, path } from "../lib/api.js";
import { count, rate, short, size } from "../lib/format.js";
import { useMay } from "../lib/may.js";
import { refresh, usePoll } from "../lib/poll.js";
import { h, html, useLayoutEffect, useState } from "../lib/preact.js";
import { go } from "../lib/route.js";
import { carryOut, planNotice } from "../widgets/deletion-plan.js";
import { DialogForm, STAY_OPEN, useDialog } from "../widgets/dialog.js";
import { useAction, useFields } from "../widgets/form.js";
import { figures, gapNotice, Heading, loaded, noSuchTab, problem } from "../widgets/page.js";
import { Plots } from "../widgets/plot.js";
import { SettingsTable } from "../widgets/settings.js";
import { AnalysisTab } from "./analysis.js";
import { MessagesTab } from "./messages.js";
import { PartitionsTab } from "./partitions.js";
import { ProduceTab } from "./produce.js";
import { partLinks, usePartsWithSchema } from "./schemas/links.js";
import { groupLinks, topicLink } from "./topics.js";

/** @import { DeletionPlan } from "../widgets/deletion-plan.js" */
/** @typedef {(confirm?: string) => Promise<DeletionPlan | null>} Deletion */

const TABS = {
  messages: "Messages",
  produce: "Produce",
  partitions: "Partitions",
  analysis: "Analysis",
  history: "History",
  settings: "Settings",
};

/** @type {import("../widgets/plot.js").PlotLayout[]} */
const PLOTS = [
  { title: "Throughput", lines: { bytes_in: "In", bytes_out: "Out" }, format: rate, binary: true },
  { title: "Messages per second", lines: { records_in: "In" }, format: short },
  { title: "Lag of all groups", lines: { lag: "Messages" }, format: short },
];

/** @param {{name: string, tab?: string, query: import("../lib/route.js").RouteQuery, broker?: Broker}} props */
export function TopicPage({ name, tab = "messages", query, broker }) {
  const url = path`topics/${name}`;
  /** @type {import("../lib/poll.js").Polled<TopicDetail>} */
  const polled = usePoll(url);
  const dialog = useDialog();
  const may = useMay("TOPIC", name);
  const mayDelete = useMay("CLUSTER")("DELETE") || may("DELETE");
  const remove = () => dialog.open(`Delete ${name}?`, h(DeleteTopic, { name, view: polled.data?.view }));
  // Each emptying starts the list of messages anew.
  const [emptyings, setEmptyings] = useState(0);
  function onChange() {
    setEmptyings((last) => last + 1);
    refresh();
  }
  const empty = () => dialog.open(`Empty ${name}?`, h(EmptyTopic, { name, view: polled.data?.view, onChange }));
  const viewed = polled.data?.view_of;
  const parts = usePartsWithSchema(viewed ?? name);
  const encoded = broker?.schema_registry ? [] : parts;
  const policy = polled.data?.settings.find((it) => it.name === "cleanup.policy")?.value;
  const buttons = html`
    ${!viewed && policy?.includes("delete") && may("DELETE") && html`<button onClick=${empty}>Empty topic</button>`}
    ${!viewed && mayDelete && html`<button onClick=${remove}>Delete topic</button>`}`;
  const links = Object.entries(TABS)
    .filter(([it]) => it !== "produce" || (!viewed && may("WRITE")))
    .map(([it, title]) => html`<a href="#/${url}/${it}" aria-current=${it === tab && "page"}>${title}</a>`);
  /** @param {TopicDetail} topic */
  const view = (topic) => html`
    ${gapNotice(topic)}
    ${summary(topic, partLinks(viewed ?? name, parts))}
    <nav class="tabs" aria-label="Topic">${links}</nav>
    ${(!Object.hasOwn(TABS, tab) || (tab === "produce" && viewed)) && noSuchTab()}
    ${tab === "messages" && h(MessagesTab, { key: emptyings, topic, query })}
    ${tab === "produce" && !viewed && h(ProduceTab, { key: JSON.stringify(query), topic, query, encoded })}
    ${tab === "partitions" && h(PartitionsTab, { topic })}
    ${tab === "analysis" && h(AnalysisTab, { topic })}
    ${tab === "history" && h(Plots, { plots: PLOTS, subject: { topic: name } })}
    ${tab === "settings" && h(SettingsTable, { settings: topic.settings, url, mayEdit: may("ALTER_CONFIGS") })}`;
  return html`
    <${Heading} title=${name}>${polled.data && buttons}<//>
    ${loaded(polled, view)}
    ${dialog.view}`;
}

/**
 * @param {Topic} topic
 * @param {Children[]} schemas
 */
const summary = (topic, schemas) =>
  figures({
    Messages: count(topic.records),
    Size: size(topic.bytes),
    Partitions: count(topic.partitions),
    In: rate(topic.bytes_in_rate),
    Out: rate(topic.bytes_out_rate),
    "Groups (lag)": groupLinks(topic),
    ...(schemas.length > 0 && { Schemas: schemas }),
    ...(topic.view && { "Ordered view": topicLink(topic.view) }),
    ...(topic.view_of && { "Read-only view of": topicLink(topic.view_of) }),
  });

/** @param {{name: string, view?: string}} props */
function DeleteTopic({ name, view }) {
  /** @type {Deletion} */
  const action = async (confirm) => {
    const plan = await carryOut("DELETE", path`topics/${name}`, { confirm });
    if (!plan) go("#/topics");
    return plan;
  };
  return html`
    <${ConfirmedForm} name=${name} submit="Delete" action=${action}>
      <p>This deletes the topic${view && `, its view ${view},`} and all its messages. You cannot undo it.</p>
    <//>`;
}

/** @param {{name: string, view?: string, onChange: () => void}} props */
function EmptyTopic({ name, view, onChange }) {
  // A request that fails may have emptied some partitions.
  /** @type {Deletion} */
  const action = (confirm) => carryOut("DELETE", path`topics/${name}/records`, { confirm }).finally(onChange);
  return html`
    <${ConfirmedForm} name=${name} submit="Empty" action=${action}>
      <p>This deletes all messages of the topic. You cannot undo it.</p>
      <p>The topic keeps its partitions and settings, and its offsets continue.</p>
      ${view && html`<p class="notice warning">This also empties its view ${view}.</p>`}
    <//>`;
}

/**
 * Shows the broker's plan, and runs `action` only after the user has typed the topic's name.
 * @param {{name: string, submit: string, action: Deletion, children: Children}} props
 */
function ConfirmedForm({ name, submit, action, children }) {
  const { values, bind } = useFields({ confirmation: "" });
  const [plan, setPlan] = useState(/** @type {DeletionPlan | null} */ (null));
  const load = useAction(async () => setPlan(await call("GET", path`topics/${name}/deletion`)));
  useLayoutEffect(() => void load.run(), []);
  async function confirm() {
    if (!plan) return load.run().then(() => STAY_OPEN);
    if (values.confirmation.trim() !== name) throw new Error(`Type ${name} to ${submit.toLowerCase()} the topic.`);
    const next = await action(plan.confirm);
    if (!next) return;
    setPlan(next);
    throw new Error("Nothing was deleted, because the topic has changed. Check the new numbers, and confirm again.");
  }
  return html`
    <${DialogForm} submit=${submit} danger action=${confirm}>
      ${children}
      ${plan ? planNotice(plan) : problem(load.error) || html`<p class="loading">Loading…</p>`}
      <label>Type the topic's name<input required ...${bind("confirmation")} /></label>
    <//>`;
}
