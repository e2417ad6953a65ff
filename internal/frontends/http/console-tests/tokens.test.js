// The console of a broker whose clients log in with tokens, also behind a proxy that adds one.

import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PASSWORD } from "./support/broker.js";
import { greetWithToken } from "./support/client.js";
import { setUpWith } from "./support/user.js";

const folder = mkdtempSync(join(tmpdir(), "ottla-tokens-"));
process.on("exit", () => rmSync(folder, { recursive: true }));

const ISSUER = "https://login.example";
const { publicKey, privateKey } = generateKeyPairSync("ed25519");
writeFileSync(join(folder, "keys.json"), JSON.stringify({ keys: [publicKey.export({ format: "jwk" })] }));

/** @param {string} sub */
function token(sub) {
  const claims = { sub, iss: ISSUER, iat: 0, exp: Math.floor(Date.now() / 1000) + 3600 };
  const signed = [{ alg: "EdDSA" }, claims]
    .map((it) => Buffer.from(JSON.stringify(it)).toString("base64url"))
    .join(".");
  return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString("base64url")}`;
}

const { broker, scenario } = setUpWith((it) =>
  it.serve(
    ["--data", join(folder, "data"), "--listen", "SASL_PLAINTEXT://127.0.0.1:0"],
    [
      "sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER",
      `sasl.oauthbearer.jwks.endpoint.url=file://${folder}/keys.json`,
      `sasl.oauthbearer.expected.issuer=${ISSUER}`,
      `admin.password=${PASSWORD}`,
      "durability=os",
    ],
  ),
);

/**
 * The status of a request with a user's token.
 * @param {string} name
 * @param {string} path
 */
const statusAs = async (name, path) =>
  (await fetch(`${broker.url}/api/v1/${path}`, { headers: { Authorization: `Bearer ${token(name)}` } })).status;

scenario("a client with a token is listed, gets a permission, and keeps its name", async (user) => {
  await broker.topic("sales");
  const client = await greetWithToken(connect(broker.kafkaPort, "127.0.0.1"), "etl-1", token("pipeline"));
  assert.equal(await statusAs("pipeline", "topics/sales"), 403);
  await user.signsIn("admin", "security/permissions");
  await user.clicks("Add permission", "READ");
  await user.fills({ User: "pipeline", Name: "sales" });
  await user.clicks("Add");
  await user.sees("That is right for a certificate or a token.");
  await user.clicks("Add anyway");
  await user.sees("User:pipeline ALLOW READ topic sales");
  assert.equal(await statusAs("pipeline", "topics/sales"), 200);

  await user.clicks("Users", "Add user");
  await user.fills({ Name: "pipeline", Password: "a", "Password again": "a" });
  await user.clicks("Add");
  await user.sees("may belong to a token or a certificate");
  await user.clicks("Cancel");

  const [{ peer }] = (await broker.api("connections")).items;
  await user.clicks("Connections");
  await user.sees(`etl-1 ${peer} pipeline`);
  await user.clicks(`Close ${peer}`, "Close connection");
  await client.closed;
  user.expectedErrors(/409/);
});

scenario("a token that a proxy adds neither hides the login page nor replaces the user", async (user) => {
  await broker.topic("salaries");
  assert.equal(await statusAs("proxy", "broker"), 200);
  await user.page.setExtraHTTPHeaders({ Authorization: `Bearer ${token("proxy")}` });
  await user.signsIn("admin", "topics");
  await user.sees("salaries");
  await user.clicks("Sign out");
  await user.page.reload();
  await user.sees("Use your name and password");
  user.expectedErrors(/401/);
});
