// Patterns, filters, decodings, last values, downloads and analyses.

import assert from "node:assert/strict";
import { orders } from "./support/shop.js";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp();

scenario("a search finds and marks what the page shows", async (user) => {
  const value = `{"note":"${"é😀".repeat(200)}","name":"M\\u00fcller","status":"FAILED","amount":12}`;
  await broker.topic("payments", [...orders(20), { key: "p1", value }]);
  await user.opens("topics/payments");
  await user.fills({ Find: "müller" });
  await user.clicks("Search");
  await user.sees("Found 1 in 21");
  assert.deepEqual(await user.texts("td mark"), ["Müller"]);
  await user.clicks("Filter and decode");
  await user.fills({ Find: '"status": "F\\w+"', As: "regex", Filter: "value.amount > 10" });
  await user.clicks("Search");
  await user.page.waitForFunction(() => document.querySelector("mark")?.textContent === '"status": "FAILED"');
  await user.inspects("search");
  await user.tabsTo("Partition 0, offset 20");
  await user.sees('"name": "Müller"');
  await user.inspects("search-message");
  await user.page.reload();
  await user.sees("local time");
  await user.clicks("Close");
  await user.page.waitForSelector("a[download]");
  const files = await user.page.$$eval("a[download]", (links) =>
    Promise.all(links.map(async (it) => (await fetch(it.href)).text())),
  );
  assert.equal(JSON.parse(files[0] ?? "").value, value);
  assert.match(files[1] ?? "", /^partition,offset,timestamp,key,value,headers,time\r\n0,20,\d+,"p1",.*\r\n$/);
  await user.fills({ Filter: "status == 1" });
  await user.clicks("Search");
  await user.sees("write value.status");
  await user.fills({ Filter: "value.customer == C-42" });
  await user.clicks("Search");
  await user.sees("a string needs single quotes, as in 'C-42'");
  user.expectedErrors(/400/);
});

scenario("the last value of a key is decoded, and a topic is analysed", async (user) => {
  /** @param {number} stock The record of the key 7, with {"stock": stock} in MessagePack. */
  const record = (stock) => ({
    key: { base64: "AAAABw==" },
    value: { base64: Buffer.from([0x81, 0xa5, ...Buffer.from("stock"), stock]).toString("base64") },
  });
  await broker.topic("stock", [record(1), record(2), record(3), { key: { base64: "AAAACA==" }, value: null }], 12);
  await user.opens("topics/stock");
  await user.clicks("Filter and decode");
  await user.fills({ Find: "7", As: "last", "Keys as": "int", "Values as": "msgpack" });
  await user.clicks("Search");
  await user.sees('7 {"stock": 3}');
  await user.sees("Found 1 in");
  await user.fills({ Find: "9" });
  await user.clicks("Search");
  await user.sees("No message has this key");
  await user.clicks("Analysis");
  await user.sees("Different keys 2 Without a key 0 Tombstones 1");
  await user.fills({ "Keys as": "int" });
  await user.sees("7 3 75.0 %");
  await user.inspects("analysis");
});

scenario("a key is sought with its spaces, and then without them", async (user) => {
  await broker.topic("spaces", [
    { key: "a ", value: "with a space" },
    { key: "a", value: "another key" },
    { key: "b", value: "without one" },
  ]);
  await user.opens("topics/spaces/messages?mode=last&text=a%20");
  await user.sees("with a space");
  await user.fills({ Find: "b " });
  await user.clicks("Search");
  await user.sees("without one");
});

scenario("a search says what an open transaction hides", async (user) => {
  await broker.topic("hidden");
  broker.client("produce", "hidden", "--transactional-id", "open").stdin.write("unpaid\n");
  await user.opens("topics/hidden/history");
  await user.sees("Messages 1 Size");
  await user.clicks("Messages");
  await user.sees("open transactions hide up to 1 of the newest records");
  await user.clicks("Include them");
  await user.sees("pending unpaid");
});

scenario("each row shows its match or says where it is, and Back closes a message", async (user) => {
  const near = `{"a": "${"x".repeat(60)}", "b": "needle"}`;
  const far = JSON.stringify({ list: Array.from({ length: 110_000 }, () => ({ n: 1 })), b: "needle" });
  const headers = [{ name: "h", value: "needle" }];
  await broker.topic("rows", [{ value: near }, { value: "v", headers }, { value: far }, { value: { base64: "AP8Q" } }]);
  await user.opens("topics/rows/messages?text=needle");
  await user.sees(near);
  await user.sees("match in a header v");
  await user.sees("match beyond the preview");
  await user.clicks("Partition 0, offset 2", "Load all");
  await user.sees("too long to format");
  assert(await (await user.page.$("dialog mark"))?.isIntersectingViewport());
  await user.page.goBack();
  await user.sees("local time", false);
  await user.sees("Found 3 in 4");
  await user.opens("topics/rows/messages?text=00+ff&value_as=hex");
  await user.sees("Found 1 in 4");
  await user.opens("topics/rows/messages?text=(&mode=regex");
  await user.sees("unclosed group");
  await user.sees("Continue", false);
  await user.opens("topics/rows/nonsense");
  await user.sees("No such tab");
  user.expectedErrors(/400/);
});

scenario("the last page keeps the focus, and counts each message once", async (user) => {
  await broker.topic("pages", orders(90), 6);
  await user.opens("topics/pages/messages?filter=value");
  await user.tabsTo("Load more");
  await user.sees("Reached the end. Found 90 in 90 messages");
  assert.deepEqual(await user.texts(":focus"), ["Reached the end."]);
});

scenario("the user chooses how to read an ambiguous Protobuf record", async (user) => {
  const schema = `syntax = "proto3";
    message A { map<bool, bool> m = 1; message In { int32 in = 1; } message Out { int32 out = 1; } }`;
  const { id } = await broker.api("../../registry/subjects/bank-value/versions", { schemaType: "PROTOBUF", schema });
  await broker.topic("bank", [{ value: String.fromCharCode(0, 0, 0, 0, id, 4, 0, 2, 8, 5) }]);
  await user.opens("topics/bank");
  await user.sees('PROTOBUF ambiguous {"out": 5}');
  await user.sees("A.In if Python or Go did");
  await user.clicks("Filter and decode");
  await user.fills({ "Protobuf as": "python" });
  await user.clicks("Search");
  await user.sees('PROTOBUF {"in": 5}');
});
