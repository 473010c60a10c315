// Arguments: PROFILE URL… Presses the button of each link. Prints the page's first line, cookies and number of stored items.
import { spawn } from 'node:child_process'

const [profile, ...urls] = process.argv.slice(1)
// Chromium exits when the pipe closes. As root, it only runs without its sandbox.
const flags = [
  ...['--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage', '--ipc-connection-timeout=180', '--no-proxy-server'],
  ...['--ignore-certificate-errors', '--host-resolver-rules=MAP * 127.0.0.1'],
  ...['--remote-debugging-pipe', `--user-data-dir=${profile}`],
]
const expression = `
  if (document.forms.length) document.querySelector('button').click()
  else if (location.protocol === 'https:') {
    const report = [document.body.innerText.split('\\n')[0], document.cookie, localStorage.length].join(' ')
    localStorage.secret = 'of this share'
    report
  }`
const { stdio } = spawn('chromium-headless-shell', flags, { stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'] })
let [id, sessionId, rest] = [0, undefined, '']
const call = (method, params) => stdio[3].write(`${JSON.stringify({ id: ++id, method, params, sessionId })}\0`)
const next = () => (urls.length ? call('Page.navigate', { url: urls.shift() }) : stdio[3].end())

call('Target.createTarget', { url: 'about:blank' })
for await (const chunk of stdio[4]) {
  const messages = (rest + chunk).split('\0')
  rest = messages.pop()
  for (const { result, method } of messages.map((message) => JSON.parse(message))) {
    if (result?.targetId) call('Target.attachToTarget', { targetId: result.targetId, flatten: true })
    if (result?.sessionId) {
      sessionId = result.sessionId
      call('Page.enable')
      next()
    }
    if (method === 'Page.loadEventFired') call('Runtime.evaluate', { expression })
    if (result?.result?.value) {
      console.log(result.result.value)
      next()
    }
  }
}
