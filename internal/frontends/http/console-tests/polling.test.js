// Pages that stay open while the broker changes or goes away.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { orders } from "./support/shop.js";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp();

scenario("polling keeps focus and input, and pauses in a hidden tab", async (user) => {
  await broker.topic("poll-a");
  await user.opens("topics");
  await user.tabsTo("Search topics", "pol-");
  await user.sees("Nothing matches.");
  await user.page.keyboard.press("ArrowLeft");
  await broker.topic("pol-b");
  await user.sees("pol-b");
  await user.page.keyboard.type("l");
  await user.sees("poll-a");

  const windowId = await user.page.windowId();
  await user.page.browser().setWindowBounds(windowId, { windowState: "minimized" });
  await user.page.waitForFunction(() => document.hidden, { polling: 30 });
  let requests = 0;
  user.page.on("request", () => requests++);
  await broker.topic("poll-c");
  await sleep(2300);
  assert.equal(requests, 0);
  await user.page.browser().setWindowBounds(windowId, { windowState: "normal" });
  await user.sees("poll-c");
});

scenario("a row keeps the focus when new data moves it", async (user) => {
  for (const length of [1, 2, 3, 4]) await broker.topic(`rank-${length}`, orders(length));
  await user.opens("topics");
  await user.clicks("Messages");
  await user.sees("(lag) rank-4");
  await user.tabsTo("rank-1", "");
  await broker.api("topics/rank-1/records", { records: orders(9) });
  await user.sees("(lag) rank-1");
  assert.deepEqual(await user.texts(":focus"), ["rank-1"]);
});

scenario("a broker that is gone is reported, and the draft outlasts it", async (user) => {
  await broker.topic("outage");
  await user.opens("topics/outage/produce");
  await user.fills({ Value: "still here" });
  await broker.kill();
  await user.sees("The broker does not answer. This page may be out of date.");
  await user.clicks("Send");
  await user.page.waitForSelector("form [role=alert]");
  await user.inspects("outage");
  await broker.start();
  await user.sees("out of date", false);
  // A click could miss the button, which moves when the last notice goes.
  await user.tabsTo("Send");
  await user.sees("Sent to partition 0");
  assert.equal((await broker.messages("outage"))[0]?.value?.text, "still here");
  // A poll gets 503 while the broker starts.
  user.expectedErrors(/net::ERR_|status of 503/);
});
