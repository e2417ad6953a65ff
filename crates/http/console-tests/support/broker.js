// A real broker on free loopback ports, which serves the console from the source tree.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

const BINARY = process.env.OTTLA ?? join(import.meta.dirname, "../../../../target/debug/ottla");
const env = { OTTLA_CONSOLE_DIR: join(import.meta.dirname, "../../console") };

export class TestBroker {
  url = "http://127.0.0.1:0";
  #kafka = "";
  #data = "";
  /** @type {import("node:child_process").ChildProcess[]} */
  #processes = [];

  /**
   * A second start has the same data and URL.
   * @param {string[]} settings
   */
  async start(...settings) {
    this.#data ||= await mkdtemp(join(tmpdir(), "ottla-console-"));
    const options = [`http.listen=${new URL(this.url).host}`, ...settings].map((it) => `--set=${it}`);
    const broker = this.#spawn("serve", "--data", this.#data, "--listen", "127.0.0.1:0", ...options);
    let log = "";
    broker.stderr.on("data", (text) => {
      log += text;
    });
    for await (const line of createInterface(broker.stdout)) {
      this.#kafka = line.match(/listening on (\S+)/)?.[1] ?? this.#kafka;
      const url = line.match(/console +(http\S+)/)?.[1];
      if (!url) continue;
      this.url = url;
      return;
    }
    assert.fail(`the broker did not start: ${log}`);
  }

  /**
   * Starts a command of `ottla` against this broker.
   * @param {string[]} args
   */
  client(...args) {
    const client = this.#spawn(...args, "--bootstrap", this.#kafka);
    client.stdout.resume();
    client.stderr.resume();
    return client;
  }

  /**
   * Gets JSON, or posts it if there is a body.
   * @param {string} path
   * @param {unknown} [body]
   */
  async api(path, body) {
    const post = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
    const response = await fetch(`${this.url}/api/v1/${path}`, body ? post : {});
    const text = await response.text();
    assert(response.ok, `${path}: ${text}`);
    return JSON.parse(text);
  }

  /**
   * Creates a topic with records.
   * @param {string} name
   * @param {object[]} records
   */
  async topic(name, records = [], partitions = 1) {
    await this.api("topics", { name, partitions });
    if (records.length) await this.api(`topics/${name}/records`, { records });
  }

  /**
   * The first messages of a topic.
   * @param {string} topic
   * @returns {Promise<Message[]>}
   */
  async messages(topic) {
    const response = await fetch(`${this.url}/api/v1/topics/${topic}/records?order=oldest&full=true`);
    const lines = (await response.text()).trim().split("\n");
    return lines.map((line) => JSON.parse(line)).filter((line) => line.type === "record");
  }

  /** Kills the broker and its clients. */
  async kill() {
    await Promise.all(this.#processes.splice(0).map((it) => it.kill("SIGKILL") && once(it, "exit")));
  }

  async remove() {
    await this.kill();
    await rm(this.#data, { recursive: true, force: true });
  }

  /** @param {string[]} args */
  #spawn(...args) {
    const child = spawn(BINARY, args, { env });
    this.#processes.push(child);
    return child;
  }
}
