// Records with chosen timestamps.

import assert from "node:assert/strict";
import { once } from "node:events";

/**
 * Writes records whose values are the places of these times, followed by `padding`.
 * @param {import("./broker.js").TestBroker} broker
 * @param {string} topic
 * @param {number[]} times
 */
export async function writeAt(broker, topic, times, padding = "") {
  const producer = broker.client("produce", topic, "--json");
  const lines = times.map((timestamp, at) => `${JSON.stringify({ value: `v${at}${padding}`, timestamp })}\n`);
  producer.stdin.end(lines.join(""));
  assert.deepEqual(await once(producer, "exit"), [0, null]);
}
