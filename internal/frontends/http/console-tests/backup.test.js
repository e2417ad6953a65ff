// The overview of a broker with a continuous backup.

import { mkdtempSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setUp } from "./support/user.js";

const parent = mkdtempSync(join(tmpdir(), "ottla-backup-"));
const folder = mkdtempSync(join(parent, "bucket-"));
process.on("exit", () => rmSync(parent, { recursive: true }));
const { broker, scenario } = setUp(`bucket.url=file://${folder}`, "bucket.interval.ms=100");

scenario("the overview shows the age of the copy", async (user) => {
  await user.opens("");
  await user.sees("Copy in the bucket Up to date");
  renameSync(folder, join(parent, "away"));
  await broker.topic("orders");
  await user.sees("s behind Last copy");
});
