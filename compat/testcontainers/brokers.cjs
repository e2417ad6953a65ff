// Starts the image with Testcontainers for Node. `run` starts this file.
const { execFileSync } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { KafkaContainer } = require("@testcontainers/kafka");
const { RedpandaContainer } = require("@testcontainers/redpanda");
const { Wait } = require("testcontainers");

const TAGS = { KRaft: "8.0.0", ZooKeeper: "7.9.0" };
const SECURE = {
  port: 9096,
  sasl: { mechanism: "SCRAM-SHA-512", user: { name: "app", password: "secret" } },
  keystore: { content: readFileSync("keystore.pfx"), passphrase: "store-secret" },
  truststore: { content: readFileSync("truststore.pfx"), passphrase: "store-secret" },
};

async function check(name, container, port, ...login) {
  // Without a strategy, version 12.2.0 of the Kafka module does not wait for the broker of any image.
  if (container instanceof KafkaContainer) container.withWaitStrategy(Wait.forListeningPorts());
  let log = "";
  container.withLogConsumer((stream) => stream.on("data", (line) => (log += line)));
  try {
    const broker = await container.start();
    const address = `${broker.getHost()}:${broker.getMappedPort(port)}`;
    execFileSync("round-trip", [`Node, ${name}`, address, ...login], { stdio: "inherit" });
    await broker.stop();
  } catch (error) {
    console.log(`FAILED  Node, ${name}: ${error}\n${log}`);
    process.exitCode = 1;
  }
}

async function main() {
  for (const [mode, tag] of Object.entries(TAGS)) {
    const image = `localhost/ottla-kafka:${tag}`;
    await check(mode, new KafkaContainer(image), 9093);
    const secured = new KafkaContainer(image).withSaslSslListener(SECURE);
    await check(`${mode}, withSaslSslListener`, secured, SECURE.port, "SASL_SSL", SECURE.sasl.mechanism);
  }
  await check("Redpanda", new RedpandaContainer("localhost/ottla-kafka"), 9092);
  // The log of a failed container would keep the process alive.
  process.exit();
}

main();
