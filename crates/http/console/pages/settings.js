// The settings of the broker.

import { usePoll } from "../lib/poll.js";
import { h, html } from "../lib/preact.js";
import { Heading, loaded } from "../widgets/page.js";
import { SettingsTable } from "../widgets/settings.js";

/** @param {{broker?: Broker}} props */
export function SettingsPage({ broker }) {
  /** @type {import("../lib/poll.js").Polled<{items: Setting[]}>} */
  const polled = usePoll("settings", 10_000);
  return html`
    <${Heading} title="Settings" />
    ${broker?.brokers !== undefined && scope()}
    ${loaded(polled, ({ items }) => h(SettingsTable, { settings: items, url: "settings" }))}`;
}

const scope = () => html`
  <p class="notice">A new value applies to this broker only. A reset also removes the value for all brokers.</p>`;
