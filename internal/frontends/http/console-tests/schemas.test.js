// The pages of the schema registry.

import assert from "node:assert/strict";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp("durability=os");

/**
 * @param {string} subject
 * @param {unknown} schema
 * @param {object[]} references
 */
const register = (subject, schema, references = []) =>
  broker.api(`../../registry/subjects/${encodeURIComponent(subject)}/versions`, {
    schema: JSON.stringify(schema),
    references,
  });

/** @param {object[]} fields */
const order = (...fields) => ({ type: "record", name: "Order", fields: [{ name: "item", type: "string" }, ...fields] });

scenario("a message leads to its schema, its subject and the differences between versions", async (user) => {
  await user.opens("schemas");
  await user.sees("No schemas yet");
  await register("orders-value", order({ name: "count", type: "int" }));
  await register("shop/size", { type: "enum", name: "Size", symbols: ["S", "L"] });
  const size = { name: "size", type: "Size", default: "S", doc: "<b>new</b>" };
  await register("orders-value", order({ name: "count", type: "long" }, size), [
    { name: "Size", subject: "shop/size", version: 1 },
  ]);
  for (let at = 10; at < 60; at++) await register(`a${at}-key`, "string");
  await broker.topic("orders", [{ value: "\0\0\0\0\x01\x06tea\x04" }]);

  await user.clicks("Next");
  await user.sees("orders-value AVRO BACKWARD 2 2 3");
  await user.inspects("schemas");
  await user.fills({ "Search subjects": "A59" });
  await user.sees("a59-key");
  await user.sees("a58-key", false);

  await user.opens("topics/orders");
  await user.sees('{"item": "tea", "count": 2}');
  await user.page.click("tbody tr :is(a, button)");
  await user.clicks("schema 1", "orders-value");
  await user.sees("Version 1 Id 1 Compatibility BACKWARD Mode READWRITE");

  await user.opens("topics/orders");
  await user.clicks("value");
  await user.sees("Size shop/size 1");
  await user.page.waitForSelector('option[value="1"]');
  await user.fills({ "Compare with": "1" });
  await user.sees("From version 1 to 2 8 lines added, 1 line removed");
  assert.deepEqual(await user.texts("del"), ['-       "type": "int"']);
  await user.sees('+ "doc": "<b>new</b>"');
  await user.inspects("schema-changes");
  await user.fills({ "Compare with": "" });
  await user.clicks("shop/size");
  await user.sees('"symbols": [ "S", "L" ]');
});

scenario("a version warns of a risky change", async (user) => {
  for (const type of ["long", { type: "long", logicalType: "timestamp-millis" }]) {
    await register("times", order({ name: "at", type }));
  }
  await user.opens("schemas");
  await user.fills({ "Search subjects": "times" });
  await user.clicks("times");
  await user.sees("Order.at:");
});

scenario("soft-deleted versions are marked", async (user) => {
  const { id } = await register("returns", order({ name: "reason", type: "string" }));
  await register("returns", order({ name: "reason", type: "string", default: "" }));
  await register("refunds", order({ name: "reason", type: "string" }));
  await broker.api("../../registry/subjects/returns/versions/1", undefined, "DELETE");
  await user.opens(`schemas?id=${id}`);
  await user.sees("refunds 1 returns deleted 1");
  await user.clicks("returns");
  await user.sees("This version is soft-deleted");
  await user.page.waitForSelector('option[value="1"]');
  assert.deepEqual(await user.texts("label:first-child option"), ["Latest", "2", "1 (deleted)"]);
});
