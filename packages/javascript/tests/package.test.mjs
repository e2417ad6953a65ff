// What the manual's example leaves out. `.ci/check-test-packages` runs this against the installed packages.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { start } from "ottla";

const get = (kafka, path) => fetch(`${kafka.http}/api/v1/${path}`);
const node = (program, env) =>
  spawnSync(process.execPath, ["-e", program], { env: { ...process.env, ...env }, encoding: "utf8", timeout: 60_000 });

test("the command is installed, and passes on its exit code", async (t) => {
  const kafka = await start();
  t.after(kafka.stop);
  const create = () =>
    spawnSync("node_modules/.bin/ottla", ["topic", "create", "orders", "-b", kafka.bootstrap]).status;
  assert.deepEqual([create(), create()], [0, 1]);
  await assert.rejects(kafka.kill(), /faults are off/);
});

test("every fault reaches the broker", async (t) => {
  const kafka = await start({ faults: true, settings: { "node.id": 4 }, args: ["--mqtt"] });
  t.after(kafka.stop);
  assert.match(kafka.mqtt, /^127\.0\.0\.1:/);
  for (const [fault, status] of Object.entries({ kill: 503, restart: 200, freeze: 503, thaw: 200 })) {
    await kafka[fault](4);
    assert.equal((await get(kafka, "topics")).status, status, fault);
  }
  await kafka.fillDisk();
  assert.match(await (await get(kafka, "findings")).text(), /disk/);
  await kafka.freeDisk();
  await assert.rejects(kafka.rebalance("a/b c"), /"a\/b c" has no members/);
  const rule = await kafka.addRule({ request: "Fetch", topic: "orders", partition: 0, delayMs: 7 });
  const [added] = (await (await get(kafka, "faults/rules")).json()).items;
  assert.deepEqual([added.partition, added.delay_ms], [0, 7]);
  await rule.remove();
  await assert.rejects(rule.hits(), /no rule/);
  await kafka.killWithoutTakeover(4);
  assert.equal((await get(kafka, "topics")).status, 503);
});

test("faults work in a test that replaces fetch", async (t) => {
  t.mock.method(globalThis, "fetch", () => assert.fail("fetch was called"));
  const kafka = await start({ faults: true });
  t.after(kafka.stop);
  await kafka.kill();
});

test("errors say what to do", async () => {
  await assert.rejects(start({ settings: { "num.partition": 3 } }), /did you mean num.partitions/);
  const starting = 'require("ottla").start()';
  assert.match(node(starting, { OTTLA_BINARY: "/nowhere/ottla" }).stderr, /\/nowhere\/ottla.*OTTLA_BINARY/);
  const on = (platform) =>
    node(`Object.defineProperty(process, "platform", { value: "${platform}" }); ${starting}`).stderr;
  assert.match(on("win32"), /no binary for win32.*WSL/);
  assert.match(on(process.platform === "linux" ? "darwin" : "linux"), /is missing: install its .tgz file/);
});

test("the package fetches nothing from a registry", () => {
  const manifest = JSON.parse(node('console.log(JSON.stringify(require("ottla/package.json")))').stdout);
  assert.deepEqual({ ...manifest.dependencies, ...manifest.optionalDependencies }, {});
  for (const name in manifest.peerDependencies) assert.ok(manifest.peerDependenciesMeta[name].optional);
});

test("a forgotten broker neither holds up its test nor outlives it", () => {
  const directory = mkdtempSync(join(tmpdir(), "forgotten-"));
  // The broker has the same standard error, so this also waits for its end.
  const ended = node('require("ottla").start().then((kafka) => console.log(kafka.bootstrap))', { TMPDIR: directory });
  assert.match(ended.stdout, /^127\.0\.0\.1:/);
  assert.deepEqual([ended.status, readdirSync(directory)], [0, []]);
  rmdirSync(directory);
});
