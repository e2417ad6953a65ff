// A consumer that uses KafkaJS. trial.py describes the arguments and the output.
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, logLevel: levels } = require("kafkajs");

const [address, groupId, names, ...words] = process.argv.slice(2);
const topics = names.split(",");
const options = Object.fromEntries(words.map((word) => word.split("=")));
const print = (...parts) => process.stdout.write(`${parts.join(" ")}\n`);
const logCreator = () => (entry) => process.stderr.write(`${JSON.stringify(entry.log)}\n`);
const logLevel = process.env.POSITIONS_TRACE ? levels.DEBUG : levels.INFO;
const kafka = new Kafka({ brokers: [address], clientId: options.id, logCreator, logLevel });
const consumer = kafka.consumer({ groupId, metadataMaxAge: options.refresh && Number(options.refresh) });

// The partitions are ready when each broker has answered a fetch.
function reportReadiness() {
  let assignment = {};
  let hasFetched = new Map();
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
    assignment = payload.memberAssignment;
    hasFetched = new Map();
  });
  consumer.on(consumer.events.FETCH_START, ({ payload }) =>
    hasFetched.set(payload.nodeId, hasFetched.get(payload.nodeId)),
  );
  consumer.on(consumer.events.FETCH, ({ payload }) => {
    if (![...hasFetched.set(payload.nodeId, true).values()].every(Boolean)) return;
    for (const [topic, partitions] of Object.entries(assignment)) {
      for (const partition of partitions) print("ready", topic, partition);
    }
    assignment = {};
  });
}

async function consume() {
  reportReadiness();
  consumer.on(consumer.events.CRASH, ({ payload }) => print("error", payload.error));
  await consumer.connect();
  await consumer.subscribe({ topics, fromBeginning: options.reset === "earliest" });
  if (options.slow) await sleep(2000);
  await consumer.run({ autoCommit: !options.commit, eachMessage: async ({ message }) => print("record", message.key) });
}

async function reportEnds() {
  const admin = kafka.admin();
  await admin.connect();
  for (;;) {
    const partitions = await admin.fetchTopicOffsets(topics[0]);
    print("end", partitions.find((it) => it.partition === 0).high);
    await sleep(100);
  }
}

const input = createInterface({ input: process.stdin });
input.on("line", () => {
  consumer.seek({ topic: topics[0], partition: 0, offset: "1000000" });
  print("sought");
});
input.on("close", () => consumer.disconnect().then(() => process.exit(0)));
if (!options.join) consume();
if (options.ends) reportEnds();
