// Signing in and out, and the pages for users, permissions and quotas.

import assert from "node:assert/strict";
import { PASSWORD, SECURED } from "./support/broker.js";
import { setUp } from "./support/user.js";

const { broker, scenario } = setUp("durability=os", ...SECURED);

scenario("signing in keeps the URL, and signing out leaves nothing behind", async (user) => {
  await broker.topic("salaries");
  await user.opens("topics");
  await user.tabsTo("User", "admin");
  await user.tabsTo("Password", "wrong\n");
  await user.sees("The user or the password is wrong");
  await user.inspects("login");
  await user.fills({ Password: PASSWORD });
  await user.page.keyboard.press("Enter");
  await user.sees("salaries");
  await user.page.reload();
  await user.sees("salaries");
  assert.equal(await user.page.evaluate("document.cookie"), "");
  await user.tabsTo("Sign out");
  await user.sees("Sign in");
  await user.sees("salaries", false);
  assert.equal(
    await user.page.evaluate("fetch('api/v1/topics', {headers: {'Ottla-Console': '1'}}).then((it) => it.status)"),
    401,
  );
  user.expectedErrors(/401/);
});

scenario("an administrator gives a new user access, and checks it", async (user) => {
  await broker.user("billing", "READ TOPIC payments", "READ GROUP billing", "WRITE TRANSACTIONAL_ID billing-*");
  await broker.user("<b>grafana</b>", "DESCRIBE CLUSTER");
  await user.signsIn("admin", "security");
  await user.clicks("Add user");
  await user.fills({ Name: "shop", Password: "one", "Password again": "two" });
  await user.clicks("Add");
  await user.sees("The two passwords differ.");
  await user.fills({ "Password again": "one" });
  await user.clicks("Add");
  await user.sees("<b>grafana</b> Permissions · Check");
  await user.sees("shop Permissions");
  await user.inspects("users");
  await user.clicks("Permissions of shop", "Add permission", "READ", "WRITE");
  await user.fills({ Match: "PREFIXED", Name: "shop-" });
  await user.inspects("add-permission");
  await user.clicks("Add");
  await user.sees("User:shop ALLOW WRITE topics that start with shop- any");
  await user.sees("User:billing", false);
  await user.clicks("Add permission", "ALL");
  await user.fills({ User: "*", Effect: "DENY", Name: "shop-cards" });
  await user.clicks("Add");
  await user.sees("New permission", false);
  await user.clicks("Show all");
  await user.sees("User:* DENY ALL topic shop-cards any");
  await user.inspects("permissions");

  await user.clicks("May this user…?");
  await user.tabsTo("User", "shop");
  await user.tabsTo("Name", "shop-cards\n");
  await user.sees("No: shop may not READ topic shop-cards This permission decides:");
  await user.sees("User:* DENY ALL");
  await user.inspects("check");
  await user.fills({ Name: "shop-orders" });
  await user.clicks("Check");
  await user.sees("Yes: shop may READ topic shop-orders");
  await user.fills({ Resource: "CLUSTER" });
  await user.clicks("Check");
  await user.sees("No: shop may not DESCRIBE the cluster No permission allows it.");
  await user.page.goBack();
  await user.sees("Yes: shop may READ topic shop-orders");
  assert.equal(await user.page.$eval("input[name=name]", (it) => it.value), "shop-orders");

  await user.clicks("Permissions", "Remove READ of User:shop on shop-", "Remove");
  await user.sees("User:shop ALLOW READ", false);
  assert.equal((await broker.api("permissions?principal=User:shop")).total, 1);
  await user.clicks("Users", "New password for shop");
  await user.fills({ Password: "three", "Password again": "three" });
  await user.sees("This closes the user's connections");
  await user.clicks("Keep clients connected, for a rotation");
  await user.sees("This signs the user out of the console.");
  await user.clicks("Save");
  await user.sees("Password again", false);
  const headers = { Authorization: `Basic ${btoa("shop:three")}` };
  assert.equal((await fetch(`${broker.url}/api/v1/broker`, { headers })).status, 200);
  await user.clicks("Remove shop", "Remove");
  await user.sees("shop Permissions", false);
  assert.equal((await broker.api("permissions?principal=User:shop")).total, 0);
});

