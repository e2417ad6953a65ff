// A confirmation about a group, a queue or its dead letters shows what will happen, and exactly that happens.

import assert from "node:assert/strict";
import { once } from "node:events";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp(
  "durability=os",
  "group.initial.rebalance.delay.ms=0",
  "group.share.record.lock.duration.ms=1800000",
  "group.share.max.record.lock.duration.ms=1800000",
);

/** @param {string} line */
const run = async (line) => assert.deepEqual(await once(broker.client(...line.split(" ")), "exit"), [0, null]);

/**
 * Adds jobs to a queue, and takes them as an HTTP worker. Returns their receipts.
 * @param {string} queue
 * @param {number} count
 */
async function take(queue, count) {
  await broker.api(`topics/${queue}/records`, { records: Array(count).fill({ value: "job" }) });
  /** @type {string[]} */
  const receipts = [];
  while (receipts.length < count) {
    const { jobs } = await broker.api(`queues/${queue}/receive`, {});
    receipts.push(...jobs.map((/** @type {{receipt: string}} */ it) => it.receipt));
  }
  return receipts;
}

/**
 * Adds dead letters to a queue.
 * @param {string} queue
 * @param {number} count
 */
function addLetters(queue, count) {
  const origin = { group: queue, topic: queue, partition: "0", offset: "0", output: "at Mailer.send()".repeat(20) };
  const headers = Object.entries(origin).map(([name, value]) => ({ name: `__dlq.errors.${name}`, value }));
  const records = Array.from({ length: count }, (_, at) => ({ value: `job-${at}.`, headers }));
  return broker.api(`topics/dlq.${queue}/records`, { records });
}

scenario("a reset covers the partitions without a commit, and asks again if the group has moved", async (user) => {
  const start = Date.now() - 3_600_000 - (Date.now() % 60_000);
  await broker.topic("orders", [], 3);
  for (const partition of [0, 1, 2]) {
    const producer = broker.client("produce", "orders", "--json", "-p", String(partition));
    const times = Array.from({ length: 30 }, (_, at) => start + 1000 * (3 * at + partition));
    producer.stdin.end(times.map((timestamp) => JSON.stringify({ timestamp, value: "v" })).join("\n"));
    assert.deepEqual(await once(producer, "exit"), [0, null]);
  }
  await broker.api("groups/billing/offsets", { topic: "orders", partition: 2, to: "latest" });
  await user.page.emulateTimezone("UTC");
  await user.opens("groups/billing");
  await user.clicks("Reset offsets");
  await user.fills({ "Move to": "time", Time: new Date(start + 59_000).toISOString().slice(0, 19) });
  await user.sees("In the time zone UTC");
  await user.clicks("Preview");
  await user.sees("Preview for 3 partitions.");
  await broker.api("groups/billing/offsets", { to: { shift: -1 } });
  await user.clicks("Reset");
  await user.sees("the group has moved since the preview");
  await user.clicks("Preview", "Reset", "Close");
  await user.sees("Lag 31 State");

  await user.clicks("Overview");
  await user.sees("Lag of stopped groups Name State Type Members Topics Lag billing Empty classic 0 1 31");
  await user.clicks("billing");
  await user.sees("Delete group");
  await broker.api("groups/billing", undefined, "DELETE");
  await user.sees("Lag 31 State", false);
  assert.deepEqual(await user.texts("h1 ~ button"), []);
  user.expectedErrors(/404|409/);
});

