// Arguments: PROFILE URL… Opens each URL, and prints the start of the page or the error. It permits no certificate errors.
import { spawn } from 'node:child_process'
import { EventEmitter, once } from 'node:events'

const [profile, ...urls] = process.argv.slice(1)
// Chromium exits when the pipe closes. As root, it only runs without its sandbox.
const flags = [
  ...['--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage', '--ipc-connection-timeout=180', '--no-proxy-server'],
  ...['--remote-debugging-pipe', `--user-data-dir=${profile}`],
]
const { stdio } = spawn('chromium-headless-shell', flags, { stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'] })

const replies = new EventEmitter()
let [id, rest] = [0, '']
stdio[4].setEncoding('utf8').on('data', (chunk) => {
  const texts = (rest + chunk).split('\0')
  rest = texts.pop()
  for (const message of texts.map((text) => JSON.parse(text))) replies.emit(`${message.id}`, message)
})

async function call(method, params, sessionId) {
  stdio[3].write(`${JSON.stringify({ id: ++id, method, params, sessionId })}\0`)
  const [reply] = await once(replies, `${id}`)
  if (reply.error) throw new Error(`${method} failed: ${JSON.stringify(reply)}`)
  return reply.result
}

const READ = `isSecureContext && document.readyState === 'complete' && document.body.innerText.split(':')[0]`
const { targetId } = await call('Target.createTarget', { url: 'about:blank' })
const { sessionId } = await call('Target.attachToTarget', { targetId, flatten: true })
for (const url of urls) {
  let outcome = (await call('Page.navigate', { url }, sessionId)).errorText
  const expression = `location.origin === ${JSON.stringify(new URL(url).origin)} && ${READ}`
  // The evaluation fails while the page is being replaced.
  while (!outcome) outcome = (await call('Runtime.evaluate', { expression }, sessionId).catch(() => ({}))).result?.value
  console.log(outcome)
}
stdio[3].end()
