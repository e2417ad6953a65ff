// The quotas of users, client ids and addresses, and the dialogs that set and remove them.

import { call } from "../../lib/api.js";
import { rate } from "../../lib/format.js";
import { useMay } from "../../lib/may.js";
import { refresh } from "../../lib/poll.js";
import { h, html } from "../../lib/preact.js";
import { DialogForm, useDialog } from "../../widgets/dialog.js";
import { select, useFields } from "../../widgets/form.js";
import { Empty } from "../../widgets/page.js";
import { confirming, rowButton, withActions } from "../../widgets/section.js";
import { PagedTable } from "../../widgets/table.js";
import { userName } from "./rules.js";

/**
 * @typedef {Record<string, string | boolean>} Clients
 * @typedef {{clients: Clients, quota: string, value: number}} Quota
 */

/** @type {Record<string, {title: string, unit: string}>} */
const KINDS = {
  producer_byte_rate: { title: "Produce", unit: "bytes/s" },
  consumer_byte_rate: { title: "Consume", unit: "bytes/s" },
  request_percentage: { title: "Request time", unit: "% of a thread" },
  controller_mutation_rate: { title: "Create and delete", unit: "partitions/s" },
  mqtt_message_rate: { title: "Publish over MQTT", unit: "messages/s" },
  connection_creation_rate: { title: "Connect", unit: "connections/s" },
};
const PARTS = { user: "user", client_id: "client id", ip: "IP address" };

/** @type {import("../../widgets/table.js").Layout<Quota>} */
const QUOTAS = {
  label: "Quotas",
  key: (it) => JSON.stringify([it.clients, it.quota]),
  columns: [
    { title: "Applies to", sort: "clients", kind: "name", cell: (it) => describe(it.clients) },
    { title: "Quota", sort: "quota", cell: (it) => html`${KINDS[it.quota]?.title}<small>${it.quota}</small>` },
    {
      title: "Limit",
      kind: "number",
      cell: ({ quota, value }) => (quota.endsWith("byte_rate") ? rate(value) : `${value} ${KINDS[quota]?.unit}`),
    },
  ],
};

export function Quotas() {
  const dialog = useDialog();
  const may = useMay("CLUSTER");
  /** @param {Quota} given */
  function buttons(given) {
    const row = `${given.quota} of ${describe(given.clients)}`;
    const remove = confirming(dialog, {
      title: "Remove this quota?",
      text: `The ${row} ends. A more general quota may apply instead.`,
      submit: "Remove",
      action: () => call("PATCH", "quotas", { clients: given.clients, quotas: { [given.quota]: null } }),
    });
    const edit = () => dialog.open(`Change the ${row}`, h(QuotaForm, { given }));
    return may("ALTER_CONFIGS") && [rowButton("Edit", row, edit), rowButton("Remove", row, remove)];
  }
  return html`
    <div class="heading">
      <p class="muted">Each broker slows down the clients that exceed a quota. The most specific quota applies.</p>
      ${may("ALTER_CONFIGS") && html`<button onClick=${() => dialog.open("New quota", html`<${QuotaForm} />`)}>Set quota</button>`}
    </div>
    <${PagedTable} url="quotas" layout=${withActions(QUOTAS, buttons)} searchLabel="Search quotas">
      <${Empty} title="No quotas yet"><p>A quota keeps one client from slowing down the others.</p><//>
    <//>
    ${dialog.view}`;
}

/**
 * Sets a new quota, or changes the limit of `given`.
 * @param {{given?: Quota}} props
 */
function QuotaForm({ given }) {
  const initial = { quota: given?.quota ?? "producer_byte_rate", value: String(given?.value ?? "") };
  const { values, bind } = useFields({ ...initial, user: "", client_id: "", ip: "" });
  /** @type {(keyof typeof PARTS)[]} */
  const parts = values.quota === "connection_creation_rate" ? ["ip"] : ["user", "client_id"];
  async function save() {
    const filled = parts.filter((part) => values[part].trim());
    if (!given && !filled.length) throw new Error("Say which clients the quota applies to.");
    const fields = filled.map((part) => {
      const name = part === "user" ? userName(values.user) : values[part].trim();
      return name === "*" ? [`default_${part}`, true] : [part, name];
    });
    const clients = given?.clients ?? Object.fromEntries(fields);
    await call("PATCH", "quotas", { clients, quotas: { [values.quota]: values.value }, only_new: !given });
    refresh();
  }
  const inputs = parts.map(
    (part) => html`<label class="grow" key=${part}>${`For ${PARTS[part]}`}<input ...${bind(part)} /></label>`,
  );
  const choice = html`
    ${select("Quota", bind("quota"), Object.fromEntries(Object.entries(KINDS).map(([name, it]) => [name, it.title])))}
    <div class="row fields">${inputs}</div>
    <small>With *, each one without a quota of its own gets this limit.</small>`;
  return html`
    <${DialogForm} submit="Save" action=${save}>
      ${!given && choice}
      <label>${`Limit in ${KINDS[values.quota]?.unit}`}<input required ...${bind("value")} /></label>
    <//>`;
}

/**
 * "user ann, each client id"
 * @param {Clients} clients
 */
function describe(clients) {
  const words = Object.entries(PARTS).map(([part, noun]) =>
    clients[`default_${part}`] ? `each ${noun}` : clients[part] && `${noun} ${clients[part]}`,
  );
  return words.filter(Boolean).join(", ");
}