scenario("a held job locks its queue, and a reset counts the finished jobs", async (user) => {
  await run("queue create prints -p 1 --set share.retry.backoff.ms=1h --set share.retry.backoff.max.ms=1h");
  const [first, ...others] = await take("prints", 5);
  for (const receipt of others) await broker.api("queues/prints/accept", { receipt });
  await user.opens("queues?search=prints");
  await user.clicks("Delete prints");
  await user.sees("The queue has workers; stop them first");
  await user.clicks("Close", "Groups", "Running");
  await user.sees("prints Active share 0 1 1");
  await user.clicks("Stopped");
  await user.sees("prints", false);
  await user.opens("groups/prints");
  await user.sees("In flight 1");
  assert.deepEqual(await user.texts(".heading :disabled"), ["Reset offsets", "Delete queue"]);
  await broker.api("queues/prints/release", { receipt: first });
  await addLetters("prints", 2);
  await user.clicks("Reset offsets");
  await user.fills({ Topic: "orders" });
  await user.clicks("Preview");
  await user.sees("The queue does not read topic orders");
  await user.fills({ Topic: "", "Move to": "latest" });
  await user.clicks("Preview");
  await user.sees("prints 0 0 5 skips up to 1 unfinished job Cancel");
  await user.fills({ "Move to": "earliest" });
  await user.clicks("Preview");
  await user.sees("prints 0 0 0 runs 4 finished jobs again");
  await user.sees("those of dead letters, even of discarded ones. The queue keeps its 2 open letters");
  await user.clicks("Reset", "Close");
  await user.sees("Backlog 5");

  const button = await user.page.waitForSelector(".heading .primary");
  await button?.click();
  await user.sees("prints Resume");
  await button?.evaluate((it) => it.dispatchEvent(new MouseEvent("click", { detail: 2 })));
  await user.page.waitForNetworkIdle({ idleTime: 100 });
  assert.equal((await broker.api("groups/prints")).paused, true);

  await user.clicks("Groups", "Create group");
  await user.fills({ Name: "prints", Topic: "dlq.prints" });
  await user.clicks("Create");
  await user.sees("The name is taken");
  assert.equal((await broker.api("groups/prints")).topics, 1);
  user.expectedErrors(/409/);
});

scenario("a queue shows that it fails, or has no topic", async (user) => {
  await run("queue create bills -p 1 --set share.retry.backoff.ms=1h --set share.retry.backoff.max.ms=1h");
  for (const [at, receipt] of (await take("bills", 10)).entries()) {
    await broker.api("queues/bills/release", { receipt, error: `<b>no database</b> for bill ${at}` });
  }
  await user.opens("groups?search=bills");
  await user.sees("bills Failing share");
  await user.clicks("bills");
  await user.sees("the broker has paused their retries");
  await user.sees(": <b>no database</b> for bill 9");
  await user.inspects("failing-queue");
  await user.opens("queues?search=bills");
  await user.sees("bills Failing");
  await run("topic delete bills --yes");
  await user.sees("bills No topic");
  await user.clicks("bills");
  await user.sees("State No topic");
});

scenario("the page of a queue deletes the whole queue, and an unknown queue has no letters", async (user) => {
  await run("queue create stamps -p 1");
  for (const receipt of await take("stamps", 2)) await broker.api("queues/stamps/accept", { receipt });
  await assert.rejects(broker.api("groups/stamps", undefined, "DELETE"), /finished jobs would run again/);
  await user.opens("groups/stamps");
  await user.clicks("Delete queue");
  await user.sees("The topic stamps is deleted too, with all its messages.");
  await user.clicks("Delete");
  await user.page.waitForFunction(() => location.hash === "#/queues");
  assert.equal((await broker.api("topics?search=stamps")).total, 0);
  await user.opens("queues?queue=stamps");
  await user.sees("Dead letters of stamps There is no such queue");
  user.expectedErrors(/404/);
});

scenario("a letter shows a binary value as hex, and a long text without half a character", async (user) => {
  await run("queue create photos -p 1");
  const records = [{ value: { base64: "/9j/4A==" } }, { value: "\0\x01a" }, { value: `a${"é".repeat(200)}` }];
  await broker.api("topics/photos/records", { records });
  for (const _ of records) {
    const { jobs } = await broker.api("queues/photos/receive", { max_jobs: 1 });
    await broker.api("queues/photos/reject", { receipt: jobs[0].receipt });
  }
  await user.opens("groups/photos");
  await user.sees("hex ff d8 ff e0 Retry");
  await user.sees("hex 00 01 61 Retry");
  await user.sees(`a${"é".repeat(127)} Retry`);
});

