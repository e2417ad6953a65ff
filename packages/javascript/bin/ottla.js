#!/usr/bin/env node
// The `ottla` command: runs the binary with this process's streams and signals, and ends as it does.
const { spawn } = require("node:child_process");
const { constants } = require("node:os");
const { findBinary } = require("../binary.js");

/** @param {unknown} error */
function fail(error) {
  console.error(`ottla: ${error instanceof Error ? error.message : error}`);
  process.exit(1);
}

try {
  const child = spawn(findBinary(), process.argv.slice(2), { stdio: "inherit" });
  for (const signal of /** @type {const} */ (["SIGINT", "SIGTERM", "SIGHUP"]))
    process.on(signal, () => child.kill(signal));
  child.on("error", fail);
  child.on("exit", (code, signal) => process.exit(signal ? 128 + constants.signals[signal] : (code ?? 1)));
} catch (error) {
  fail(error);
}
