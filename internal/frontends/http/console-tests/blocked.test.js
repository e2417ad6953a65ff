// The links between a transaction, the groups that it blocks, and its findings.

import assert from "node:assert/strict";
import { once } from "node:events";
import { cp, mkdtemp, readdir, rm } from "node:fs/promises";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { SECURED } from "./support/broker.js";
import { orders } from "./support/shop.js";
import { setUpWith } from "./support/user.js";

const folder = await mkdtemp(join(tmpdir(), "ottla-console-"));
const data = join(folder, "data");
/** @param {string[]} settings */
const start = (...settings) =>
  broker.serve(["--data", data, "--listen", "127.0.0.1:0"], ["durability=os", ...SECURED, ...settings]);
const { broker, scenario } = setUpWith(/** @returns {Promise<void>} */ () => start());
after(() => rm(folder, { recursive: true, force: true }));

const [INIT_PRODUCER_ID, ADD_OFFSETS_TO_TXN, TXN_OFFSET_COMMIT] = [22, 25, 28];
/** @param {number} value */
const int32 = (value) => [24, 16, 8, 0].map((shift) => (value >> shift) & 0xff);
/** @param {string} value */
const text = (value) => [0, value.length, ...Buffer.from(value)];

/**
 * Leaves a transaction open that has one message.
 * @param {string} id
 * @param {string} topic
 */
async function leaveMessage(id, topic) {
  broker.client("produce", topic, "--transactional-id", id, "-X", "transaction.timeout.ms=600000").stdin.write("a\n");
  await once(broker.client("consume", topic, "-n", "2", "-X", "isolation.level=read_uncommitted"), "exit");
}

/**
 * Leaves a transaction open that has only an offset of a group, in partition 0.
 * @param {string} id
 * @param {string} group
 * @param {string} topic
 */
async function leaveOffset(id, group, topic) {
  const socket = connect(broker.kafkaPort, "127.0.0.1");
  /**
   * @param {number} key
   * @param {number[]} fields Those of version 0, after the transactional id.
   */
  async function call(key, fields) {
    const request = [0, key, 0, 0, ...int32(0), 0, 0, ...text(id), ...fields];
    socket.write(Buffer.from([...int32(request.length), ...request]));
    return /** @type {Buffer} */ ((await once(socket, "data"))[0]);
  }
  const producer = (await call(INIT_PRODUCER_ID, int32(600_000))).subarray(-10);
  await call(ADD_OFFSETS_TO_TXN, [...producer, ...text(group)]);
  const offsets = [...int32(1), ...text(topic), ...[1, 0, 0, 1].flatMap(int32), ...text("")];
  assert.deepEqual(
    [...(await call(TXN_OFFSET_COMMIT, [...text(group), ...producer, ...offsets])).subarray(-2)],
    [0, 0],
  );
  socket.destroy();
}

/**
 * Creates a topic with one message, and a group that has read it.
 * @param {string} topic
 * @param {string} group
 */
async function readTopic(topic, group) {
  await broker.topic(topic, orders(1));
  await once(broker.client("consume", topic, "--group", group, "-n", "1"), "exit");
}

/**
 * Replaces the database of one directory by that of another.
 * @param {string} from
 * @param {string} to
 */
async function copyState(from, to) {
  const names = (await readdir(from)).filter((it) => it.startsWith("state."));
  await Promise.all(names.map((it) => cp(join(from, it), join(to, it))));
}

scenario("the finding for a hanging transaction leads to its abort", async (user) => {
  await broker.topic("stuck", orders(1));
  await broker.kill();
  await copyState(data, folder);
  await start();
  await leaveMessage("lost", "stuck");
  await broker.kill();
  await copyState(folder, data);
  await start();

  await user.signsIn("admin", "");
  await user.sees("An open transaction belongs to no transactional id: stuck-0");
  await user.inspects("hanging-finding");
  await user.clicks("Show blocked partitions");
  await user.sees("stuck Hanging 0 1 1");
  await user.clicks("Abort in stuck, partition 0", "Abort");
  await user.sees("The broker has aborted the hanging transaction in stuck, partition 0.");
  await user.sees("No partition is blocked");
  await user.clicks("Overview");
  await user.sees("All is well.");
});

scenario("a transaction that holds only offsets and its group link to each other", async (user) => {
  await readTopic("mails", "mailer");
  await leaveOffset("copier", "mailer", "mails");
  await broker.user("intern", "DESCRIBE GROUP mailer");
  await user.signsIn("intern", "groups/mailer");
  await user.sees("An open transaction (hidden from you) holds offsets of this group.");
  await user.clicks("Sign out");

  await user.signsIn("admin", "transactions/partitions");
  await user.sees("Transactional id mailer copier");
  await user.inspects("blocked-groups");
  await user.clicks("mailer");
  await user.sees("An open transaction (copier) holds offsets of this group.");
  await user.clicks("copier");
  await user.sees("Epoch");
  await user.sees("Transactional id mailer copier");
  await user.clicks("Abort transaction", "Abort");
  await user.sees("The broker has aborted the transaction of copier.");
  await user.sees("Blocked groups", false);
});

scenario("a finding leads to its transaction, which links to the groups that it holds back", async (user) => {
  await readTopic("orders", "billing");
  await leaveMessage("shop/1", "orders");
  await user.signsIn("admin", "topics");
  // The broker reports a transaction only after five minutes.
  const about = { kind: "transaction", name: "shop/1" };
  const items = [{ severity: "warning", kind: "long_transaction", title: "Long", detail: "Act.", about }];
  await user.pretends({ findings: () => ({ items, folds: {}, disk: null, backup: null }) });
  await user.clicks("Overview", "Open transaction shop/1");
  await user.sees("orders 0 billing");
  await user.clicks("billing");
  await user.sees("An open transaction (shop/1) holds back consumers with read_committed in orders, partition 0.");
  await user.inspects("blocked-group");
  await user.clicks("shop/1");
  await user.sees("orders 0 billing");
});

scenario("the finding for a stuck group names the transaction that holds its offsets", async (user) => {
  await broker.kill();
  await start("alert.group.stuck.ms=1000");
  await broker.topic("bills", orders(3));
  await broker.api("groups/ledger/offsets", { topic: "bills", to: "earliest" });
  await leaveOffset("booking", "ledger", "bills");
  await user.signsIn("admin", "?open=group_stuck");
  await user.sees('the open transaction of producer "booking" holds its offsets');
});
