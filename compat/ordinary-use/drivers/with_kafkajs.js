// The driver for KafkaJS. load.py describes its variables and its output.
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { AssignerProtocol, CompressionCodecs, CompressionTypes, Kafka, Partitioners, logLevel } = require("kafkajs");

const env = process.env;
const [count, size, partitions, producers] = [env.COUNT, env.SIZE, env.PARTITIONS, env.PRODUCERS].map(Number);
const topic = env.TOPIC;
const pool = readFileSync(env.POOL);
// The length of the number at the start of each value.
const DIGITS = 10;

// KafkaJS has only gzip. The other codecs are add-ons.
const codecs = {
  none: [CompressionTypes.None],
  gzip: [CompressionTypes.GZIP],
  snappy: [CompressionTypes.Snappy, () => require("kafkajs-snappy")],
  lz4: [CompressionTypes.LZ4, () => new (require("kafkajs-lz4"))().codec],
};
const [compression, addOn] = codecs[env.CODEC];
if (addOn) CompressionCodecs[compression] = addOn();

const kafka = new Kafka({
  brokers: [env.ADDRESS],
  ssl: env.CA ? { ca: readFileSync(env.CA) } : undefined,
  logLevel: logLevel.WARN,
  logCreator: () => (entry) => console.error(entry.log.message, entry.log.error ?? ""),
});

function value(number) {
  const start = (number * size) % (pool.length - size);
  return Buffer.concat([
    Buffer.from(String(number).padStart(DIGITS, "0")),
    pool.subarray(start, start + size - DIGITS),
  ]);
}

// KafkaJS leaves batching to the program. A call has at most 1,000 records, 8 MB, and 500 KB or one record per partition.
async function produce(producer, index) {
  const records = env.PAUSE_MS ? partitions : 1000;
  const step = Math.min(records, Math.floor(8e6 / size), partitions * Math.max(1, Math.floor(5e5 / size)));
  const end = Math.floor(((index + 1) * count) / producers);
  let pause;
  for (let first = Math.floor((index * count) / producers); first < end; first += step) {
    const numbers = Array.from({ length: Math.min(step, end - first) }, (_, i) => first + i);
    const messages = numbers.map((number) => ({ partition: number % partitions, value: value(number) }));
    // The pause overlaps the call, so a slow call is followed by the next one at once.
    await pause;
    if (env.PAUSE_MS) pause = sleep(Number(env.PAUSE_MS));
    await producer.send({ topic, compression, messages });
  }
  await producer.disconnect();
}

// KafkaJS reads only in groups. So each reader is alone in its group, and assigns itself its partitions.
function assigner(assigned) {
  const [name, version] = ["fixed", 0];
  const memberAssignment = AssignerProtocol.MemberAssignment.encode({ version, assignment: { [topic]: assigned } });
  return () => ({
    name,
    version,
    assign: async ({ members }) => members.map(({ memberId }) => ({ memberId, memberAssignment })),
    protocol: ({ topics }) => ({ name, metadata: AssignerProtocol.MemberMetadata.encode({ version, topics }) }),
  });
}

function report(reader, { partition, messages }) {
  const lines = messages.map((message) => {
    const number = Number(message.value.toString("ascii", 0, DIGITS));
    if (!message.value.equals(value(number))) fail(`record ${number} is damaged`);
    return `${reader} ${partition} ${number}\n`;
  });
  process.stdout.write(lines.join(""));
}

function fail(error) {
  console.error(String(error));
  process.exit(1);
}

// The clients connect one after the other. All share one thread, and a connection has only a second to be established.
async function main() {
  const clients = [];
  if (env.ACTION === "produce") {
    for (let i = 0; i < producers; i++) {
      clients.push(kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner }));
      await clients[i].connect();
    }
    await Promise.all(clients.map(produce));
    return;
  }
  for (const [reader, list] of env.READERS.split(";").entries()) {
    const partitionAssigners = [assigner(list.split(",").map(Number))];
    const consumer = kafka.consumer({ groupId: `reader-${reader}`, partitionAssigners });
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || fail(payload.error));
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: true });
    clients.push(consumer);
  }
  await Promise.all(clients.map((it, reader) => it.run({ eachBatch: async ({ batch }) => report(reader, batch) })));
  console.log("ready");
}

main().catch(fail);
