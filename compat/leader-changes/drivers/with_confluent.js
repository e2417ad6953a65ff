// The producer of confluent-kafka-javascript. ordinary-use/load.py describes the variables.
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka } = require("@confluentinc/kafka-javascript").KafkaJS;

const env = process.env;
const [count, partitions, pause] = [env.COUNT, env.PARTITIONS, env.PAUSE_MS].map(Number);

async function main() {
  const producer = new Kafka().producer({ "bootstrap.servers": env.ADDRESS });
  await producer.connect();
  for (let first = 0; first < count; first += partitions) {
    const message = (_, partition) => ({ partition, value: String(first + partition).padStart(10, "0") });
    const messages = Array.from({ length: partitions }, message);
    await Promise.all([producer.send({ topic: env.TOPIC, messages }), sleep(pause)]);
  }
  await producer.disconnect();
}

main().catch((error) => {
  console.error(String(error));
  process.exit(1);
});
