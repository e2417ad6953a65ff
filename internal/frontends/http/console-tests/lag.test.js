// What counts as lag, and how a lag shows that leaves out partitions without a commit.

import assert from "node:assert/strict";
import { once } from "node:events";
import { orders } from "./support/shop.js";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp("group.initial.rebalance.delay.ms=0");

scenario("an incomplete lag never shows as 0", async (user) => {
  await broker.topic("orders", orders(1), 1);
  await once(broker.client("topic", "alter", "orders", "--partitions", "2"), "exit");
  await once(broker.client("consume", "orders", "--group", "billing", "-n", "1"), "exit");
  await once(broker.client("group", "delete-offsets", "billing", "--topic", "orders:1", "--yes"), "exit");
  await broker.api("topics/orders/records", { records: [{ value: "tea", partition: 1 }] });
  await user.opens("groups/billing");
  await user.sees("Lag unknown");
  await user.sees("The lag leaves out 1 message in partitions without a commit.");
  await user.sees("not committed");
  await broker.api("topics/orders/records", { records: [{ value: "tea", partition: 0 }] });
  await user.opens("topics");
  await user.sees("billing (at least 1)");
});

scenario("idle groups do not push a stopped one without a commit off the overview", async (user) => {
  await broker.topic("quiet");
  await broker.topic("stock", [], 2);
  for (const at of [1, 2, 3, 4, 5]) await broker.api(`groups/idle-${at}/offsets`, { topic: "quiet", to: "latest" });
  await broker.api("groups/counting/offsets", { topic: "stock", partition: 0, to: "latest" });
  await broker.api("topics/stock/records", { records: Array(30).fill({ value: "tea", partition: 1 }) });
  await user.opens("");
  await user.sees("counting Empty classic 0 1 unknown");
  assert.deepEqual(await user.texts('table[aria-label="Stopped groups"] tbody a'), ["counting", "billing"]);
});

scenario("a group that has never had members counts its partitions without a commit too", async (user) => {
  await broker.api("topics/stock/records", { records: Array(25).fill({ value: "tea", partition: 0 }) });
  await user.opens("groups/counting");
  await user.sees("Lag at least 25");
  await user.sees("The lag leaves out 30 messages in partitions without a commit.");
});

scenario("handled dead letters add nothing to any lag", async (user) => {
  await once(broker.client("queue", "create", "mails", "-p", "1"), "exit");
  const origin = { group: "mails", topic: "mails", partition: "0", offset: "0" };
  const headers = Object.entries(origin).map(([name, value]) => ({ name: `__dlq.errors.${name}`, value }));
  await broker.api("topics/dlq.mails/records", { records: Array(30).fill({ value: "job", headers }) });
  await broker.api("groups/mails/dead-letters/discard", { letters: [{ partition: 0, offset: 0 }] });
  await broker.api("topics/stock/records", { records: Array(100).fill({ value: "tea", partition: 0 }) });
  await user.opens("groups");
  await user.sees("ottla-resend.mails Empty internal 0 0 –");
  await user.clicks("Overview");
  await user.sees("Lag of all groups Messages 126");
  assert.deepEqual(await user.texts('table[aria-label="Stopped groups"] tbody a'), ["counting", "billing"]);
});
