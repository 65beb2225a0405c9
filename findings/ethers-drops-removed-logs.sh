#!/usr/bin/env bash
# ethers 6.17.0 (npm): a log that a reorganisation removes reaches neither the listener of its filter nor that of `log.removedEvent()`.
#
# A node sends such a log again with `"removed": true`. ethers turns it into an "orphan" event, whose tag it makes from all fields of the
# log. `log.removedEvent()` has only seven of these fields, so the two tags never match.
# This matters to a user of `WebSocketProvider` who keeps state from events: a removed transfer stays counted, and no error says so.
# A subclass can see these logs in `emit`.
#
# Output seen: "filter heard: 0x01,0x02; removedEvent heard: 0" (the node sent 0x01, its removal, and 0x02)
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --prefix . ethers@6.17.0
cat > probe.mjs <<'JS'
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocketProvider } from 'ethers'

const address = `0x${'11'.repeat(20)}`
const say = (message) => socket.onmessage({ data: JSON.stringify({ jsonrpc: '2.0', ...message }) })
const socket = { readyState: 1, send: (text) => say({ id: JSON.parse(text).id, result: '0x1' }), close() {} }
const provider = new WebSocketProvider(socket, 1)
await socket.onopen()

const heard = []
let removals = 0
await provider.on({ address }, (log) => {
  heard.push(log.data)
  provider.on(log.removedEvent(), () => removals++)
})
for (const [data, removed] of [['0x01', false], ['0x01', true], ['0x02', false]]) {
  await sleep(300)
  const hash = data.padEnd(66, '0')
  const place = { blockNumber: '0x1', blockHash: hash, transactionHash: hash, transactionIndex: '0x0', logIndex: '0x0' }
  say({ method: 'eth_subscription', params: { subscription: '0x1', result: { address, topics: [], data, removed, ...place } } })
}
await sleep(300)
console.log(`filter heard: ${heard}; removedEvent heard: ${removals}`)
JS
seen=$(node probe.mjs)
echo "$seen"
test "$seen" = "filter heard: 0x01,0x02; removedEvent heard: 0"
