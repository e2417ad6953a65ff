// The page of queues, that of a share group, and the list of waiting messages.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { setUp } from "./support/user.js";
import { worker } from "./support/worker.js";

// The worker sends no heartbeats and renews no locks.
const LIMITS = ["session.timeout", "max.session.timeout", "record.lock.duration", "max.record.lock.duration"];
const { broker, scenario } = setUp("durability=os", ...LIMITS.map((it) => `group.share.${it}.ms=1800000`));

const folder = await mkdtemp(join(tmpdir(), "ottla-jobs-"));
after(() => rm(folder, { recursive: true }));

/** @param {string} line */
const run = async (line) => assert.deepEqual(await once(broker.client(...line.split(" ")), "exit"), [0, null]);

scenario("a share group shows its backlog, sends its dead letters again, and is reset", async (user) => {
  await broker.topic("jobs", [{ value: "<b>resize</b>" }, { value: "mail" }, { value: "bill" }]);
  const letters = "errors.deadletterqueue";
  const settings = `${letters}.topic.name=dlq.jobs ${letters}.copy.record.enable=true`;
  await run(`config set --group workers share.auto.offset.reset=earliest ${settings}`);
  const member = await worker(broker, "workers", "jobs");
  await member.reject(0);

  await user.opens("groups");
  await user.sees("workers Active share 1 1 2");
  await user.sees("dlq.jobs Dead letters 1");
  await user.inspects("waiting");
  await user.clicks("workers");
  await user.sees("Backlog 2 In flight 2 Oldest");
  assert.deepEqual(await user.texts(".badge.good"), ["Active"]);
  await user.sees("Accepted 0 Retried 0 Dead 1 Dropped 0 Deleted 0");
  await user.sees("1 letter cannot reach dlq.jobs: the topic does not exist.");
  await run(`topic create dlq.jobs --set ${letters}.group.enable=true`);
  await user.sees("jobs-0, offset 0 1 Offset rejected by client. <b>resize</b>");
  await user.page.setViewport({ width: 1280, height: 1200 });
  await user.inspects("share-group");
  await user.clicks("Send again");
  await user.sees("This sends 1 letter again.");
  await user.clicks("Send");
  await user.sees("The broker has sent 1 message again.");
  await user.sees("No dead letters are left.");
  assert.deepEqual(
    (await broker.messages("jobs")).map((it) => it.value?.text),
    ["<b>resize</b>", "mail", "bill", "<b>resize</b>"],
  );

  await member.leave();
  await user.clicks("Reset offsets", "Preview", "Reset", "Close");
  await user.sees("Backlog 4 In flight 0");
  await user.sees("State No workers");
});

scenario("the page of queues pauses, purges and deletes one, and handles single letters", async (user) => {
  await run("queue create mails -p 1 --set share.delivery.count.limit=1");
  await writeFile(join(folder, "jobs"), "one\ntwo\nthree\n");
  await writeFile(join(folder, "job"), "echo '<b>no such user</b>' >&2; exit 3");
  await run(`produce mails -l ${join(folder, "jobs")}`);
  await run(`queue work mails --idle 0s --error-output -- sh ${join(folder, "job")}`);

  await user.opens("queues");
  await user.sees("mails No workers 0 0 3");
  await user.clicks("Show dead letters of mails");
  await user.sees("mails-0, offset 0 1 exit code 3");
  assert.deepEqual(await user.texts('table[aria-label="Dead letters"] td:first-child'), ["0:0", "0:1", "0:2"]);
  await user.clicks("Error output of letter 0:0");
  await user.sees("<b>no such user</b>");
  await user.clicks("Close");
  await user.inspects("queues");
  await user.clicks("Retry letter 0:1", "Send");
  await user.sees("The broker has sent 1 message again.");
  await user.clicks("Discard letter 0:0", "Discard");
  await user.sees("mails No workers 0 1 1");
  await user.clicks("Discard all", "Discard");
  await user.sees("No dead letters are left.");

  await user.clicks("Pause mails");
  await user.sees("mails Paused");
  await user.clicks("Resume mails", "Purge mails");
  await user.sees("The queue skips up to 1 unfinished job.");
  await run(`produce mails -l ${join(folder, "jobs")}`);
  await user.clicks("Purge");
  await user.sees("The queue has skipped 1 job.");
  await user.sees("mails No workers 0 3 0");
  await user.clicks("Delete mails");
  await user.sees("Unfinished jobs: 3. Open dead letters: 0.");
  await user.sees("The topic dlq.mails is deleted too, with all its messages.");
  await user.inspects("delete-queue");
  await run(`produce mails -l ${join(folder, "jobs")}`);
  await user.clicks("Delete");
  await user.sees("The numbers have grown since the last question.");
  await user.sees("Unfinished jobs: 6.");
  await user.clicks("Delete");
  await user.page.waitForFunction(() => !document.body.textContent?.includes("mails"));
  user.expectedErrors(/404|409/);
});

scenario("a queue is green only with workers, and its page leads with Pause and its letters", async (user) => {
  await run("queue create prints -p 1");
  await broker.api("topics/prints/records", { records: [{ value: "poster" }] });
  await user.opens("queues?search=prints");
  await user.sees("prints No workers 0 1 0");
  assert.deepEqual(await user.texts(".badge.good"), []);
  const { jobs } = await broker.api("queues/prints/receive", {});
  await broker.api("queues/prints/reject", { receipt: jobs[0].receipt, error: "out of paper" });
  await user.sees("prints Active 0 0 1");
  assert.deepEqual(await user.texts(".badge.good"), ["Active"]);

  await user.clicks("prints");
  await user.sees("out of paper");
  await user.sees("prints Pause Reset offsets");
  assert.equal((await user.texts("main h2"))[0], "Dead letters");
  await user.inspects("queue");
  await user.clicks("Pause");
  await user.sees("State Paused");
  assert.equal((await broker.api("queues?search=prints")).items[0].paused, true);
  await user.clicks("Resume");
  await user.sees("State Paused", false);

  const queue = { ...(await broker.api("groups/prints")), queue_state: null };
  await user.pretends({ "groups/prints": () => queue });
  await user.sees("State Unknown");
  assert.deepEqual(await user.texts(".badge.good"), []);
});
