// Transactions: the open ones, the partitions that they hold back, all transactional ids, and one id.

import { call, path, withQuery } from "../lib/api.js";
import { count, dateTime, duration } from "../lib/format.js";
import { useMay } from "../lib/may.js";
import { usePoll } from "../lib/poll.js";
import { h, html, useState } from "../lib/preact.js";
import { useDialog } from "../widgets/dialog.js";
import { Empty, figures, Heading, loaded, noSuchTab } from "../widgets/page.js";
import { confirming, rowButton, viewTabs, withActions } from "../widgets/section.js";
import { PagedTable, Table } from "../widgets/table.js";
import { topicLink } from "./topics.js";

/**
 * @typedef {{id: string, state: string, producer_id: number, epoch: number, timeout_ms: number,
 *   started: number | null, open_ms: number | null}} Transaction
 * @typedef {{topic: string, partitions: number[]}} TransactionTopic
 * @typedef {{topic: string, partition: number, first_offset: number, held: number | null, producer_id: number,
 *   id: string | null, hanging: boolean}} OpenTransaction
 * @typedef {{group: string, id: string | null}} PendingOffsets
 * @typedef {ReturnType<typeof useAbortDialog>} Dialog
 */

const VIEWS = { open: "Open", partitions: "Blocked partitions", all: "All ids" };
/** In a cluster, the search for hanging transactions reads all transactional ids. */
const HANGING_POLL_MS = 15_000;
/** The most items that the broker lists at once. */
const PAGE_MAX = 1000;
/** How many transactions the page of a group names. */
const NAMED_MAX = 5;

/** @type {import("../widgets/table.js").Layout<Transaction>} */
const IDS = {
  label: "Transactions",
  key: (it) => it.id,
  columns: [
    { title: "Transactional id", sort: "id", kind: "name", cell: (it) => idLink(it.id) },
    { title: "State", sort: "state", cell: stateBadge },
    { title: "Started", sort: "started", cell: started },
    { title: "Open for", sort: "open_ms", kind: "number", cell: (it) => duration(it.open_ms) },
    { title: "Timeout", kind: "number", cell: (it) => duration(it.timeout_ms) },
    { title: "Producer", kind: "number", cell: (it) => it.producer_id },
  ],
};

/** @type {import("../widgets/table.js").Layout<OpenTransaction>} */
const PARTITIONS = {
  label: "Blocked partitions",
  key: (it) => `${it.topic}/${it.partition}/${it.first_offset}`,
  columns: [
    { title: "Topic", sort: "topic", kind: "name", cell: (it) => topicLink(it.topic) },
    { title: "Transactional id", kind: "name", cell: owner },
    { title: "Partition", kind: "number", cell: (it) => it.partition },
    { title: "From offset", kind: "number", cell: hiddenLink },
    { title: "Held back", sort: "held", kind: "number", cell: (it) => count(it.held) },
    { title: "Producer", kind: "number", cell: (it) => it.producer_id },
  ],
};

/** @type {import("../widgets/table.js").Layout<TransactionTopic>} */
const TOPICS = {
  label: "Partitions",
  key: (it) => it.topic,
  columns: [
    { title: "Topic", kind: "name", cell: (it) => topicLink(it.topic) },
    { title: "Partitions", kind: "prose", cell: (it) => it.partitions.join(", ") },
    { title: "Groups that read it", kind: "name", cell: (it) => h(Readers, { topic: it.topic }) },
  ],
};

/** @type {import("../widgets/table.js").Layout<PendingOffsets>} */
const PENDING = {
  label: "Pending offsets",
  key: (it) => `${it.group}/${it.id}`,
  columns: [
    { title: "Group", kind: "name", cell: (it) => groupLink(it.group) },
    { title: "Transactional id", kind: "name", cell: owner },
  ],
};

/** @param {{parts: string[]}} props */
export function TransactionsPage({ parts: [view, id] }) {
  if (view === "id" && id) return h(OneId, { key: id, id });
  if (view && !Object.hasOwn(VIEWS, view)) {
    return html`<${Heading} title="Transactions" />${viewTabs("transactions", VIEWS, view)}${noSuchTab()}`;
  }
  return h(Lists, { key: view, view: view === "partitions" || view === "all" ? view : "open" });
}

/**
 * Names the open transactions that hold back a group: in its partitions, or through its offsets.
 * @param {{group: string}} props
 */
