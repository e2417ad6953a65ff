// A member of a share group in partition 0 of one topic. It speaks just enough of Kafka's protocol, with short names.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";

const [HEARTBEAT, FETCH] = [76, 78];
const REJECT = 3;

/** @param {number} value */
const int32 = (value) => [24, 16, 8, 0].map((shift) => (value >> shift) & 0xff);
/** @param {string} value */
const text = (value) => [value.length + 1, ...Buffer.from(value)];

/**
 * Joins, and takes the messages of the topic.
 * @param {import("./broker.js").TestBroker} broker
 * @param {string} group
 * @param {string} topic
 */
export async function worker(broker, group, topic) {
  const socket = connect(broker.kafkaPort, "127.0.0.1");
  socket.unref();
  /**
   * @param {number} key
   * @param {number[]} fields Those after the ids of the group and the member.
   */
  async function call(key, fields) {
    const request = [0, key, 0, 1, ...int32(0), 0, 0, 0, ...text(group), ...text("worker"), ...fields, 0];
    socket.write(Buffer.from([...int32(request.length), ...request]));
    let response = Buffer.alloc(0);
    while (response.length < 4 || response.length < 4 + response.readInt32BE()) {
      const bytes = socket.read();
      if (bytes) response = Buffer.concat([response, bytes]);
      else await once(socket, "readable");
    }
    assert.equal(response.readInt16BE(13), 0);
    return response;
  }
  /** @param {number} epoch */
  const heartbeat = (epoch) => call(HEARTBEAT, [...int32(epoch), 0, 2, ...text(topic)]);
  // One partition and three empty lists of tags follow the topic's id.
  const id = (await heartbeat(0)).subarray(-24, -8);
  let epoch = 0;
  /**
   * @param {number} records
   * @param {number[]} acknowledgements
   */
  function fetch(records, acknowledgements) {
    const limits = [epoch++, records && 10_000, 1, 1 << 20, records, records].flatMap(int32);
    return call(FETCH, [...limits, 2, ...id, 2, ...int32(0), ...acknowledgements, 0, 0, 1]);
  }
  await fetch(500, [1]);
  return {
    /** @param {number} offset */
    reject: (offset) => fetch(0, [2, ...[0, offset, 0, offset].flatMap(int32), 2, REJECT, 0]),
    leave: () => heartbeat(-1).then(() => socket.destroy()),
  };
}
