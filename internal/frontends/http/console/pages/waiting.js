// The scheduled messages and dead letters that have not reached their topics. It shows nothing if there are none.

import { count, dateTime, size } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html } from "../lib/preact.js";
import { PagedTable } from "../widgets/table.js";

/** @type {import("../widgets/table.js").Layout<WaitingRecords>} */
const WAITING = {
  label: "Waiting messages",
  key: (it) => `${it.topic}/${it.kind}`,
  columns: [
    { title: "For topic", sort: "topic", kind: "name", cell: (it) => it.topic },
    { title: "Kind", cell: (it) => (it.kind === "scheduled" ? "Scheduled" : "Dead letters") },
    { title: "Messages", sort: "records", kind: "number", cell: (it) => count(it.records) },
    { title: "Size", kind: "number", cell: (it) => size(it.bytes) },
    { title: "First due", cell: (it) => dateTime(it.first_due) },
    { title: "Held because", kind: "name", cell: (it) => it.obstacle ?? "–" },
  ],
};

export function Waiting() {
  /** @type {import("../lib/poll.js").Polled<List<WaitingRecords>>} */
  const { data } = usePoll("waiting-records?limit=0", 5000);
  if (!data?.total) return null;
  return html`<h2>Waiting messages</h2><${PagedTable} url="waiting-records" layout=${WAITING} prefix="waiting-" />`;
}
