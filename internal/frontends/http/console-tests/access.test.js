// Changes of users, permissions, quotas, connections and retained values do what the console says.

import assert from "node:assert/strict";
import { connect } from "node:net";
import { SECURED } from "./support/broker.js";
import { greet } from "./support/client.js";
import { device } from "./support/device.js";
import { setUp } from "./support/user.js";

const SETTINGS = ["durability=os", ...SECURED];
const { broker, scenario } = setUp(...SETTINGS);

scenario("a new password ends the user's connections and its session, with the reason", async (user) => {
  await broker.user("sam", "READ TOPIC mqtt", "ALTER CLUSTER");
  const lamp = await device(broker, "sam", "lamp");
  await user.signsIn("sam", "security");
  await broker.api("users/sam/connections", undefined, "DELETE");
  await user.sees("Your session has ended, because your user was disconnected.");
  await lamp.closed;

  const plug = await device(broker, "sam", "plug");
  await user.signsIn("sam", "security");
  await user.clicks("New password for sam");
  await user.fills({ Password: "new", "Password again": "new" });
  await user.clicks("Save");
  await user.sees("Your session has ended, because your password was changed");
  await plug.closed;
  user.expectedErrors(/401/);
});

scenario("names that would have no effect are refused or questioned", async (user) => {
  await user.signsIn("admin", "security");
  await user.clicks("Add user");
  for (const name of ["*", ".."]) {
    await user.fills({ Name: name, Password: "a", "Password again": "a" });
    await user.clicks("Add");
    await user.sees(name === "*" ? "No user can have the name *" : "No user can have the name . or ..");
  }
  await user.clicks("Cancel");
  await user.opens("security/permissions");
  await user.clicks("Add permission", "READ");
  await user.fills({ User: "*", Effect: "DENY", Name: "orders, payroll" });
  await user.clicks("Add");
  await user.sees("no topic has commas or spaces in its name");
  await user.fills({ User: "samm", Name: "orders" });
  await user.clicks("Add");
  await user.sees("No user with a password has the name samm.");
  await user.fills({ User: "admin" });
  await user.clicks("Add");
  await user.sees("would match no request: no Deny applies to a super user");
  await user.fills({ Effect: "ALLOW", Name: "locks/#" });
  await user.clicks("Add");
  await user.sees("User:admin ALLOW Matches no request: such a name has no wildcards");
  await user.sees("User:samm", false);
  user.expectedErrors(/400/);
});

scenario("a new quota does not replace one that exists", async (user) => {
  await broker.api("quotas", { clients: { user: "shop" }, quotas: { producer_byte_rate: 4096 } }, "PATCH");
  await user.signsIn("admin", "security/quotas");
  await user.clicks("Set quota");
  await user.fills({ "For user": "shop", "Limit in bytes/s": "1" });
  await user.clicks("Save");
  await user.sees("These clients already have a producer_byte_rate of 4096");
  assert.equal((await broker.api("quotas")).items[0].value, 4096);
  user.expectedErrors(/409/);
});

scenario("a user without permissions is not told that there are no groups", async (user) => {
  await broker.user("guest", "READ TOPIC menu");
  await user.signsIn("guest", "groups");
  await user.sees("No groups that you may see");
  await user.clicks("Queues");
  await user.sees("No queues that you may see");
  user.expectedErrors(/403/);
});

scenario("the descriptions of settings have no raw links", async (user) => {
  await user.signsIn("admin", "settings");
  await user.sees("The conditions (docs/reference/conditions.md) that cause no alert");
  await user.sees("](", false);
});

scenario("a device with a clean session is offline after it has left", async (user) => {
  const sensor = await device(broker, "admin", "sensor", true);
  await user.signsIn("admin", "mqtt/device/admin/sensor");
  await user.sees("State Connected");
  await sensor.leave();
  await user.sees("State Offline");
  assert.deepEqual(await user.texts(".notice.error"), []);
  user.expectedErrors(/404/);
});

scenario("a retained value shows its age, and only the value that was shown is deleted", async (user) => {
  const gateway = await device(broker, "admin", "gateway");
  await gateway.retain("$app/state", "stale");
  await user.page.evaluateOnNewDocument("Date.now = ((now) => () => now() + 3 * 86_400_000)(Date.now)");
  await user.signsIn("admin", "mqtt/retained");
  await user.sees("$app/state stale 5 B 1 never 3 d");
  await user.clicks("$app/state");
  await user.sees("Age 3 d");
  await user.clicks("Delete value");
  await gateway.retain("$app/state", "fresh");
  await user.clicks("Delete");
  await user.sees("has got a new retained message meanwhile");
  await user.sees("fresh");
  await user.clicks("Cancel", "Delete value", "Delete");
  await user.sees("This topic has no retained value.");
  assert.deepEqual((await broker.api("mqtt/retained")).items, []);
  user.expectedErrors(/400/);
});

scenario("a removed admin stays removed after a restart", async (user) => {
  await broker.user("chief", "ALTER CLUSTER");
  await user.signsIn("chief", "security");
  await user.clicks("Remove admin", "Remove");
  await user.sees("Super user", false);
  await broker.kill();
  await broker.start(...SETTINGS);
  await user.sees("Your session has ended, for example because the broker has restarted.");
  await assert.rejects(broker.api("broker"), /the user or the password is wrong/);
  user.expectedErrors(/401|ERR_/);
});

scenario("after a restart, an old question closes no other connection", async (user) => {
  await broker.remove();
  await broker.start();
  await greet(connect(broker.kafkaPort, "127.0.0.1"), "old-client");
  const [{ peer }] = (await broker.api("connections")).items;
  await user.opens("connections");
  await user.clicks(`Close ${peer}`);
  await broker.kill();
  await broker.start();
  await greet(connect(broker.kafkaPort, "127.0.0.1"), "new-client");
  await user.clicks("Close connection");
  await user.sees("No open connection has the id");
  assert.equal((await broker.api("connections")).items[0].client_id, "new-client");
  user.expectedErrors(/404|ERR_/);
});
