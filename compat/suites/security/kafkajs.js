// The driver for KafkaJS. check.py describes its variables.
const { readFileSync } = require('node:fs')
const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka, Partitioners, logLevel } = require('kafkajs')

const env = /** @type {Record<string, string>} */ (process.env)
const count = Number(env.COUNT)

/** @returns {import('node:tls').ConnectionOptions | undefined} */
function ssl() {
  if (!env.CA) return undefined
  const identity = env.CERTIFICATE ? { cert: readFileSync(env.CERTIFICATE), key: readFileSync(env.KEY) } : {}
  return { ca: readFileSync(env.CA), ...identity }
}

/** @returns {import('kafkajs').SASLOptions | undefined} */
function sasl() {
  const mechanism = env.MECHANISM.toLowerCase()
  if (!mechanism) return undefined
  if (mechanism === 'oauthbearer') return { mechanism, oauthBearerProvider: async () => ({ value: env.SECRET }) }
  return /** @type {import('kafkajs').SASLOptions} */ ({ mechanism, username: env.LOGIN, password: env.SECRET })
}

/**
 * @param {Kafka} kafka
 * @returns {Promise<void>}
 */
async function produce(kafka) {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner })
  await producer.connect()
  for (let i = 0; i < count; i++) {
    await producer.send({ topic: env.TOPIC, messages: [{ value: String(i) }] })
    await sleep(Number(env.PAUSE_MS))
  }
  await producer.disconnect()
}

/**
 * @param {Kafka} kafka
 * @returns {Promise<void>}
 */
async function consume(kafka) {
  const consumer = kafka.consumer({ groupId: env.GROUP, maxWaitTimeInMs: 200 })
  consumer.on(consumer.events.CRASH, event => fail(event.payload.error))
  await consumer.connect()
  await consumer.subscribe({ topic: env.TOPIC, fromBeginning: true })
  let read = 0
  await consumer.run({ eachMessage: async ({ message }) => { console.log(String(message.value)); read++ } })
  while (read < count) await sleep(20)
  await consumer.disconnect()
}

/**
 * @param {Error} error
 * @returns {never}
 */
function fail(error) {
  console.error(String(error))
  process.exit(1)
}

const kafka = new Kafka({
  brokers: [env.ADDRESS], ssl: ssl(), sasl: sasl(), connectionTimeout: 10000, retry: { retries: 2 },
  reauthenticationThreshold: 1000, // The default is longer than a session.
  logLevel: logLevel.ERROR, logCreator: () => ({ log }) => console.error(log.message, log.error ?? ''),
})
const action = env.ACTION === 'produce' ? produce : consume
action(kafka).catch(fail)