scenario("all letters are those that the question has counted, and other groups need a confirmation", async (user) => {
  await run("queue create mails -p 1");
  await addLetters("mails", 2);
  await user.opens("groups/mails");
  await user.clicks("Discard all");
  await user.sees("This discards 2 letters.");
  await addLetters("mails", 3);
  await user.clicks("Discard");
  await user.sees("The broker has discarded 2 letters.");

  await user.clicks("Send again");
  await user.sees("This sends 3 letters again.");
  await user.sees("Other groups", false);
  await broker.api("groups/audit/offsets", { topic: "mails", to: "latest" });
  await user.clicks("Send");
  await user.sees("Other groups read the topic, and get the messages again too: audit.");
  assert.deepEqual(await broker.messages("mails"), []);
  await user.inspects("letter-question");
  await addLetters("mails", 1);
  await user.clicks("Send");
  await user.sees("The broker has sent 3 messages again.");
  await user.sees("1 letter in dlq.mails");

  await user.clicks("Retry letter 0:5");
  await user.sees("Send dead letter 0:5 again? This sends the letter of the job in mails-0, offset 0 again.");
  await broker.api("groups/mails/dead-letters/discard", { all: true });
  await user.clicks("Send");
  await user.sees("Letters that do not exist, or were retried or discarded before: 1");
  assert.deepEqual(await user.texts(".notice.good"), []);
  await user.clicks("Cancel");

  await user.opens("groups?search=resend.mails");
  await user.sees("ottla-resend.mails Empty internal");
  await user.clicks("ottla-resend.mails");
  await user.sees("It records which dead letters you have handled.");
  assert.deepEqual(await user.texts("h1 ~ button"), []);
  user.expectedErrors(/404|409/);
});

scenario("letters that their topic refuses stay open, with the reason", async (user) => {
  await run("queue create keyed -p 1");
  await addLetters("keyed", 2);
  await run("config set --topic keyed cleanup.policy=compact,delete --yes");
  await user.opens("groups/keyed");
  await user.clicks("Send again", "Send");
  await user.sees("Letters that stay open, because their job cannot be sent: 2 (the first is 0:0: ");
  assert.match((await user.texts("dialog [role=alert]")).join(), /key/);
  assert.equal((await broker.api("groups/keyed/dead-letters")).total, 2);
  user.expectedErrors(/409/);
});

scenario("every letter can be reached, and its output keeps its lines", async (user) => {
  await run("queue create scans -p 1");
  for (const _ of [0, 1, 2]) await addLetters("scans", 40);
  await user.page.setViewport({ width: 1280, height: 300 });
  await user.opens("queues");
  await user.clicks("Show dead letters of scans");
  await user.sees("120 letters in dlq.scans");
  const top = await user.page.$eval("main h2", (it) => it.getBoundingClientRect().top);
  assert(top > -1 && top < 150, `the heading is at ${top}`);
  for (const offset of [50, 100]) {
    await user.clicks("Next");
    await user.page.waitForSelector(`[aria-label="Retry letter 0:${offset}"]`);
  }
  assert.equal((await user.texts('table[aria-label="Dead letters"] tbody tr')).length, 20);
  await user.clicks("Previous", "Error output of letter 0:99");
  assert.equal(await user.page.$eval("dialog pre", (it) => getComputedStyle(it).whiteSpace), "pre");
  await user.inspects("letter-output");
});

scenario("a stopped group gets one warning", async (user) => {
  await broker.kill();
  await broker.start("durability=os", "alert.group.stuck.ms=1000");
  await run("queue create faxes -p 1");
  await broker.api("topics/faxes/records", { records: [{ value: "job" }] });
  await user.opens("");
  await user.page.waitForFunction(
    async () => (await (await fetch("api/v1/findings")).text()).includes("while records wait: faxes"),
    { polling: 500 },
  );
  await user.page.reload();
  await user.sees("makes no progress");
  assert.doesNotMatch((await user.texts("main")).join(), /Group "faxes" is 1 record behind/);
});
