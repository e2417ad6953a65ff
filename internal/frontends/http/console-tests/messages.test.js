// Searches, and data that is hard to show.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { orders } from "./support/shop.js";
import { PATIENCE_MS, setUp } from "./support/user.js";

const FIELDS = [
  { name: "id", type: "long" },
  { name: "item", type: "string" },
];
/** @type {Record<number, object>} The answers of the mock registry, by id. */
const SCHEMAS = {
  1: { schema: JSON.stringify({ type: "record", name: "Order", fields: FIELDS }) },
  3: { schemaType: "PROTOBUF", schema: 'syntax = "proto3"; message Order { int32 id = 1; string item = 2; }' },
  4: { schemaType: "JSON", schema: '{"type": "object"}' },
};

const registry = createServer((request, response) => {
  const id = Number(request.url?.split("/").pop());
  response.writeHead(SCHEMAS[id] ? 200 : 404).end(JSON.stringify(SCHEMAS[id] ?? { error_code: 40403 }));
});
await once(registry.listen(0, "127.0.0.1"), "listening");
after(() => registry.close().closeAllConnections());
const { port } = /** @type {import("node:net").AddressInfo} */ (registry.address());
const { broker, scenario } = setUp(`schema.registry.url=http://127.0.0.1:${port}`);

/**
 * A record whose value has Confluent's prefix.
 * @param {number} id
 * @param {Buffer} bytes
 */
const framed = (id, bytes) => ({ value: { base64: Buffer.from([0, 0, 0, 0, id, ...bytes]).toString("base64") } });

/**
 * The largest long and "tea".
 * @param {number} id
 */
const avro = (id) => framed(id, Buffer.from("feffffffffffffffff0106746561", "hex"));

/**
 * Creates a topic, and waits until the broker has fetched its schemas. A search waits only a second for a schema.
 * @param {string} name
 * @param {object[]} records
 */
async function topicWithSchemas(name, records) {
  await broker.topic(name, records);
  const signal = AbortSignal.timeout(PATIENCE_MS);
  while ((await broker.messages(name)).some((it) => it.value?.decode_error?.includes("has not answered yet"))) {
    await sleep(50, null, { signal });
  }
}

/** Runs in the page. Its first search gets two messages, and then nothing until the user stops it. */
function stallFirstSearch() {
  const realFetch = window.fetch;
  window.fetch = async (url, options) => {
    const response = await realFetch(url, options);
    if (!String(url).includes("/records")) return response;
    window.fetch = realFetch;
    const messages = (await response.text()).split("\n").filter((line) => line && JSON.parse(line).type === "record");
    const body = new ReadableStream({
      start(stream) {
        stream.enqueue(new TextEncoder().encode(`${messages[0]}\n${messages[1]}\n`));
        options?.signal?.addEventListener("abort", () => stream.error());
      },
    });
    return new Response(body);
  };
}

scenario("messages are paged, filtered and followed", async (user) => {
  await broker.topic("orders", orders(70), 3);
  await user.opens("topics/orders");
  await user.sees("The page is full. Found 50");
  await user.inspects("messages");
  await user.clicks("Load more");
  await user.sees("Reached the end. Found 70");
  assert.equal(new Set(await user.texts("td.rest")).size, 70);
  await user.fills({ Find: "Osaka", In: "key" });
  await user.clicks("Search");
  await user.sees("No message matches");
  await user.fills({ In: "value" });
  await user.clicks("Search");
  await user.page.reload();
  await user.sees("Found 14 in 70 messages");
  await Promise.all([user.page.waitForResponse((it) => it.url().includes("follow")), user.clicks("Follow live")]);
  await broker.api("topics/orders/records", { records: [{ value: "to Oslo" }, { value: "to Osaka" }] });
  await user.sees("to Osaka");
  await user.clicks("Stop");
  await user.sees("Stopped. Found 1 in");
});

scenario("a search starts at an offset or a time", async (user) => {
  await broker.topic("starts", orders(5));
  await user.opens("topics/starts");
  await user.fills({ Order: "oldest", "Start at": "offset", Offset: "3" });
  await user.clicks("Search");
  await user.sees("Reached the end. Found 2 messages");
  assert.deepEqual(await user.texts("td:nth-child(3)"), ["3", "4"]);
  await user.fills({ "Start at": "", From: "2200-01-01" });
  await user.clicks("Search", "Show all messages");
  await user.sees("Found 5 messages");
});

scenario("a search is stopped and continued", async (user) => {
  await topicWithSchemas("slow", [...orders(10), avro(1), ...orders(10)]);
  await user.page.evaluateOnNewDocument(stallFirstSearch);
  await user.opens("topics/slow/messages?text=tea");
  await user.sees("Searching… Found 2");
  await user.clicks("Stop");
  await user.sees("Stopped.");
  assert.deepEqual(await user.texts("td:nth-child(3)"), ["20", "17"]);
  await user.clicks("Continue");
  await user.sees("Reached the end.");
  assert.deepEqual(await user.texts("td:nth-child(3)"), ["20", "17", "13", "10", "9", "6", "2"]);
});

