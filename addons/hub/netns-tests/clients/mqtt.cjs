// Sends messages from one hub to another with mqtt.js. Usage: node mqtt.cjs SUBSCRIBERS_URL PUBLISHERS_URL
const assert = require('node:assert')
const { once } = require('node:events')
const mqtt = require('mqtt')

async function main() {
  for (const protocolVersion of [4, 5]) {
    const connect = (url) => mqtt.connectAsync(url, { protocolVersion }, false)
    const [subscriber, publisher] = await Promise.all(process.argv.slice(2).map(connect))
    await subscriber.subscribeAsync('web/+', { qos: 2 })
    for (const qos of [0, 1, 2]) {
      const sent = Buffer.alloc(1 + qos * 200_000, 0xff)
      const arrival = once(subscriber, 'message')
      await publisher.publishAsync('web/data', sent, { qos })
      const [topic, payload, packet] = await arrival
      assert.deepStrictEqual([topic, packet.qos, payload.equals(sent)], ['web/data', qos, true])
    }
    await Promise.all([subscriber.endAsync(), publisher.endAsync()])
  }
  console.log('done')
}

main()
