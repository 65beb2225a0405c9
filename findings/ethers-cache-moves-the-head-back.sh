#!/usr/bin/env bash
# ethers 6.17.0 (npm), beside anvil 1.7.1: with default options, `getBlock('latest')` can return an older block than the one that
# `getBlockNumber()` has just reported, although there is only one node and its chain only grows.
#
# A provider shares the response to identical requests for 250 ms, separately for each request. So a recent `getBlock('latest')`,
# such as the one that `getFeeData()` makes for every transaction, is still served after another method has seen the next block.
# `cacheTimeout: -1` turns that off.
#
# Output seen: "default: number 1, then block 0; without the cache: number 2, then block 2"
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

async function observe(options) {
  const provider = new JsonRpcProvider(process.argv[2], 31337, { staticNetwork: true, ...options })
  let isUp
  for (let tries = 0; !isUp && tries < 100; tries++) isUp = await provider.send('eth_chainId', []).catch(() => sleep(100))
  await provider.getFeeData()
  await provider.send('anvil_mine', ['0x1'])
  const number = await provider.getBlockNumber()
  const block = await provider.getBlock('latest')
  provider.destroy()
  return `number ${number}, then block ${block.number}`
}
console.log(`default: ${await observe({})}; without the cache: ${await observe({ cacheTimeout: -1 })}`)
JS
seen=$(node probe.mjs "http://127.0.0.1:$port")
echo "$seen"
test "$seen" = "default: number 1, then block 0; without the cache: number 2, then block 2"
