// read.js ADDR TOPIC: prints the values of a topic.
const { Kafka, logLevel } = require('kafkajs')

async function main(address, topic) {
  const consumer = new Kafka({ brokers: [address], logLevel: logLevel.WARN }).consumer({ groupId: topic })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => console.log(String(message.value)) })
}

main(...process.argv.slice(2))