export function GroupTransactions({ group }) {
  /** @type {import("../lib/poll.js").Polled<List<PendingOffsets>>} */
  const pending = usePoll(withQuery("pending-offsets", { group, limit: NAMED_MAX }), HANGING_POLL_MS);
  /** @type {import("../lib/poll.js").Polled<List<OpenTransaction>>} */
  const open = usePoll(`open-transactions?sort=held&order=desc&limit=${PAGE_MAX}`, HANGING_POLL_MS);
  /** @type {import("../lib/poll.js").Polled<List<GroupOffset>>} */
  const offsets = usePoll(
    withQuery(path`groups/${group}/offsets`, { assigned: "true", sort: "lag", order: "desc", limit: PAGE_MAX }),
    HANGING_POLL_MS,
  );
  const read = new Set(offsets.data?.items.map((it) => `${it.topic}/${it.partition}`));
  const blocking = open.data?.items.filter((it) => read.has(`${it.topic}/${it.partition}`)) ?? [];
  const lines = [
    ...(pending.data?.items ?? []).map(
      (it) =>
        html`<p>An open transaction (${owner(it)}) holds offsets of this group. A consumer that starts waits for it.</p>`,
    ),
    ...blocking.slice(0, NAMED_MAX).map(
      (it) => html`
        <p>
          An open transaction (${owner(it)}) holds back consumers with read_committed in ${it.topic}, partition ${it.partition}.
        </p>`,
    ),
  ];
  if (!lines.length) return null;
  return html`<div class="notice">${lines}<p><a href="#/transactions/partitions">Show all that are blocked</a></p></div>`;
}

/**
 * The groups whose offsets are in open transactions, or in that of one id.
 * @param {{id?: string}} props
 */
function PendingGroups({ id }) {
  /** @type {import("../lib/poll.js").Polled<List<PendingOffsets>>} */
  const { data } = usePoll(withQuery("pending-offsets", { ...(id && { id }), limit: PAGE_MAX }));
  if (!data?.total) return null;
  return html`
    <h2>Blocked groups</h2>
    <p class="muted">An open transaction holds offsets of these groups. A consumer that starts waits for it.</p>
    <${Table} layout=${PENDING} rows=${data.items} />`;
}

/** @param {{topic: string}} props */
function Readers({ topic }) {
  /** @type {import("../lib/poll.js").Polled<List<Group>>} */
  const { data } = usePoll(withQuery("groups", { topic, sort: "lag", order: "desc" }), HANGING_POLL_MS);
  return data?.total ? data.items.map((it) => html`<div>${groupLink(it.id)}</div>`) : "–";
}

/** @param {{view: keyof typeof VIEWS}} props */
function Lists({ view }) {
  const dialog = useAbortDialog();
  const mayAbort = useMay("TRANSACTIONAL_ID")("WRITE");
  const mayAbortHanging = ["ALTER", "CLUSTER_ACTION"].some(useMay("CLUSTER"));
  /** @type {import("../lib/poll.js").Polled<List<OpenTransaction>>} */
  const { data: hanging } = usePoll("open-transactions?hanging=true&limit=1", HANGING_POLL_MS);
  const warning = html`
    <p class="notice warning">
      A hanging transaction never ends by itself, and blocks its readers. <a href="#/transactions/partitions">Show it</a>
    </p>`;
  const ids = withActions(
    IDS,
    (it) =>
      it.state === "Ongoing" &&
      mayAbort &&
      rowButton(
        "Abort",
        it.id,
        abort(dialog, it.id, async () => it.started),
      ),
  );
  const partitions = withActions(PARTITIONS, (it) => {
    if (!(it.hanging ? mayAbortHanging : mayAbort)) return null;
    const ask = it.hanging ? abortHanging(dialog, it) : it.id !== null && abort(dialog, it.id, () => startOf(it));
    return ask && rowButton("Abort", `in ${it.topic}, partition ${it.partition}`, ask);
  });
  const lists = {
    open: html`
      <${PagedTable} url="transactions?state=Ongoing" layout=${ids} searchLabel="Search ids">
        <${Empty} title="No open transactions">
          <p>A transaction is listed here until its producer commits or aborts it, if you may describe its id.</p>
        <//>
      <//>`,
    partitions: html`
      <p class="muted">Consumers with read_committed stop at the first offset of an open transaction.</p>
      <${PagedTable} url="open-transactions" layout=${partitions} searchLabel="Search topics">
        <${Empty} title="No partition is blocked"><p>No topic that you may read has an open transaction.</p><//>
      <//>
      <${PendingGroups} />`,
    all: html`
      <${PagedTable} url="transactions" layout=${ids} searchLabel="Search ids">
        <${Empty} title="No transactional ids">
          <p>An id is listed here once a producer has used it, if you may describe it.</p>
        <//>
      <//>`,
  };
  return html`
    <${Heading} title="Transactions" />
    ${viewTabs("transactions", VIEWS, view)}
    ${dialog.notice}
    ${view !== "partitions" && Boolean(hanging?.total) && warning}
    ${lists[view]}
    ${dialog.view}`;
}

