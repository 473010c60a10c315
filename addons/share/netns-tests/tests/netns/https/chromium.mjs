// Arguments: PROFILE URL… Presses the button of each link. Prints the page's first line, cookies and number of stored items.
import { spawn } from 'node:child_process'
import { EventEmitter, once } from 'node:events'

const [profile, ...urls] = process.argv.slice(1)
// Chromium exits when the pipe closes. As root, it only runs without its sandbox.
const flags = [
  ...['--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage', '--ipc-connection-timeout=180', '--no-proxy-server'],
  ...['--ignore-certificate-errors', '--host-resolver-rules=MAP * 127.0.0.1'],
  ...['--remote-debugging-pipe', `--user-data-dir=${profile}`],
]
const REPORT = `
  const report = [document.body.innerText.split('\\n')[0], document.cookie, localStorage.length].join(' ')
  localStorage.secret = 'of this share'
  report`
const { stdio } = spawn('chromium-headless-shell', flags, { stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'] })

// Emits each reply under its ID, and each event under its name.
const messages = new EventEmitter()
let [id, sessionId, rest] = [0, undefined, '']
stdio[4].setEncoding('utf8').on('data', (chunk) => {
  const texts = (rest + chunk).split('\0')
  rest = texts.pop()
  for (const message of texts.map((text) => JSON.parse(text))) messages.emit(`${message.id ?? message.method}`, message)
})
messages.on('Network.loadingFailed', ({ params }) => {
  if (params.type === 'Document') throw new Error(`the page did not load: ${params.errorText}`)
})

async function call(method, params) {
  stdio[3].write(`${JSON.stringify({ id: ++id, method, params, sessionId })}\0`)
  const [reply] = await once(messages, `${id}`)
  if (reply.error || reply.result.exceptionDetails) throw new Error(`${method} failed: ${JSON.stringify(reply)}`)
  return reply.result
}
const load = (method, params) => Promise.all([once(messages, 'Page.loadEventFired'), call(method, params)])

const { targetId } = await call('Target.createTarget', { url: 'about:blank' })
sessionId = (await call('Target.attachToTarget', { targetId, flatten: true })).sessionId
// The load event of the empty page must not count for a link.
await call('Runtime.evaluate', {
  expression: `document.readyState === 'complete' || new Promise((done) => { onload = () => setTimeout(done) })`,
  awaitPromise: true,
})
// A page that loads before these replies sends no events.
await call('Page.enable')
await call('Network.enable')
for (const url of urls) {
  await load('Page.navigate', { url })
  await load('Runtime.evaluate', { expression: `document.querySelector('button').click()` })
  console.log((await call('Runtime.evaluate', { expression: REPORT })).result.value)
}
stdio[3].end()
