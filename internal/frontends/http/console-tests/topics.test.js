// Deleting a topic's messages, searching between two times, and the smaller rules of a topic's page.

import assert from "node:assert/strict";
import { writeAt } from "./support/times.js";
import { PATIENCE_MS, setUp } from "./support/user.js";

const { broker, scenario } = setUp("durability=os");
const HOUR_MS = 3_600_000;
const NOON = Date.parse("2026-03-01T12:00:00Z");

/** @param {string} topic */
const write = (topic) => broker.api(`topics/${topic}/records`, { records: [{ value: "late" }] });

scenario("a shorter retention counts the messages, and asks again if there are more", async (user) => {
  await broker.topic("backfill");
  const ago = (/** @type {number[]} */ ...hours) => hours.map((it) => Date.now() - it * HOUR_MS);
  await writeAt(broker, "backfill", ago(100, 50, 30, 0));
  await user.opens("topics/backfill/settings?search=retention.ms");
  await user.clicks("Edit retention.ms");
  await user.fills({ Value: "1d" });
  await user.clicks("Save");
  await user.sees("Topic backfill loses up to 3 of its 4 records. They can go at the broker's next check");
  await broker.api("groups/audit/offsets", { topic: "backfill", to: { offset: 1 } });
  await user.clicks("Delete these messages", "Save");
  await user.sees("Groups that have not read them: audit (2).");
  assert.deepEqual(await user.texts("dialog :checked"), []);
  assert.equal((await broker.api("topics/backfill")).retention.ms, 7 * 24 * HOUR_MS);
  await user.clicks("Delete these messages", "Save");
  await user.sees("86400000 1 d");
  user.expectedErrors(/409/);
});

scenario("an empty cleanup.policy needs a confirmation", async (user) => {
  await broker.topic("endless");
  await user.opens("topics/endless/settings?search=cleanup.policy");
  await user.clicks("Edit cleanup.policy");
  await user.fills({ Value: "" });
  await user.sees("turns retention and compaction off");
  assert.equal((await user.texts("dialog input:invalid")).length, 1);
  await user.clicks("Keep all messages", "Save");
  await user.sees("Cancel", false);
  assert.equal((await broker.api("topics/endless")).retention.ms, null);
});

scenario("deleting and emptying name the groups that lose messages, and ask again if there are more", async (user) => {
  for (const action of ["Empty", "Delete"]) {
    await broker.topic(action, [{ value: "a" }, { value: "b" }, { value: "c" }]);
    await broker.api("groups/billing/offsets", { topic: action, to: { offset: 1 } });
    await user.opens(`topics/${action}`);
    await user.sees("Found 3 messages");
    await user.clicks(`${action} topic`);
    await user.sees("loses all its 3 records at once. Groups that have not read them: billing (2).");
    await write(action);
    await user.fills({ "Type the topic's name": action });
    await user.clicks(action);
    await user.sees("loses all its 4 records at once. Groups that have not read them: billing (3).");
    await user.sees("Nothing was deleted");
    assert.equal((await broker.api(`topics/${action}`)).records, 4);
    await user.clicks(action);
    await user.sees(action === "Empty" ? "No messages yet" : "Create topic");
  }
  user.expectedErrors(/404|409/);
});

scenario("a double click sends one message", async (user) => {
  await broker.topic("clicks");
  await user.opens("topics/clicks/produce");
  await user.fills({ Value: "once" });
  await user.clicks("Send");
  await user.sees("at offset 0");
  // The second click of a double click, which comes after the broker's answer.
  await user.page.$eval(".produce .primary", (it) =>
    it.dispatchEvent(new MouseEvent("click", { detail: 2, cancelable: true })),
  );
  await user.fills({ Value: "next" });
  await user.clicks("Send");
  await user.sees("at offset 1");
  assert.deepEqual(
    (await broker.messages("clicks")).map((it) => it.value?.text),
    ["once", "next"],
  );
});

scenario("Enter in a field sends nothing, and an untouched row is no header", async (user) => {
  await broker.topic("drafts");
  await user.opens("topics/drafts/produce");
  await user.clicks("Add header");
  await user.tabsTo("Key", "tea\n");
  await user.tabsTo("Header name", "source\n");
  await user.clicks("Add header");
  await user.fills({ Value: "450" });
  await user.tabsTo("Send");
  await user.sees("at offset 0");
  const stored = (await broker.messages("drafts")).map((it) => [it.value?.text, it.headers.map(({ name }) => name)]);
  assert.deepEqual(stored, [["450", ["source"]]]);
});

scenario("a tombstone does not keep the partition of the message that it began as", async (user) => {
  await broker.topic("people", [{ key: "alice", value: "Oslo", partition: 1 }], 2);
  await user.opens("topics/people/produce?partition=1&offset=0");
  await user.page.waitForFunction(() => document.querySelector("textarea")?.value === "Oslo");
  const partition = () => user.page.$eval("input[name=partition]", (it) => it.value);
  assert.equal(await partition(), "1");
  await user.fills({ "Value as": "null" });
  await user.sees("A tombstone has no value");
  assert.equal(await partition(), "");
});

