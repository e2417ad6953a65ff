// The pages for MQTT devices and retained values.

import assert from "node:assert/strict";
import { SECURED } from "./support/broker.js";
import { device } from "./support/device.js";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp("durability=os", ...SECURED);

scenario("devices are found, disconnected and deleted", async (user) => {
  const lamp = await device(broker, "admin", "hall/lamp-7");
  await lamp.subscribe("lamps/7/#");
  await lamp.leave();
  const boiler = await device(broker, "admin", "boiler");
  await boiler.subscribe("heating/+/set");
  await (await device(broker, "admin", "wall-panel")).retain("lamps/7/set", "on");

  await user.signsIn("admin", "mqtt");
  await user.sees("hall/lamp-7 admin Offline");
  await user.inspects("devices");
  await user.tabsTo("Client id or user", "LAMP-7 \n");
  await user.sees("boiler", false);
  await user.tabsTo("hall/lamp-7");
  await user.sees("Backlog 1");
  await user.sees("lamps/7/# 1");
  await user.inspects("device");
  await user.page.goBack();
  await user.sees("hall/lamp-7 admin Offline");
  assert.deepEqual(await user.texts("tbody a"), ["hall/lamp-7"]);
  await user.clicks("hall/lamp-7", "Delete session", "Delete", "boiler", "Disconnect", "Disconnect");
  await user.sees("State Offline");
  await boiler.closed;
  const { items } = await broker.api("mqtt/sessions");
  assert.deepEqual(
    items.map((/** @type {{client_id: string}} */ it) => it.client_id),
    ["boiler", "wall-panel"],
  );
  user.expectedErrors(/404/);
});

scenario("a reader of retained values pages, filters and opens them, but sees no devices", async (user) => {
  const gateway = await device(broker, "admin", "gateway");
  await gateway.retain("boiler/firmware", Uint8Array.of(0, 0xff, 0x7a));
  await gateway.retain("door/label", "<b>front</b>");
  for (let room = 10; room < 65; room++) await gateway.retain(`rooms/${room}/climate`, `{"celsius":${15 + room / 10}}`);
  await broker.user("panel", "READ TOPIC __mqtt_state");

  await user.signsIn("panel", "mqtt");
  await user.sees("User:panel lacks the permission DESCRIBE on CLUSTER");
  await user.clicks("Retained values");
  await user.sees("boiler/firmware hex 00 ff 7a 3 B 1 never");
  await user.sees("door/label <b>front</b>");
  await user.inspects("retained");
  await user.clicks("Next");
  await user.sees("rooms/64/climate");
  await user.fills({ "Topic filter": "rooms/#/x" });
  await user.clicks("Search");
  await user.sees("is not a filter");
  await user.fills({ "Topic filter": "+/20/# " });
  await user.clicks("Search", "rooms/20/climate");
  await user.sees('{ "celsius": 17 }');
  await user.inspects("retained-value");
  await user.page.goBack();
  await user.sees('rooms/20/climate {"celsius":17}');
  assert.deepEqual(await user.texts("tbody a"), ["rooms/20/climate"]);
  user.expectedErrors(/400|403/);
});

scenario("a Deny protects the MQTT topics with its name, also without mqtt:", async (user) => {
  await broker.user("lamp", "WRITE TOPIC mqtt");
  await user.signsIn("admin", "security/permissions?user=lamp");
  for (const [Match, Name] of Object.entries({ LITERAL: "lamp/7/state", PREFIXED: "lamp/8/" })) {
    await user.clicks("Add permission", "WRITE");
    await user.fills({ Effect: "DENY", Match, Name });
    await user.clicks("Add");
    await user.sees("New permission", false);
  }
  for (const number of [7, 8, 9]) {
    const lamp = await device(broker, "lamp", `lamp-${number}`, true);
    // MQTT 3 refuses a message by closing the connection, or by dropping the message.
    await Promise.race([lamp.retain(`lamp/${number}/state`, "on"), lamp.closed]).catch(() => {});
  }
  await user.opens(`mqtt/retained?filter=${encodeURIComponent("lamp/#")}`);
  await user.sees("lamp/9/state");
  assert.deepEqual(await user.texts("tbody a"), ["lamp/9/state"]);

  const asks = (/** @type {string} */ name) => user.opens(`security/check?user=lamp&operation=WRITE&name=${name}`);
  for (const name of ["lamp/7/state", "mqtt:lamp/8/state"]) {
    await asks(name);
    await user.sees(`No: lamp may not WRITE topic ${name} This permission decides:`);
  }
  await asks("lamp/9/state");
  await user.sees("No Deny names this MQTT topic");
  user.expectedErrors(/400/);
});
