// A program of the unmodified webmesh package, for Node.js and Chromium. It sends `count` numbered messages to each
// peer and prints all that it receives.
import { Effect, FetchHttpClient, Logger, LogLevel, Schema, Stream, WebChannel } from '@livestore/utils/effect'
import { connectViaWebSocket, makeMeshNode, WebmeshSchema } from '@livestore/webmesh'

const options = globalThis.options ?? JSON.parse(process.argv[2])
const { name, url, peers, count = Infinity, pause = 0, stall = 0, worker, survey, mode = 'proxy' } = options
if (options.websocket) globalThis.WebSocket = (await import(options.websocket)).WebSocket
// The other fields cover the encodings that the hub must accept.
const schema = Schema.Struct({ number: Schema.Number, other: Schema.Any })
const other = [new Date(0), new Date(1), new Date(-1), undefined, null, 1.5, 2n ** 40n, new Uint8Array(300), { é: '🌱' }]
const print = (channel, line) =>
  channel.listen.pipe(
    Stream.flatten(),
    Stream.runForEach((message) => Effect.sync(() => console.log(line(message)))),
    Effect.forkScoped,
  )

function* converse(node, target) {
  const channel = yield* node.makeChannel({ target, channelName: 'numbers', schema, mode })
  yield* print(channel, ({ number }) => `from ${target} ${number}`)
  for (let number = 0; number < count; number++) {
    // Block the event loop during the send, so that the package misses the acknowledgement and resends.
    if (stall) setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, stall))
    yield* channel.send({ number, other })
    if (pause) yield* Effect.sleep(pause)
  }
  console.log(`sent to ${target}`)
}

function* addWorker(tab) {
  const node = yield* makeMeshNode(worker)
  const { port1, port2 } = new MessageChannel()
  for (const [end, target, port] of [[tab, worker, port1], [node, name, port2]]) {
    yield* end.addEdge({ target, edgeChannel: yield* WebChannel.messagePortChannel({ port, schema: WebmeshSchema.Packet }) })
  }
  return node
}

await Effect.gen(function* () {
  // The package reports the topology only in its debug log.
  const root = yield* makeMeshNode(name).pipe(Logger.withMinimumLogLevel(LogLevel.Debug))
  const node = worker ? yield* addWorker(root) : root
  const news = yield* node.makeBroadcastChannel({ channelName: 'news', schema: Schema.String })
  yield* print(news, (sender) => `broadcast ${sender}`)
  yield* Effect.forkScoped(connectViaWebSocket({ node: root, url }))
  // The package does not repeat a worker's request for a direct channel when the tab gets its edge.
  while (mode === 'direct' && !(yield* root.edgeKeys).has('ws')) yield* Effect.sleep(10)
  yield* Effect.forEach(peers, (peer) => Effect.gen(() => converse(node, peer)), { concurrency: 'unbounded' })
  yield* news.send(name)
  while (survey) yield* Effect.promise(() => root.debug.requestTopology())
  yield* Effect.never
}).pipe(Effect.scoped, Effect.provide(FetchHttpClient.layer), Effect.runPromise)
