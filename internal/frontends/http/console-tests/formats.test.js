// Records as Java's serializers write them, and the text of a CSV file.

import assert from "node:assert/strict";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp("durability=os");

const KEY = { type: "record", name: "shop.Key", fields: [{ name: "id", type: "long" }] };
const ORDER = {
  type: "record",
  name: "shop.Order",
  fields: [
    { name: "item", type: { type: "string", "avro.java.string": "String" } },
    { name: "price", type: ["null", { type: "bytes", logicalType: "decimal", precision: 9, scale: 2 }] },
  ],
};
/** Tea for 0.50. */
const TEA = [6, ...Buffer.from("tea"), 2, 2, 50];

/** @param {Iterable<number>} bytes */
const binary = (bytes) => ({ base64: Buffer.from([...bytes]).toString("base64") });

/**
 * Registers a schema. The result puts its id before a payload.
 * @param {string} subject
 * @param {object | string} schema
 */
async function serializer(subject, schema, schemaType = "AVRO") {
  const text = typeof schema === "string" ? schema : JSON.stringify(schema);
  const { id } = await broker.api(`registry/subjects/${subject}/versions`, { schemaType, schema: text });
  const prefix = Buffer.alloc(5);
  prefix.writeInt32BE(id, 1);
  return (/** @type {Iterable<number>} */ payload) => binary([...prefix, ...payload]);
}

scenario("the records of Java's serializers are readable", async (user) => {
  const avro = await serializer("java-value", ORDER);
  const messages = 'syntax = "proto3"; message In { int32 paid = 1; } message Out { int32 refunded = 1; }';
  const protobuf = await serializer("java-Payment", messages, "PROTOBUF");
  const json = await serializer("java-Note", { type: "object" }, "JSON");
  await broker.topic("java", [
    { key: "Müller", value: avro(TEA) },
    // The index of the first message is one zero. Other indexes follow their count.
    { value: protobuf([0, 8, 5]) },
    { value: protobuf([2, 2, 8, 6]) },
    { value: json(Buffer.from('{"note":"late"}')) },
  ]);
  await user.opens("topics/java");
  for (const text of [
    'Müller AVRO {"item": "tea", "price": "0.50"}',
    '{"paid": 5}',
    '{"refunded": 6}',
    '{"note": "late"}',
  ]) {
    await user.sees(text);
  }

  const [long, double] = [Buffer.alloc(8), Buffer.alloc(8)];
  long.writeBigInt64BE(-9007199254740993n);
  double.writeDoubleBE(12.5);
  await broker.topic("numbers", [{ key: binary(long), value: binary(double) }]);
  await user.opens("topics/numbers/messages?key_as=int&value_as=float");
  await user.sees("-9007199254740993 12.5");
});

scenario("a decoded key finds its last value", async (user) => {
  const key = await serializer("stock-key", KEY);
  const records = [
    { key: key([14]), value: "plenty" },
    { key: key([14]), value: "sold out" },
    { key: key([16]), value: "another item" },
  ];
  await broker.topic("stock", records, 8);
  await user.opens("topics/stock");
  await user.sees('{"id": 7} sold out');
  await user.fills({ As: "last", Find: '{"id": 7}' });
  await user.clicks("Search");
  await user.sees("another item", false);
  await user.sees('{"id": 7} sold out');
  await user.sees("plenty", false);
  await user.sees("Warning", false);
});

scenario("records whose subject is named for the record are decoded and found", async (user) => {
  const order = await serializer("shop.Order", ORDER);
  await broker.topic("sales", [{ value: order(TEA) }, { value: order([255]) }]);
  await user.opens("topics/sales");
  await user.sees('AVRO {"item": "tea", "price": "0.50"}');
  await user.fills({ Find: "0.50" });
  await user.clicks("Search");
  await user.sees("Found 1 in 2 messages");
  // The other record only starts like the schema's id.
  assert.deepEqual(Object.keys((await broker.messages("sales"))[1]?.value ?? {}).sort(), ["base64", "size"]);
});

scenario("a filter compares times as times, and all digits of a number", async (user) => {
  const at = { name: "at", type: { type: "long", logicalType: "timestamp-millis" } };
  await serializer("cards-value", { type: "record", name: "Visit", fields: [at] });
  await broker.topic("cards", [
    ...["04.999", "05", "05.001"].map((it) => ({
      value: { json: { at: `2026-12-01T12:00:${it}Z` }, subject: "cards-value" },
    })),
    ...["89490200001234567891", "89490200001234567892", '"89490200001234567892"'].map((it) => ({
      value: `{"c":${it}}`,
    })),
  ]);
  for (const [filter, offsets] of Object.entries({
    "value.at >= '2026-12-01T13:00:05+01:00'": ["1", "2"],
    "value.c == 89490200001234567891": ["3"],
  })) {
    await user.opens(`topics/cards/messages?order=oldest&filter=${encodeURIComponent(filter)}`);
    await user.sees(`Reached the end. Found ${offsets.length} in 6`);
    assert.deepEqual(await user.texts("td:nth-child(3)"), offsets);
  }
});

scenario("a filter says how to decode records whose subject belongs to another topic", async (user) => {
  const order = await serializer("elsewhere-value", { ...ORDER, name: "shop.Offer" });
  await broker.topic("events", [{ value: order(TEA) }]);
  await user.opens("topics/events");
  await user.clicks("Filter and decode");
  await user.fills({ Filter: "value.item == 'tea'" });
  await user.clicks("Search");
  await user.sees("seem to have a schema, but were not decoded");
  await user.fills({ "Values as": "schema" });
  await user.clicks("Search");
  await user.sees('{"item": "tea", "price": "0.50"}');
  await user.sees("were not decoded", false);
});

scenario("a CSV file says where it guards against formulas", async (user) => {
  await broker.topic("notes", [{ value: "a, -5%" }, { value: '{"note": "a; -5%"}' }]);
  await user.opens("topics/notes");
  await user.page.waitForSelector("a[download$=csv]");
  const file = await user.page.$eval("a[download$=csv]", async (it) => (await fetch(it.href)).text());
  const [, exact, guarded, warning] = file.split("\r\n");
  assert.match(exact ?? "", /,"a, -5%",/);
  assert.match(guarded ?? "", /a; '-5%/);
  assert.match(warning ?? "", /^"the file is not exact: .* in 1 record, first at offset 1 of partition 0\./);
});
