// A lag that leaves out partitions without a commit.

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
