#!/usr/bin/env bash
# ethers 6.17.0 (npm), beside anvil 1.7.1: with `polling: true`, a listener hears one log several times if several blocks arrive
# between two polls.
#
# ethers starts one `eth_getLogs` for each new block. All begin after the block of the last log that it has received, and it
# does not wait for one answer before it asks again. So the ranges overlap, and each answer is passed on.
# This matters on chains whose blocks are faster than the polling interval (4 s by default): a transfer is counted several times.
#
# Output seen: "the node has 1 log; the listener heard 3" (one log in the first of three new blocks)
set -euo pipefail
dir=$(mktemp -d)
trap 'kill "${anvil:-}" 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --prefix . ethers@6.17.0 @foundry-rs/anvil-linux-amd64@1.7.1
port=$(node -e "const s = net.createServer().listen(0, '127.0.0.1', () => { console.log(String(s.address().port)); s.close() })")
node_modules/@foundry-rs/anvil-linux-amd64/bin/anvil --silent --port "$port" &
anvil=$!
cat > probe.mjs <<'JS'
import { setTimeout as sleep } from 'node:timers/promises'
import { JsonRpcProvider } from 'ethers'

const provider = new JsonRpcProvider(process.argv[2], 31337, { staticNetwork: true, polling: true })
let from
for (let tries = 0; from === undefined && tries < 100; tries++)
  [from] = await provider.send('eth_accounts', []).catch(() => sleep(100, []))
const address = `0x${'11'.repeat(20)}`
await provider.send('anvil_setCode', [address, '0x5f5fa0']) // PUSH0 PUSH0 LOG0

let heard = 0
await provider.on({ address }, () => heard++)
await sleep(500)
await provider.send('eth_sendTransaction', [{ from, to: address }])
await sleep(500)
await provider.send('anvil_mine', ['0x2'])
await sleep(6_000)
const logs = await provider.getLogs({ address, fromBlock: 0 })
console.log(`the node has ${logs.length} log; the listener heard ${heard}`)
provider.destroy()
JS
seen=$(node probe.mjs "http://127.0.0.1:$port")
echo "$seen"
test "$seen" = "the node has 1 log; the listener heard 3"
