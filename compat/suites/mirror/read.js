// read.js ADDR TOPIC ISOLATION: a consumer for gaps.py.
const { Kafka, logLevel } = require('kafkajs')

async function main(address, topic, isolation) {
  const kafka = new Kafka({ brokers: [address], logLevel: logLevel.WARN })
  const consumer = kafka.consumer({ groupId: isolation, readUncommitted: isolation === 'read_uncommitted' })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => console.log(`record ${message.offset} ${message.value}`) })
}

main(...process.argv.slice(2))
