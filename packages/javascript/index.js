// Runs `ottla serve --temporary`, and calls the routes of its faults. index.d.ts describes the functions.
const { spawn } = require("node:child_process");
// Tests often replace the global fetch, and jsdom has none.
const { request } = require("node:http");
const { createInterface } = require("node:readline");
const { json } = require("node:stream/consumers");
// Tests may replace the global timers with fake ones.
const { clearTimeout, setTimeout } = require("node:timers");
const { findBinary } = require("./binary.js");

/** @import { ChildProcessByStdio } from "node:child_process" */
/** @import { Socket } from "node:net" */
/** @import { Broker, Options } from "./index.d.ts" */
/** @typedef {ChildProcessByStdio<import("node:stream").Writable, import("node:stream").Readable, null>} Child */
/** @typedef {{ bootstrap: string, http: string | null, mqtt: string | null, error?: string }} Addresses */

/** Only a broker that hangs takes this many milliseconds. */
const PATIENCE_MS = 60_000;

/**
 * @param {Options} options
 * @returns {Promise<Broker>}
 */
async function start({ brokers = 1, faults = false, settings = {}, args = [] } = {}) {
  const flags = Object.entries(settings).map(([name, value]) => `--set=${name}=${value}`);
  if (faults) flags.push("--faults");
  // The broker ends when its input closes, so it cannot outlive this process.
  const child = spawn(findBinary(), ["serve", "--temporary", `--brokers=${brokers}`, ...flags, ...args], {
    stdio: ["pipe", "pipe", "inherit"],
    env: { OTTLA_LOG: "warn", ...process.env },
  });
  const ended = new Promise((resolve) => child.on("exit", resolve).on("error", resolve));
  const stop = async () => {
    child.kill("SIGTERM");
    await killIfLate(child, ended);
  };
  const addresses = await killIfLate(child, readAddresses(child)).catch(async (error) => {
    await stop();
    throw error;
  });
  // A test that forgets to stop the broker must still end.
  child.unref();
  for (const pipe of [child.stdin, child.stdout]) /** @type {Socket} */ (pipe).unref();
  const { bootstrap, http, mqtt } = addresses;
  return {
    bootstrap,
    brokers: bootstrap.split(","),
    http: http ?? "",
    mqtt: mqtt ?? "",
    stop,
    [Symbol.asyncDispose]: stop,
    ...faultsAt(faults ? http : null),
  };
}

/**
 * Waits for an event, which killing the process also brings about. The timer keeps this process alive meanwhile.
 * @template T
 * @param {Child} child
 * @param {Promise<T>} event
 */
function killIfLate(child, event) {
  const timer = setTimeout(() => child.kill("SIGKILL"), PATIENCE_MS);
  return event.finally(() => clearTimeout(timer));
}

/**
 * @param {Child} child
 * @returns {Promise<Addresses>}
 */
async function readAddresses(child) {
  /** @type {string} */
  const line = await new Promise((resolve, reject) => {
    child.on("error", (error) =>
      reject(new Error(`cannot run ottla: ${error.message}; OTTLA_BINARY can name another binary`)),
    );
    child.on("close", () => reject(new Error("ottla did not start; its standard error has the reason")));
    createInterface({ input: child.stdout }).once("line", resolve);
  });
  /** @type {Addresses} */
  const addresses = JSON.parse(line);
  if (addresses.error) throw new Error(`ottla did not start: ${addresses.error}`);
  return addresses;
}

/** @param {string | null} url */
function faultsAt(url) {
  /**
   * @param {string} method
   * @param {string} path
   * @param {object} [body]
   */
  async function call(method, path, body) {
    if (!url) throw new Error("faults are off: call start({ faults: true })");
    /** @type {import("node:http").IncomingMessage} */
    const response = await new Promise((resolve, reject) => {
      const options = { method, agent: false, timeout: PATIENCE_MS };
      const sent = request(`${url}/api/v1/faults/${path}`, options, resolve);
      sent.on("timeout", () => sent.destroy(new Error("ottla does not answer")));
      sent.on("error", reject).end(JSON.stringify(body));
    });
    const fields = /** @type {{ id: number, hits: number, error: string }} */ (await json(response));
    if (response.statusCode !== 200) throw new Error(fields.error);
    return fields;
  }
  /** @param {string} path */
  const post = async (path) => void (await call("POST", path));
  return {
    kill: (broker = 0) => post(`brokers/${broker}/kill`),
    killWithoutTakeover: (broker = 0) => post(`brokers/${broker}/kill-without-takeover`),
    restart: (broker = 0) => post(`brokers/${broker}/restart`),
    freeze: (broker = 0) => post(`brokers/${broker}/freeze`),
    thaw: (broker = 0) => post(`brokers/${broker}/thaw`),
    fillDisk: () => post("disk/fill"),
    freeDisk: () => post("disk/free"),
    /** @param {string} group */
    rebalance: (group) => post(`groups/${encodeURIComponent(group)}/rebalance`),
    /** @param {object & { delayMs?: number, count?: number }} rule */
    async addRule({ delayMs, ...rest }) {
      const { id } = await call("POST", "rules", { ...rest, delay_ms: delayMs });
      return {
        hits: async () => (await call("GET", `rules/${id}`)).hits,
        remove: async () => void (await call("DELETE", `rules/${id}`)),
      };
    },
  };
}

exports.start = start;
exports.findBinary = findBinary;