scenario("a message may have been sent if the answer is lost, but not if it is refused", async (user) => {
  await broker.topic("doubts");
  await user.opens("topics/doubts/produce");
  await user.page.evaluate(() => {
    const realFetch = window.fetch;
    window.fetch = async (url, options) => {
      const response = await realFetch(url, options);
      if (options?.method === "POST" && response.ok) throw new TypeError("Failed to fetch");
      return response;
    };
  });
  await user.fills({ Value: "paid" });
  await user.clicks("Send");
  await user.sees("The broker does not answer. The message may have been sent.");
  assert.equal((await broker.messages("doubts")).length, 1);
  await user.fills({ "Value as": "schema" });
  await user.clicks("Send");
  await user.sees("doubts-value");
  await user.sees("may have been sent", false);
  user.expectedErrors(/status of 4/);
});

scenario("a search and its download keep between two times, and take the form as it is shown", async (user) => {
  await broker.api("topics", { name: "times", settings: { "retention.ms": -1 } });
  await writeAt(
    broker,
    "times",
    [0, 2, 1, 3, 5, 4].map((hours) => NOON + hours * HOUR_MS + 500),
  );
  const offsets = () => user.texts("td:nth-child(3)");
  async function downloaded() {
    const url = await user.page.$eval("a[download$=jsonl]", (it) => it.href);
    return (await (await fetch(url)).text()).match(/v\d/g);
  }
  await user.page.emulateTimezone("Europe/Berlin");
  await user.opens(`topics/times/messages?order=oldest&time=${NOON + 2 * HOUR_MS}`);
  await user.sees("Found 4 messages");
  assert.deepEqual(await downloaded(), ["v1", "v3", "v4", "v5"]);
  await user.fills({ Order: "", To: "2026-03-01", "To time": "17:00:00" });
  await user.clicks("Search");
  await user.sees("Found 3 messages");
  assert.deepEqual(await offsets(), ["5", "3", "1"]);
  await user.inspects("between-times");

  await user.fills({ Find: "v3 " });
  await user.page.waitForSelector("a[download$=jsonl][href*='text=v3']");
  assert.deepEqual(await downloaded(), ["v3"]);
  await user.clicks("Search");
  await user.sees("Found 1 in");

  await user.clicks("Filter and decode");
  await user.fills({ Find: "", From: "", "From time": "", Filter: "timestamp < '2026-03-01T14:30+01:00'" });
  await user.clicks("Search");
  await user.sees("Found 2 in");
  assert.deepEqual(await offsets(), ["2", "0"]);
  await user.fills({ Filter: `timestamp < ${NOON / 1000}` });
  await user.clicks("Search");
  await user.sees("looks like seconds");
  user.expectedErrors(/400/);
});

scenario("the forms refuse numbers and years that are too large", async (user) => {
  await broker.topic("large");
  await user.opens("topics/large");
  await user.fills({ "Start at": "offset", Offset: "1e30", From: "20260-03-01" });
  await user.page.waitForFunction(() => document.querySelectorAll("input:invalid").length === 2);
  await user.clicks("Partitions", "Add partitions");
  await user.fills({ "New total": "99999999999" });
  await user.page.waitForSelector("dialog input:invalid");
});

scenario("a view offers no writes, and a deleted topic nothing at all", async (user) => {
  await broker.api("topics", { name: "ledger", settings: { "order.view": "journal" } });
  await write("ledger");
  await user.opens("topics/ledger/messages?message=0/0");
  await user.sees("Send again");
  await user.sees("Empty topic");
  for (const [route, text] of Object.entries({
    "messages?message=0/0": "Partition 0, offset 0",
    partitions: "First offset",
    produce: "No such tab",
  })) {
    await user.opens(`topics/journal/${route}`);
    await user.sees("Read-only view of");
    await user.sees(text);
    for (const action of ["Send", "Add partitions", "Empty topic"]) await user.sees(action, false);
  }
  await broker.api("topics/ledger", undefined, "DELETE");
  await user.sees("There is no topic");
  await user.sees("Read-only view of", false);
  user.expectedErrors(/404/);
});

scenario("Follow goes on when the broker is back", async (user) => {
  await broker.topic("live");
  await user.opens("topics/live/messages?follow=true");
  // Only messages after the start of the search count, and the page does not show that moment.
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await user.texts("td")).length && Date.now() < deadline) await write("live");
  await broker.kill();
  await user.sees("Failed.");
  await broker.start("durability=os");
  await broker.api("topics/live/records", { records: [{ value: "after the restart" }] });
  await user.sees("after the restart");
  await user.sees("Following new messages");
  user.expectedErrors(/net::ERR/);
});
