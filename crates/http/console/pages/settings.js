// The settings of the broker.

import { usePoll } from "../lib/poll.js";
import { h, html } from "../lib/preact.js";
import { Heading, loaded } from "../widgets/page.js";
import { SettingsTable } from "../widgets/settings.js";

export function SettingsPage() {
  /** @type {import("../lib/poll.js").Polled<{items: Setting[]}>} */
  const polled = usePoll("settings", 10_000);
  return html`
    <${Heading} title="Settings" />
    ${loaded(polled, ({ items }) => h(SettingsTable, { settings: items, url: "settings" }))}`;
}
