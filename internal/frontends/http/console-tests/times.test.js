// The times of a search, and the downloads that the browser saves.

import assert from "node:assert/strict";
import { mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { writeAt } from "./support/times.js";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp("durability=os", "log.retention.ms=-1");
const folder = await mkdtemp(join(tmpdir(), "ottla-downloads-"));
after(() => rm(folder, { recursive: true }));

/** @param {string[]} times */
const ms = (...times) => times.map(Date.parse);

/**
 * Lets the browser save files. The result clicks a link, and gives the text of its file.
 * @param {Parameters<Parameters<typeof scenario>[1]>[0]} user
 */
async function downloader(user) {
  const session = await user.page.browser().target().createCDPSession();
  await session.send("Browser.setDownloadBehavior", {
    behavior: "allowAndName",
    downloadPath: folder,
    eventsEnabled: true,
  });
  return async (/** @type {string} */ format) => {
    /** @type {Promise<string>} */
    const saved = new Promise((resolve) => {
      session.on("Browser.downloadProgress", (it) => it.state === "completed" && resolve(join(folder, it.guid)));
    });
    await user.clicks(`Download all matches as ${format}`);
    const text = await readFile(await saved, "utf8");
    await rm(await saved);
    await user.sees("Downloading…", false);
    return text;
  };
}

scenario("dates without times are whole days, also in a download", async (user) => {
  await broker.topic("days");
  const times = [
    "2026-03-01T22:59:59.999Z",
    "2026-03-01T23:00:00.000Z",
    "2026-03-03T22:59:59.999Z",
    "2026-03-03T23:00:00.000Z",
  ];
  await writeAt(broker, "days", ms(...times));
  const download = await downloader(user);
  await user.page.emulateTimezone("Europe/Berlin");
  await user.opens("topics/days");
  await user.sees("Found 4 messages");
  await user.fills({ From: "2026-03-02", To: "2026-03-03" });
  const rows = (await download("CSV")).trim().split("\r\n");
  assert.deepEqual(
    rows.map((it) => it.split(",").at(-1)),
    ["time", times[1], times[2]],
  );
  await user.clicks("Search");
  await user.sees("Found 2 messages");
  await user.page.reload();
  await user.sees("Found 2 messages");
  const fields = await user.page.$$eval("input:is([type=date], [type=time])", (all) => all.map((it) => it.value));
  assert.deepEqual(fields, ["2026-03-02", "", "2026-03-03", ""]);
});

scenario("a download passes the form's checks, and shows its errors", async (user) => {
  await broker.topic("faults", [{ value: "{broken" }, { value: '{"a": 1}' }]);
  const download = await downloader(user);
  await user.opens("topics/faults");
  await user.sees("Found 2 messages");
  await user.tabsTo("From", "03");
  await user.clicks("Download all matches as CSV");
  await user.page.waitForSelector("[name=since]:invalid:focus");

  await user.page.reload();
  await user.clicks("Filter and decode");
  await user.fills({ Filter: "a == 1" });
  await user.clicks("Download all matches as CSV");
  await user.sees('Download of faults.csv: A record has no field "a"');
  assert.deepEqual(await readdir(folder), []);

  await user.fills({ Filter: "value.a == 1" });
  for (const [format, name] of Object.entries({ CSV: "faults.csv", "JSON Lines": "faults.jsonl" })) {
    assert.match(await download(format), /a\W+: 1/);
    await user.sees(`Download of ${name}: The file is incomplete: the filter skipped 1 record`);
  }
  user.expectedErrors(/400/);
});

scenario("a search covers both passes of the hour that autumn repeats", async (user) => {
  await broker.topic("autumn");
  await writeAt(
    broker,
    "autumn",
    ms("2026-10-24T23:59Z", "2026-10-25T00:30Z", "2026-10-25T01:30Z", "2026-10-25T02:00Z"),
  );
  await user.page.emulateTimezone("Europe/Berlin");
  await user.opens("topics/autumn");
  await user.fills({ From: "2026-10-25", "From time": "02:00:00", To: "2026-10-25", "To time": "02:59:59" });
  await user.clicks("Search");
  await user.sees("Found 2 messages");
  assert.deepEqual(await user.texts("td:nth-child(3)"), ["2", "1"]);
  await user.fills({ "From time": "", "To time": "01:59:59" });
  await user.clicks("Search");
  await user.sees("Found 1 message");
});

scenario("the newest first include a late record with an old timestamp", async (user) => {
  await broker.api("topics", { name: "late", settings: { "segment.bytes": "1MiB" } });
  const days = ["02", "03", "04", "05", "06", "07"].map((it) => `2026-03-${it}T12:00Z`);
  await writeAt(broker, "late", ms("2026-03-01T12:00Z", ...days), "x".repeat(600_000));
  await writeAt(broker, "late", ms("2026-03-01T13:00Z"));
  // A start moves the write-ahead log into segments.
  await broker.kill();
  await broker.start("durability=os", "log.retention.ms=-1");
  await user.page.emulateTimezone("UTC");
  await user.opens(`topics/late/messages?until=${Date.parse("2026-03-01T23:59:59.999Z")}`);
  await user.sees("Reached the end. Found 2 messages");
  assert.deepEqual(await user.texts("td:nth-child(3)"), ["7", "0"]);
  await user.sees("Warning", false);
});
