// The adapter for MQTT.js. adapter.py describes the commands.
const fs = require('fs')
const readline = require('readline')
const mqtt = require('mqtt')

const clients = new Map()
const say = (word, fields = {}) => console.log([word, ...Object.entries(fields).map(field => field.join('='))].join('\t'))

function received(id, { topic, payload, qos, retain, properties }) {
  const more = properties?.contentType && {
    type: properties.contentType,
    response: properties.responseTopic,
    correlation: properties.correlationData,
    utf8: Number(properties.payloadFormatIndicator),
    expiry: properties.messageExpiryInterval,
    user: Object.entries(properties.userProperties ?? {}).map(pair => pair.join(':')).join(' '),
  }
  say('message', { id, topic, payload, qos, retain: Number(retain), ...more })
}

const commands = {
  async connect({ id, port, version, qos, filters, keep, user, password, ca, will, websocket }) {
    const client = mqtt.connect(`${websocket ? 'ws' : 'mqtt'}${ca ? 's' : ''}://127.0.0.1:${port}`, {
      clientId: id,
      protocolId: version === '3' ? 'MQIsdp' : 'MQTT',
      protocolVersion: Number(version),
      clean: !keep,
      reconnectPeriod: 0,
      username: user,
      password,
      ca: ca && fs.readFileSync(ca),
      will: will && { topic: will, payload: 'gone', qos: 1 },
      properties: keep && { sessionExpiryInterval: 600 },
    })
    clients.set(id, client)
    client.on('message', (_topic, _payload, packet) => received(id, packet))
    await new Promise((resolve, reject) => client.on('connect', resolve).on('error', reject))
    if (filters) await client.subscribeAsync(filters.split(','), { qos: Number(qos) })
  },

  publish({ id, topic, qos, payloads, retain, properties }) {
    const options = {
      qos: Number(qos),
      retain: Boolean(retain),
      properties: properties && {
        contentType: 'text/plain',
        responseTopic: 'answers/7',
        correlationData: Buffer.from('c-17'),
        payloadFormatIndicator: true,
        messageExpiryInterval: 600,
        userProperties: { b: '1', a: '2' },
      },
    }
    return Promise.all(payloads.split(',').map(payload => clients.get(id).publishAsync(topic, payload, options)))
  },

  disconnect: ({ id }) => clients.get(id).endAsync(),
}

readline.createInterface({ input: process.stdin }).on('close', () => process.exit()).on('line', async line => {
  const [word, ...fields] = line.split('\t')
  try {
    await commands[word](Object.fromEntries(fields.map(field => field.split(/=(.*)/, 2))))
    say('ok')
  } catch (error) {
    say('error', { text: error.message })
  }
})
