// A Kafka client that only says its name or logs in, and then stays connected.

import assert from "node:assert/strict";
import { once } from "node:events";

/**
 * Sends ApiVersions, and waits for the answer.
 * @param {import("node:net").Socket} socket
 * @param {string} clientId
 */
export async function greet(socket, clientId) {
  // The broker may reset the connection when a test ends.
  socket.unref().on("error", () => {});
  const closed = new Promise((resolve) => socket.on("close", resolve));
  await request(socket, [18, 0], clientId, Buffer.of());
  return { closed };
}

/**
 * Logs in with OAUTHBEARER, and then greets.
 * @param {import("node:net").Socket} socket
 * @param {string} clientId
 * @param {string} token
 */
export async function greetWithToken(socket, clientId, token) {
  const mechanism = Buffer.from("\0\x0bOAUTHBEARER");
  assert.equal((await request(socket, [17, 1], clientId, mechanism)).readInt16BE(8), 0);
  const login = sized(Buffer.from(`n,,\x01auth=Bearer ${token}\x01\x01`));
  assert.equal((await request(socket, [36, 0], clientId, login)).readInt16BE(8), 0);
  return greet(socket, clientId);
}

/**
 * Returns the start of the answer.
 * @param {import("node:net").Socket} socket
 * @param {[number, number]} api Its key and its version.
 * @param {string} clientId
 * @param {Buffer} body
 * @returns {Promise<Buffer>}
 */
async function request(socket, [key, version], clientId, body) {
  const header = Buffer.from([0, key, 0, version, 0, 0, 0, 1, 0, clientId.length, ...Buffer.from(clientId)]);
  socket.write(sized(Buffer.concat([header, body])));
  return (await once(socket, "data"))[0];
}

/** @param {Buffer} bytes */
const sized = (bytes) => Buffer.concat([Buffer.of(0, 0, bytes.length >> 8, bytes.length), bytes]);
