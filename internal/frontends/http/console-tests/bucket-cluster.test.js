// The console of a real cluster: two brokers, Postgres, and a bucket.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { after } from "node:test";
import { setTimeout } from "node:timers/promises";
import { SECURED, TestBroker } from "./support/broker.js";
import { startBucket } from "./support/bucket.js";
import { greet } from "./support/client.js";
import { startPostgres } from "./support/postgres.js";
import { PATIENCE_MS, setUpWith } from "./support/user.js";

const bucket = await startBucket();
const postgres = await startPostgres();
const other = new TestBroker();

const { broker, scenario } = setUpWith(async (first) => {
  const flags = ["--cluster", postgres.url, "--bucket", bucket.url, "--listen", "127.0.0.1:0"];
  first.variables = bucket.variables;
  other.variables = bucket.variables;
  await first.serve([...flags, "--node-id", "1"], SECURED);
  await other.serve([...flags, "--node-id", "2"], SECURED);
  await until(async () => (await first.api("broker")).brokers === 2);
  for (const { url } of [first, other]) await until(async () => (await fetch(`${url}/readyz`)).ok);
});
after(() => other.remove().then(postgres.remove));

/** @param {() => Promise<boolean>} condition */
async function until(condition) {
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await condition())) {
    assert(Date.now() < deadline, `${condition} never held`);
    await setTimeout(50);
  }
}

scenario("messages in the bucket are shown, and every page opens", async (user) => {
  const padding = "x".repeat(100_000);
  const records = [0, 1, 2, 3].map((partition) => ({ partition, value: `order ${partition} ${padding}` }));
  await broker.topic("orders", records, 4);
  assert([...bucket.objects.values()].some((it) => it.includes("order 0")));
  await user.signsIn("admin", "topics/orders");
  for (const { partition } of records) await user.sees(`order ${partition}`);
  const tabs = ["partitions", "analysis", "history", "settings"].map((it) => `topics/orders/${it}`);
  for (const route of [...tabs, "topics", "groups", "queues", "transactions", "mqtt", "brokers", "memory", ""]) {
    await user.opens(route);
    await user.page.waitForSelector(`[aria-current=page][href="#/${route}"]`);
    await user.sees("Loading…", false);
    assert.doesNotMatch((await user.texts("main")).join(), /undefined|NaN|cannot show/, route);
  }
  user.expectedErrors(/503/);
});

scenario("the reset of one broker's setting returns to the shared value", async (user) => {
  await broker.api("settings", { settings: { "log.retention.ms": 7_200_001 }, all_brokers: true }, "PATCH");
  await broker.api("brokers/2/settings", { settings: { "log.retention.ms": 9_000_002 } }, "PATCH");
  await user.signsIn("admin", "settings?broker=2&search=log.retention.ms");
  await user.sees("9000002 2.5 h none this broker");
  await user.clicks("Edit log.retention.ms", "Remove this broker's own value", "Save");
  await user.sees("7200001 2 h none all brokers");
});

/**
 * @param {string} path
 * @param {Record<string, string | number | null>} settings
 */
const change = (path, settings, all_brokers = false) =>
  broker.api(path, { settings, all_brokers, confirm: true }, "PATCH");

scenario("the dialog for all brokers has their shared value, not the serving broker's own", async (user) => {
  await change("brokers/1/settings", { "num.partitions": 7 });
  await user.signsIn("admin", "settings?search=num.partitions");
  await user.clicks("Edit num.partitions");
  await user.fills({ Value: "2000000000" });
  await user.clicks("Save");
  await user.sees("must be from 1 to 10000");
  await user.fills({ Value: "4" });
  await user.clicks("Save");
  await user.sees("4 1 all brokers");
  await user.clicks("Edit num.partitions");
  assert.equal(await user.page.$eval("dialog input[name=value]", (it) => it.value), "4");
  await user.clicks("Cancel");
  await user.fills({ Broker: "1" });
  await user.sees("7 1 this broker");
  user.expectedErrors(/400/);
});

scenario("a shorter retention counts the messages of the brokers that it applies to", async (user) => {
  await change("settings", { "log.retention.ms": "30d" }, true);
  await change("brokers/1/settings", { "log.retention.ms": "6d" });
  await broker.topic("payments", [], 6);
  // The partitions differ in size, so the two brokers never have equally many messages.
  const daysAgo = (/** @type {number} */ days) => Date.now() - days * 86_400_000;
  const records = [0, 1, 2, 3, 4, 5].flatMap((partition) =>
    [20, 5].flatMap((days) => Array(partition + 1).fill({ partition, value: "paid", timestamp: daysAgo(days) })),
  );
  const producer = broker.client("produce", "payments", "--json", "--keep-partition");
  producer.stdin.end(records.map((it) => JSON.stringify(it)).join("\n"));
  assert.deepEqual(await once(producer, "exit"), [0, null]);
  /** @type {Partition[]} */
  const partitions = (await broker.api("topics/payments/partitions")).items;
  const onSecond = partitions.reduce((sum, it) => sum + (it.leader === 2 ? Number(it.end) : 0), 0);

  await user.signsIn("admin", "topics");
  for (const [route, name, value, flags, lost] of /** @type {const} */ ([
    ["settings?", "log.retention.ms", "1d", ["--all-brokers"], onSecond],
    ["settings?broker=1&", "log.retention.ms", "1d", ["--broker", "1"], 42 - onSecond],
    // The serving broker would keep more than before.
    ["topics/payments/settings?", "retention.ms", "10d", ["-t", "payments"], onSecond / 2],
  ])) {
    const loss = `Topic payments loses up to ${lost} of its 42 records. They can go at the broker's next check`;
    await user.opens(`${route}search=${name}`);
    await user.page.reload();
    await user.clicks(`Edit ${name}`);
    await user.fills({ Value: value });
    await user.clicks("Save");
    await user.sees(loss);
    await user.sees("if partitions move to other brokers");
    await user.clicks("Cancel");

    const command = broker.client("config", "set", ...flags, `${name}=${value}`);
    let said = "";
    command.stderr.on("data", (text) => {
      said += text;
    });
    assert.deepEqual([await once(command, "close"), said.includes(loss)], [[6, null], true], said);
  }
});

scenario("a broker without clients names the one that has some", async (user) => {
  await greet(connect(other.kafkaPort, "127.0.0.1"), "till-1");
  await user.signsIn("admin", "connections");
  await user.sees("No client is connected to this broker");
  await user.clicks("Broker 2 has 1 connection");
  await user.sees("till-1");
});

scenario("a disconnect names a frozen broker, which then ends the user's session", async (user) => {
  await broker.user("sam", "DESCRIBE CLUSTER");
  user.url = other.url;
  await user.signsIn("sam", "brokers");
  await user.page.goto("about:blank");
  user.url = broker.url;
  await user.signsIn("admin", "security");
  await user.clicks("Disconnect sam");
  other.signal("SIGSTOP");
  await until(async () => JSON.stringify(await broker.api("findings")).includes("has lost touch"));
  await user.clicks("Disconnect");
  await user.sees("Broker 2 does not answer");
  other.signal("SIGCONT");
  await user.page.goto(other.url);
  await user.sees("Sign in");
  user.expectedErrors(/401|503/);
});