scenario("a record with a schema is found by its decoded text", async (user) => {
  await topicWithSchemas("encoded", [avro(1)]);
  await user.opens("topics/encoded/messages?text=775807");
  await user.clicks("Partition 0, offset 0");
  await user.sees('{ "id": 9223372036854775807, "item": "tea" }');
  await user.sees("schema 1");
  await user.clicks("Hex");
  await user.sees("00 00 00 00 01 fe ff");
});

scenario("Protobuf and JSON Schema are decoded, and an unknown schema is reported", async (user) => {
  const protobuf = framed(3, Buffer.from("000896011203746561", "hex"));
  await topicWithSchemas("formats", [protobuf, framed(4, Buffer.from('{"item":"cake"}')), avro(9)]);
  await user.opens("topics/formats");
  await user.clicks("Partition 0, offset 0");
  await user.sees('{ "id": 150, "item": "tea" }');
  await user.clicks("Close", "Partition 0, offset 1");
  await user.sees('{ "item": "cake" }');
  await user.clicks("Close", "Partition 0, offset 2");
  await user.sees("Not decoded:");
});

scenario("JSON keeps its digits, escapes and order", async (user) => {
  await broker.topic("json", [{ value: '{"2":12345678901234567890123, "1":[1.10,1e999,{ }],"2":"a\\", {\\\\"}' }]);
  await user.opens("topics/json");
  await user.clicks("Partition 0, offset 0");
  await user.sees("local time");
  assert.deepEqual(await user.texts("pre"), [
    '{\n  "2": 12345678901234567890123,\n  "1": [\n    1.10,\n    1e999,\n    {}\n  ],\n  "2": "a\\", {\\\\"\n}',
  ]);
});

scenario("sending again keeps every byte", async (user) => {
  const headers = [
    { name: "a", value: null },
    { name: "a", value: { base64: "/wA=" } },
  ];
  const records = [
    { key: "", value: "a\r\nb", headers },
    { key: "two\nlines", value: null },
    { value: `${"long ".repeat(20_000)}finish` },
  ];
  await broker.topic("copies", records);
  for (const offset of records.keys()) {
    await user.opens("topics/copies");
    await user.clicks(`Partition 0, offset ${offset}`, "Send again…", "Send");
    await user.sees(`at offset ${offset + 3}.`);
  }
  const stored = (await broker.messages("copies")).map((it) => [it.key, it.value, it.headers]);
  assert.deepEqual(stored.slice(3), stored.slice(0, 3));
  await user.clicks("Show the message", "Partition 0, offset 5", "Load all");
  await user.sees("long finish");
});

scenario("sending again copies an uncommitted message only on request, with a warning", async (user) => {
  await broker.topic("pending");
  broker.client("produce", "pending", "--transactional-id", "open").stdin.write("unpaid\n");
  await user.opens("topics/pending");
  await user.sees("Messages 1 Size");
  await user.clicks("Include all transactions", "Partition 0, offset 0", "Send again…");
  await user.sees("may belong to an open or aborted transaction");
  await user.page.waitForFunction(() => document.querySelector("textarea")?.value === "unpaid");
  await user.opens("topics/pending/produce?partition=0&offset=0");
  await user.sees("Partition 0 has no committed message at offset 0.");
  assert.equal(await user.page.$eval("textarea", (it) => it.value), "");
});

scenario("a refused message shows its error, and keeps the draft", async (user) => {
  await broker.api("topics", { name: "prices", settings: { "cleanup.policy": "compact" } });
  await user.opens("topics/prices/produce");
  await user.fills({ Value: "450" });
  await user.clicks("Send");
  await user.sees("The record has no key, which a compacted topic requires");
  await user.fills({ Key: "tea" });
  await user.clicks("Send");
  await user.sees("Sent to partition 0 at offset 0.");
  await user.sees("has no key", false);
  assert.equal((await broker.messages("prices"))[0]?.value?.text, "450");
  user.expectedErrors(/400/);
});

scenario("markup in records, group names and client ids stays text", async (user) => {
  const text = `"><img src=x onerror=console.error(1)></td><script>x()</script>/?#%&amp;${"W".repeat(90)}`;
  const staysText = async () => {
    await user.sees(text);
    assert.deepEqual(await user.texts("main img, main script"), []);
  };
  await broker.topic("markup", [{ key: text, value: text, headers: [{ name: text, value: text }] }]);
  broker.client("consume", "markup", "--group", text, "-X", `client.id=${text}`);
  await user.opens("topics/markup");
  await user.fills({ Find: text });
  await user.clicks("Search");
  await user.sees("Found 1 in");
  await user.clicks("Partition 0, offset 0");
  await user.sees("local time");
  assert.deepEqual(await user.texts("dialog :is(pre, dt, dd)"), [text, text, text, text]);
  await staysText();
  await user.inspects("markup");
  await user.clicks("Close", "Groups");
  await user.sees("Create group");
  await user.clicks(text);
  await user.sees("markup: 0");
  await staysText();
  await user.inspects("markup-group");
  await user.clicks("Connections");
  await user.sees("Opened");
  await staysText();
  await user.opens("groups/..");
  await user.sees("A browser cannot put this name into a URL.");
  await user.opens("%zz");
  await user.sees("No such page");
});
