// Usage: node browser.mjs SCRIPT OPTIONS. Runs a script in a page of headless Chromium and prints its console.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'

const [script, options] = process.argv.slice(2)
const page = `<script>globalThis.options = ${options}</script><script type="module" src="/script"></script>`
const server = createServer(({ url }, response) => {
  const [type, body] = url === '/script' ? ['javascript', readFileSync(script)] : ['html', page]
  response.writeHead(200, { 'content-type': `text/${type}; charset=utf-8` }).end(body)
})
await once(server.listen(0, '127.0.0.1'), 'listening')

// Chromium exits when the pipe closes. As root, it only runs without its sandbox.
const flags = [
  ...['--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage', '--disable-background-networking'],
  ...['--disable-background-timer-throttling', '--disable-hang-monitor', '--ipc-connection-timeout=180'],
  ...['--remote-debugging-pipe', `--user-data-dir=${script}.profile`],
]
const { stdio } = spawn('chromium-headless-shell', flags, { stdio: ['ignore', 'ignore', 'inherit', 'pipe', 'pipe'] })
let id = 0
const call = (method, params, sessionId) => stdio[3].write(`${JSON.stringify({ id: ++id, method, params, sessionId })}\0`)

call('Target.createTarget', { url: `http://127.0.0.1:${server.address().port}/` })
let rest = ''
for await (const chunk of stdio[4]) {
  const messages = (rest + chunk).split('\0')
  rest = messages.pop()
  for (const { result, method, params } of messages.map((message) => JSON.parse(message))) {
    if (result?.targetId) call('Target.attachToTarget', { targetId: result.targetId, flatten: true })
    if (result?.sessionId) call('Runtime.enable', {}, result.sessionId)
    if (method === 'Runtime.consoleAPICalled') console.log(...params.args.map((arg) => arg.value ?? arg.description))
    if (method === 'Runtime.exceptionThrown') console.error(JSON.stringify(params))
  }
}
