// mqtt.js in a page: answers the message of one topic on another.
import mqtt from 'mqtt'

const client = await mqtt.connectAsync('ws://127.0.0.1:8083/mqtt', { protocolVersion: 5 })
client.on('message', (_, message) => client.publish('page/answer', `seen ${message}`, { qos: 1, retain: true }))
await client.subscribeAsync('page/question', { qos: 1 })
