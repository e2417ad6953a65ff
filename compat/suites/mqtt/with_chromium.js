// The adapter for MQTT.js's browser bundle in Chromium. adapter.py describes the commands. It has no wills and no
// properties. Each origin has one page, which holds its connections.
const { once } = require("node:events");
const http = require("node:http");
const path = require("node:path");
const readline = require("node:readline");
const puppeteer = require("puppeteer-core");

const BUNDLE = path.join(path.dirname(require.resolve("mqtt/package.json")), "dist/mqtt.min.js");

function say(word, fields = {}) {
  console.log([word, ...Object.entries(fields).map((field) => field.join("="))].join("\t"));
}

// Runs in the page, where `mqtt` is the bundle and `report` passes a message to this program.
function defineCommands() {
  const clients = new Map();
  window.commands = {
    async connect({ id, port, version, qos, filters, keep, user, password, ca }) {
      const client = window.mqtt.connect(`${ca ? "wss" : "ws"}://127.0.0.1:${port}/mqtt`, {
        clientId: id,
        protocolVersion: Number(version),
        clean: !keep,
        reconnectPeriod: 0,
        username: user,
        password,
        properties: keep && { sessionExpiryInterval: 600 },
      });
      clients.set(id, client);
      client.on("message", (topic, payload, packet) =>
        window.report({ id, topic, payload: payload.toString(), qos: packet.qos, retain: Number(packet.retain) }),
      );
      await new Promise((resolve, reject) => {
        client.on("connect", resolve).on("error", reject);
        client.on("close", () => reject(new Error("the connection is closed")));
      });
      if (filters) await client.subscribeAsync(filters.split(","), { qos: Number(qos) });
    },

    async publish({ id, topic, qos, payloads, retain }) {
      const options = { qos: Number(qos), retain: Boolean(retain) };
      await Promise.all(payloads.split(",").map((payload) => clients.get(id).publishAsync(topic, payload, options)));
    },

    disconnect: ({ id }) => clients.get(id).endAsync(),
  };
}

async function openPage(browser, origin) {
  const page = await browser.newPage();
  await page.goto(origin);
  await page.addScriptTag({ path: BUNDLE });
  await page.exposeFunction("report", (message) => say("message", message));
  await page.evaluate(defineCommands);
  return page;
}

async function main() {
  const site = http.createServer((_request, response) => response.setHeader("Content-Type", "text/html").end());
  await once(site.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${site.address().port}`;
  // With `pipe`, Chromium ends when this program is killed.
  const browser = await puppeteer.launch({
    executablePath: process.env.CHROMIUM,
    pipe: true,
    // Chromium has no option for a further certificate authority.
    acceptInsecureCerts: true,
    // Chromium's sandbox does not start as root. Names below .test lead to the site above, and no other name resolves.
    args: [
      "--no-sandbox",
      "--no-proxy-server",
      `--host-resolver-rules=MAP *.test ${address}, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`,
    ],
  });
  const pageByOrigin = new Map();
  const pageByClient = new Map();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [word, ...pairs] = line.split("\t");
    const fields = Object.fromEntries(pairs.map((pair) => pair.split(/=(.*)/, 2)));
    try {
      if (word === "connect") {
        const origin = fields.origin ?? `http://${address}`;
        if (!pageByOrigin.has(origin)) pageByOrigin.set(origin, await openPage(browser, origin));
        pageByClient.set(fields.id, pageByOrigin.get(origin));
      }
      await pageByClient.get(fields.id).evaluate((word, fields) => window.commands[word](fields), word, fields);
      say("ok");
    } catch (error) {
      say("error", { text: error.message.replace(/\s+/g, " ") });
    }
  }
  await browser.close();
  process.exit();
}

main();