scenario("quotas are set, changed and removed", async (user) => {
  await broker.api("quotas", { clients: { ip: "127.0.0.9" }, quotas: { connection_creation_rate: 20 } }, "PATCH");
  await user.signsIn("admin", "security/quotas");
  await user.clicks("Set quota");
  await user.fills({ "For user": "shop", "For client id": "*", "Limit in bytes/s": "1048576" });
  await user.inspects("set-quota");
  await user.clicks("Save");
  await user.sees("user shop, each client id Produce producer_byte_rate 1 MiB/s");
  await user.inspects("quotas");
  await user.clicks("Edit producer_byte_rate of user shop, each client id");
  await user.fills({ "Limit in bytes/s": "2 KiB/s" });
  await user.clicks("Save");
  await user.sees("producer_byte_rate 2 KiB/s");
  await user.clicks("Remove connection_creation_rate of IP address 127.0.0.9", "Remove");
  await user.sees("20 connections/s", false);
  assert.deepEqual((await broker.api("quotas")).items, [
    { clients: { user: "shop", default_client_id: true }, quota: "producer_byte_rate", value: 2048 },
  ]);
});

scenario("a user with few permissions learns which one is missing, until the session is ended", async (user) => {
  await broker.user("intern", "READ TOPIC orders");
  await user.signsIn("intern", "security/quotas");
  await user.sees("User:intern lacks the permission DESCRIBE_CONFIGS on CLUSTER");
  for (const view of ["users", "permissions", "check?user=admin&name=orders"]) {
    await user.opens(`security/${view}`);
    await user.page.waitForSelector(`[aria-current=page][href$=${view.split("?")[0]}]`);
    await user.sees("User:intern lacks the permission DESCRIBE on CLUSTER");
  }
  await broker.api("users/intern/connections", undefined, "DELETE");
  await user.sees("Sign in");
  user.expectedErrors(/401|403/);
});

scenario("a reader of one topic can open every page, and sees no other topic", async (user) => {
  await broker.topic("menu", [{ value: "green tea" }]);
  await broker.topic("secrets", [{ value: "recipe" }]);
  await broker.user("guest", "READ TOPIC menu");
  await user.signsIn("guest", "topics/menu");
  await user.sees("green tea");
  const tabs = ["partitions", "analysis", "history", "settings"].map((it) => `topics/menu/${it}`);
  for (const route of [...tabs, "topics", "groups", "schemas", "connections", "memory", "settings", ""]) {
    await user.opens(route);
    await user.page.waitForSelector(`[aria-current=page][href="#/${route}"]`);
    await user.sees("Loading…", false);
    await user.sees("secrets", false);
  }
  await user.inspects("overview-reader");
  user.expectedErrors(/403/);
});

scenario("a page offers only the actions that its user may do", async (user) => {
  await broker.topic("tickets", [{ value: "no tea" }]);
  await broker.user("clerk", "WRITE TOPIC tickets");
  await user.signsIn("clerk", "topics/tickets/partitions");
  await user.sees("Produce");
  for (const action of ["Delete topic", "Empty topic", "Add partitions"]) await user.sees(action, false);
  user.expectedErrors(/403/);
});

scenario("the forms mend or refuse names that would never match", async (user) => {
  await user.signsIn("admin", "security/permissions");
  await user.clicks("Add permission");
  await user.fills({ User: " User:zoe ", Name: "ord*" });
  await user.clicks("READ", "Add");
  await user.sees("A star works only alone");
  await user.fills({ Name: " orders " });
  await user.clicks("Add", "Add anyway");
  await user.sees("User:zoe ALLOW");
  assert.equal((await broker.api("permissions?principal=User:zoe")).items[0].name, "orders");
  await user.clicks("Quotas", "Set quota");
  await user.fills({ "For user": "shop-*", "Limit in bytes/s": "1000" });
  await user.clicks("Save");
  await user.sees('A quota for "shop-*" would match nobody');
  await user.fills({ "For user": "User:zoe " });
  await user.clicks("Save");
  await user.sees("user zoe");
  await user.clicks("Users", "Add user");
  await user.fills({ Name: "ANONYMOUS", Password: "a", "Password again": "a" });
  await user.clicks("Add");
  await user.sees("it stands for clients without a login");
  user.expectedErrors(/400/);
});

scenario("the note on a permission that matches nothing wraps", async (user) => {
  const rule = { principal: "User:vague", operation: "READ", resource_type: "TOPIC", name: "lamps/#" };
  await broker.api("permissions", { permissions: [rule] });
  await user.signsIn("admin", "security/permissions?user=vague");
  await user.sees("Matches no request");
  assert.equal(await user.page.$eval("td p", (it) => getComputedStyle(it).whiteSpace), "normal");
  await user.inspects("permission-note");
});

scenario("a new password for oneself has a warning", async (user) => {
  await broker.user("boss", "ALTER CLUSTER");
  await user.signsIn("boss", "security");
  await user.clicks("New password for admin");
  await user.sees("Password again");
  await user.sees("This is your own user", false);
  await user.clicks("Cancel", "New password for boss");
  await user.sees("This is your own user. You will have to sign in again");
  await user.fills({ Password: "new", "Password again": "new" });
  await user.clicks("Save");
  await user.sees("Use your name and password");
  user.expectedErrors(/401|403/);
});
