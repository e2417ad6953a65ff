// The settings of the broker.

import { withQuery } from "../lib/api.js";
import { useMay } from "../lib/may.js";
import { usePoll } from "../lib/poll.js";
import { h, html } from "../lib/preact.js";
import { useBrokerChoice } from "../widgets/broker-choice.js";
import { Heading, loaded } from "../widgets/page.js";
import { SettingsTable } from "../widgets/settings.js";

/** @param {{broker?: Broker}} props */
export function SettingsPage({ broker }) {
  const { prefix, control } = useBrokerChoice(broker, "All brokers");
  const [url, fields] = [`${prefix}settings`, control && { all_brokers: !prefix }];
  /** @type {import("../lib/poll.js").Polled<{items: Setting[]}>} */
  const polled = usePoll(withQuery(url, { all_brokers: fields?.all_brokers ? "true" : "" }), 10_000);
  const mayEdit = useMay("CLUSTER")("ALTER_CONFIGS");
  return html`
    <${Heading} title="Settings" />
    ${control}
    ${control && html`<p class="notice">${prefix ? FOR_ONE : FOR_ALL}</p>`}
    ${loaded(polled, ({ items }) => h(SettingsTable, { settings: control ? items.map(withScope) : items, url, fields, mayEdit }))}`;
}

/**
 * In a cluster, the source says for which brokers a value was set.
 * @param {Setting} setting
 */
function withScope(setting) {
  if (setting.source !== "broker" || setting.all_brokers === undefined) return setting;
  return { ...setting, source: setting.all_brokers ? "all brokers" : "this broker" };
}

const FOR_ONE =
  "A new value applies to this broker only. After a reset, it uses the value for all brokers, if there is one.";

const FOR_ALL = "These values apply to each broker that was not given one of its own.";
