// Opens a channel by hand, and sends frames that would break the peer between two good messages.
import { pack, unpack } from 'msgpackr'

const { name, url, peer } = JSON.parse(process.argv[2])
const socket = Object.assign(new WebSocket(url), { binaryType: 'arraybuffer' })
const frame = (_tag, fields) => {
  const common = { _tag, id: `${Math.random()}`, source: name, target: peer, channelName: 'numbers', hops: [] }
  return pack({ _tag: 'WSEdgePayload', from: name, payload: { ...common, ...fields } })
}
socket.onopen = () => socket.send(pack({ _tag: 'WSEdgeInit', from: name }))
socket.onmessage = ({ data }) => {
  const { _tag, combinedChannelId } = unpack(new Uint8Array(data)).payload ?? {}
  if (!_tag || _tag === 'ProxyChannelRequest') socket.send(frame('ProxyChannelRequest', { channelIdCandidate: 'x' }))
  if (_tag !== 'ProxyChannelResponseSuccess') return
  socket.onmessage = null
  const message = (number, fields) =>
    frame('ProxyChannelPayload', { combinedChannelId, payload: { number, other: undefined }, ...fields })
  const unknownExtension = message(7)
  unknownExtension[unknownExtension.length - 2] = 99
  const bad = [
    Uint8Array.of(0xc1),
    message(7).subarray(0, 60),
    unknownExtension,
    frame('Unknown'),
    frame('NetworkTopologyResponse', { source: peer, target: '-', reqId: 'x', nodeName: name, edges: [] }),
    message(7, { combinedChannelId: 'old_id' }),
  ]
  for (const bytes of [message(0), ...bad, message(1)]) socket.send(bytes)
}
