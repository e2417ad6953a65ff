// Chooses the broker of a cluster that a page shows.

import { html } from "../lib/preact.js";
import { useQueryState } from "../lib/route.js";
import { select } from "./form.js";

/**
 * The choice is part of the URL. `prefix` leads the API's paths to the chosen broker, and is empty without a choice.
 * @param {Broker | undefined} broker
 * @param {string} [all] The label of a choice for all brokers, which is then the default.
 */
export function useBrokerChoice(broker, all) {
  const ids = broker?.node_ids;
  const [text, choose] = useQueryState("broker", all || !ids ? "" : String(broker?.node_id));
  const id = /^\d+$/.test(text) ? text : "";
  // A broker that has left stays chosen, so that the page does not silently show another one.
  const names = [...(ids ?? []), ...(id ? [id] : [])].map((it) => [it, `Broker ${it}`]);
  const onInput = (/** @type {import("./form.js").Edit} */ event) => choose(event.currentTarget.value);
  const choice = select("Broker", { value: id, onInput }, { ...Object.fromEntries(names), ...(all && { "": all }) });
  return { prefix: id && `brokers/${id}/`, control: ids && html`<div class="row">${choice}</div>` };
}
