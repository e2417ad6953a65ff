// The retention of topics, and the warning before a setting deletes messages.

import assert from "node:assert/strict";
import { SECURED } from "./support/broker.js";
import { writeAt } from "./support/times.js";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp("durability=os", ...SECURED);

/** @param {string} topic */
const retentionMs = async (topic) => (await broker.api(`topics/${topic}`)).retention.ms;

scenario("the list shows retention in words, to users who may see the settings", async (user) => {
  for (const [name, settings] of Object.entries({
    a: {},
    b: { "retention.ms": -1 },
    c: { "retention.ms": "36h", "retention.bytes": "1GiB" },
    d: { "cleanup.policy": "compact" },
    e: { "cleanup.policy": "compact,delete", "retention.ms": 30 },
  })) {
    await broker.api("topics", { name, settings });
  }
  await broker.user("ann", "DESCRIBE TOPIC a", "DESCRIBE_CONFIGS TOPIC a", "DESCRIBE TOPIC d");
  await user.signsIn("admin", "topics");
  await user.sees("36 hours 1 GiB per partition");
  await user.sees("30 milliseconds Compacted");
  for (const row of ["a 1 0 0 B 7 days", "b 1 0 0 B For ever", "d 1 0 0 B Compacted"]) await user.sees(row);
  await user.inspects("retention");
  await user.clicks("Sign out");
  await user.signsIn("ann", "topics");
  await user.sees("d compacted");
  assert.deepEqual(await user.texts("td[data-title=Retention]"), ["7 days", "–"]);
});

scenario("a setting that deletes messages at once needs a confirmation", async (user) => {
  await broker.topic("orders", [{ value: "paid" }]);
  await user.signsIn("admin", "topics/orders/settings?search=retention.ms");
  await user.clicks("Edit retention.ms");
  await user.fills({ Value: "30" });
  await user.clicks("Save");
  await user.sees("retention.ms=30 means 30 milliseconds. Topic orders loses its only record");
  await user.inspects("retention-warning");
  await user.clicks("Save");
  await user.page.waitForNetworkIdle({ idleTime: 100 });
  assert.equal(await retentionMs("orders"), 604_800_000);

  // The confirmation is only for the value that the user has seen.
  await user.clicks("Delete these messages");
  await user.fills({ Value: "3" });
  await user.sees("Delete these messages", false);
  await user.clicks("Save");
  await user.sees("retention.ms=3 means");
  assert.deepEqual(await user.texts("dialog :checked"), []);
  await user.fills({ Value: "30d" });
  await user.clicks("Save");
  await user.sees("2592000000 30 d");

  await user.clicks("Edit retention.ms");
  await user.fills({ Value: "30" });
  await user.clicks("Save", "Delete these messages", "Save");
  await user.sees("Cancel", false);
  assert.equal(await retentionMs("orders"), 30);
});

scenario("so does a default of the broker", async (user) => {
  await broker.topic("payments", [{ value: "paid" }]);
  await user.signsIn("admin", "settings?search=log.retention.ms");
  await user.clicks("Edit log.retention.ms");
  await user.fills({ Value: "1" });
  await user.clicks("Save");
  await user.sees("Topic payments loses its only record");
  await user.clicks("Cancel");
  assert.equal(await retentionMs("payments"), 604_800_000);
});

/** @param {number[]} hours */
const ago = (...hours) => hours.map((it) => Date.now() - it * 3_600_000);

scenario("a plan says how many messages go at the next check, and how many later", async (user) => {
  await broker.topic("clicks");
  await writeAt(broker, "clicks", ago(12, 8, 4, 1, 0));
  await user.signsIn("admin", "topics/clicks/settings?search=retention.");
  await user.clicks("Edit retention.ms");
  await user.fills({ Value: "2h" });
  await user.clicks("Save");
  await user.sees("loses up to 3 of its 5 records. None go at the broker's next check, and 3 go later.");
  await user.clicks("Cancel", "Edit retention.bytes");
  await user.fills({ Value: "1" });
  await user.clicks("Save");
  await user.sees("None go at the broker's next check, and 5 go later. Only whole, closed segments go");
});

scenario("any retention asks where the built-in one has kept older messages", async (user) => {
  await broker.topic("archive");
  await writeAt(broker, "archive", ago(12 * 24, 0));
  await user.signsIn("admin", "topics");
  for (const [route, name, value] of /** @type {const} */ ([
    ["topics/archive/settings", "retention.ms", "7d"],
    ["settings", "log.retention.ms", "10d"],
  ])) {
    await user.opens(`${route}?search=${name}`);
    await user.clicks(`Edit ${name}`);
    await user.fills({ Value: value });
    await user.clicks("Save");
    await user.sees("Topic archive loses up to 1 of its 2 records. They can go at the broker's next check");
    await user.clicks("Cancel");
  }
});