/** @param {{id: string}} props */
function OneId({ id }) {
  /** @type {import("../lib/poll.js").Polled<Transaction & {topics: TransactionTopic[]}>} */
  const polled = usePoll(path`transactions/${id}`);
  const dialog = useAbortDialog();
  const may = useMay("TRANSACTIONAL_ID", id);
  const details = loaded(
    polled,
    (it) => html`
      ${figures({
        State: stateBadge(it),
        Started: started(it),
        "Open for": duration(it.open_ms),
        Timeout: duration(it.timeout_ms),
        Producer: it.producer_id,
        Epoch: it.epoch,
      })}
      ${it.topics.length > 0 && html`<h2>Partitions</h2><${Table} layout=${TOPICS} rows=${it.topics} />`}
      <${PendingGroups} id=${id} />`,
  );
  return html`
    <${Heading} title=${id}>
      ${may("WRITE") && html`<button disabled=${polled.data?.state !== "Ongoing"} onClick=${abort(dialog, id, async () => polled.data?.started)}>Abort transaction</button>`}
    <//>
    ${dialog.notice}
    ${details}
    ${dialog.view}`;
}

/** A dialog, and the notice that confirms its last abort. */
function useAbortDialog() {
  const dialog = useDialog();
  const [aborted, setAborted] = useState("");
  return {
    view: dialog.view,
    /** @type {typeof dialog.open} */
    open(title, children) {
      setAborted("");
      dialog.open(title, children);
    },
    setAborted,
    notice: aborted && html`<p class="notice good" role="status">${`The broker has aborted ${aborted}.`}</p>`,
  };
}

/**
 * @param {Dialog} dialog
 * @param {string} id
 * @param {() => Promise<number | null | undefined>} start Tells the shown transaction from later ones of this id.
 */
const abort = (dialog, id, start) =>
  confirming(dialog, {
    title: `Abort the transaction of ${id}?`,
    text: "Consumers with read_committed skip its messages in all partitions. Its producer is fenced, and must start again.",
    submit: "Abort",
    async action() {
      await call("POST", path`transactions/${id}/abort`, { started: await start() });
      dialog.setAborted(`the transaction of ${id}`);
    },
  });

/**
 * When the transaction of an id began. It is the shown one if that is still open afterwards.
 * @param {OpenTransaction} shown
 */
async function startOf({ id, topic, partition, first_offset }) {
  /** @type {Transaction} */
  const { started } = await call("GET", path`transactions/${id ?? ""}`);
  for (let offset = 0; ;) {
    /** @type {List<OpenTransaction>} */
    const { items } = await call("GET", withQuery("open-transactions", { topic, offset }));
    if (items.some((it) => it.partition === partition && it.first_offset === first_offset)) return started;
    if (!items.length) throw new Error("This transaction has ended.");
    offset += items.length;
  }
}

/**
 * @param {Dialog} dialog
 * @param {OpenTransaction} transaction
 */
const abortHanging = (dialog, { topic, partition, first_offset }) =>
  confirming(dialog, {
    title: `Abort the hanging transaction in ${topic}?`,
    text: `Consumers with read_committed skip its messages in partition ${partition}, and read on.`,
    submit: "Abort",
    async action() {
      await call("DELETE", path`open-transactions/${topic}/${partition}/${first_offset}`);
      dialog.setAborted(`the hanging transaction in ${topic}, partition ${partition}`);
    },
  });

/** @param {string} id */
const idLink = (id) => html`<a href=${path`#/transactions/id/${id}`}>${id}</a>`;

/** @param {string} id */
const groupLink = (id) => html`<a href=${path`#/groups/${id}`}>${id}</a>`;

/** @param {Transaction} transaction */
function stateBadge({ state }) {
  return html`<span class="badge ${{ Ongoing: "warning", CompleteCommit: "good" }[state] ?? ""}">${state}</span>`;
}

/** @param {Transaction} transaction */
function started({ started }) {
  return dateTime(started ?? -1).slice(0, 19);
}

/** @param {{id: string | null, hanging?: boolean}} transaction */
function owner({ id, hanging }) {
  if (hanging) return html`<span class="badge error">Hanging</span>`;
  return id === null ? html`<em>hidden from you</em>` : idLink(id);
}

/** @param {OpenTransaction} transaction */
function hiddenLink({ topic, partition, first_offset }) {
  const url = path`#/topics/${topic}/messages?partition=${partition}&order=oldest&offset=${first_offset}&uncommitted=true`;
  return html`<a href=${url} title="Show the messages that are held back">${first_offset}</a>`;
}
