// The section for MQTT: devices and retained values.

import { h, html } from "../../lib/preact.js";
import { command, Empty, Heading, noSuchTab } from "../../widgets/page.js";
import { viewTabs } from "../../widgets/section.js";
import { Device, Devices } from "./devices.js";
import { RetainedValue, RetainedValues } from "./retained.js";

const VIEWS = { devices: "Devices", retained: "Retained values" };

/**
 * @param {{parts: string[], query: import("../../lib/route.js").RouteQuery,
 *   broker?: import("../../main.js").BrokerStatus}} props
 */
export function MqttPage({ parts, query, broker }) {
  const [view, first = "", second = ""] = parts;
  const key = JSON.stringify(parts);
  if (broker?.mqtt === false) {
    return html`
      <${Heading} title="MQTT" />
      <${Empty} title="MQTT is off"><p>This command starts a broker with MQTT:</p>${command("ottla serve --mqtt")}<//>`;
  }
  if (view === "device") return h(Device, { key, user: first, clientId: second, query });
  if (view === "value") return h(RetainedValue, { key, topic: first });
  return html`
    <${Heading} title="MQTT" />
    ${viewTabs("mqtt", VIEWS, view || "devices")}
    ${view && !Object.hasOwn(VIEWS, view) ? noSuchTab() : h(view === "retained" ? RetainedValues : Devices, { query })}`;
}
