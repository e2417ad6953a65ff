// One topic: its figures, its tabs, and the dialog that deletes it.

import { call, path } from "../lib/api.js";
import { count, plural, rate, size } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { h, html } from "../lib/preact.js";
import { go } from "../lib/route.js";
import { DialogForm, useDialog } from "../widgets/dialog.js";
import { useFields } from "../widgets/form.js";
import { figures, Heading, loaded } from "../widgets/page.js";
import { SettingsTable } from "../widgets/settings.js";
import { MessagesTab } from "./messages.js";
import { PartitionsTab } from "./partitions.js";
import { ProduceTab } from "./produce.js";
import { groupLinks, topicLink } from "./topics.js";

const TABS = { messages: "Messages", produce: "Produce", partitions: "Partitions", settings: "Settings" };

/** @param {{name: string, tab?: string, query: import("../lib/route.js").RouteQuery}} props */
export function TopicPage({ name, tab = "messages", query }) {
  const url = path`topics/${name}`;
  /** @type {import("../lib/poll.js").Polled<TopicDetail>} */
  const polled = usePoll(url);
  const dialog = useDialog();
  const remove = () => dialog.open(`Delete ${name}?`, h(DeleteTopic, { name, view: polled.data?.view }));
  const viewed = polled.data?.view_of;
  const links = Object.entries(TABS)
    .filter(([it]) => !(viewed && it === "produce"))
    .map(([it, title]) => html`<a href="#/${url}/${it}" aria-current=${it === tab && "page"}>${title}</a>`);
  /** @param {TopicDetail} topic */
  const view = (topic) => html`
    ${summary(topic)}
    <nav class="tabs" aria-label="Topic">${links}</nav>
    ${tab === "messages" && h(MessagesTab, { topic, query })}
    ${tab === "produce" && h(ProduceTab, { key: JSON.stringify(query), topic, query })}
    ${tab === "partitions" && h(PartitionsTab, { topic })}
    ${tab === "settings" && h(SettingsTable, { settings: topic.settings, url })}`;
  return html`
    <${Heading} title=${name}>${polled.data && !viewed && html`<button onClick=${remove}>Delete topic</button>`}<//>
    ${loaded(polled, view)}
    ${dialog.view}`;
}

/** @param {Topic} topic */
const summary = (topic) =>
  figures({
    Messages: count(topic.records),
    Size: size(topic.bytes),
    Partitions: count(topic.partitions),
    In: rate(topic.bytes_in_rate),
    Out: rate(topic.bytes_out_rate),
    "Groups (lag)": groupLinks(topic),
    ...(topic.view && { "Ordered view": topicLink(topic.view) }),
    ...(topic.view_of && { "Read-only view of": topicLink(topic.view_of) }),
    ...(topic.led && { "On this broker": share(topic.led) }),
  });

/** @param {NonNullable<Topic["led"]>} led */
const share = (led) => `${plural(led.partitions, "partition")}, ${plural(led.records, "message")}, ${size(led.bytes)}`;

/** @param {{name: string, view?: string}} props */
function DeleteTopic({ name, view }) {
  const { values, bind } = useFields({ confirmation: "" });
  async function remove() {
    if (values.confirmation.trim() !== name) throw new Error(`Type ${name} to delete the topic.`);
    await call("DELETE", path`topics/${name}`);
    go("#/topics");
  }
  return html`
    <${DialogForm} submit="Delete" danger action=${remove}>
      <p>This deletes the topic${view && `, its view ${view},`} and all its messages. You cannot undo it.</p>
      <label>Type the topic's name<input required ...${bind("confirmation")} /></label>
    <//>`;
}
