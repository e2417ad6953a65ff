// The serializers of two libraries for JavaScript, with kafkajs as their client. The first argument is "confluent" or
// "kafkajs", and exchange.py describes the others.
const { readFileSync } = require("node:fs");
const { CompressionTypes, Kafka, logLevel } = require("kafkajs");

const [library, action, broker, url, topic, format, ...rest] = process.argv.slice(2);
const [extension, name] = {
  AVRO: ["avsc", "shop.Customer"],
  PROTOBUF: ["proto", "customer.proto"],
  JSON: ["json", "customer.json"],
}[format];
const [customer, order] = ["customer", "order"].map((file) => readFileSync(`${file}.${extension}`, "utf8"));
const references = [{ name, subject: name, version: 1 }];
const kafka = new Kafka({ brokers: [broker], logLevel: logLevel.NOTHING });

function confluent() {
  const serde = require("@confluentinc/schemaregistry");
  const client = new serde.SchemaRegistryClient({ baseURLs: [url] });
  const framing = action === "header" ? { schemaIdSerializer: serde.HeaderSchemaIdSerializer } : {};
  if (format === "PROTOBUF") return confluentProtobuf(serde, client, framing);
  const [Serializer, Deserializer] =
    format === "AVRO" ? [serde.AvroSerializer, serde.AvroDeserializer] : [serde.JsonSerializer, serde.JsonDeserializer];
  const encoder = new Serializer(client, serde.SerdeType.VALUE, { useLatestVersion: true, validate: true, ...framing });
  const decoder = new Deserializer(client, serde.SerdeType.VALUE, { validate: true });
  return {
    async encode(value, headers) {
      await client.register(name, { schemaType: format, schema: customer });
      await client.register(`${topic}-value`, { schemaType: format, schema: order, references });
      return encoder.serialize(topic, value, headers);
    },
    decode: (bytes, headers) => decoder.deserialize(topic, bytes, headers),
  };
}

function confluentProtobuf(serde, client, framing) {
  const { createFileRegistry, fromBinary, fromJson, toJson } = require("@bufbuild/protobuf");
  const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
  const files = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync("order.descriptors")));
  const type = files.getMessage(`shop.${process.env.MESSAGE}`);
  const encoder = new serde.ProtobufSerializer(client, serde.SerdeType.VALUE, {
    autoRegisterSchemas: true,
    ...framing,
  });
  const decoder = new serde.ProtobufDeserializer(client, serde.SerdeType.VALUE, {});
  encoder.registry.add(type);
  return {
    encode: (value, headers) => encoder.serialize(topic, fromJson(type, value), headers),
    decode: async (bytes, headers) => toJson(type, await decoder.deserialize(topic, bytes, headers)),
  };
}

function kafkajs() {
  const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");
  const registry = new SchemaRegistry({ host: url });
  return {
    async encode(value) {
      await registry.register({ type: format, schema: customer }, { subject: name });
      const { id } = await registry.register(
        { type: format, schema: order, references },
        { subject: `${topic}-value` },
      );
      // protobufjs takes only the number of an enum's constant.
      return registry.encode(id, format === "PROTOBUF" ? { ...value, status: 1 } : value);
    },
    decode: (bytes) => registry.decode(bytes),
  };
}

async function write({ encode }) {
  const messages = [];
  for (const text of rest) {
    const headers = {};
    messages.push({ value: await encode(JSON.parse(text), headers), headers });
  }
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic, messages, compression: CompressionTypes.GZIP });
  await producer.disconnect();
}

async function read({ decode }) {
  const consumer = kafka.consumer({ groupId: `${library}-${topic}`, maxWaitTimeInMs: 100 });
  const messages = [];
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await new Promise((resolve, reject) => {
    setTimeout(reject, 60_000, new Error("too few records")).unref();
    const eachMessage = async ({ message }) => {
      if (messages.push(message) === Number(rest[0])) resolve();
    };
    consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error));
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
  for (const { value, headers } of messages) console.log(JSON.stringify(await decode(value, headers)));
}

(action === "read" ? read : write)({ confluent, kafkajs }[library]()).catch((error) => {
  console.error(String(error));
  process.exit(1);
});
