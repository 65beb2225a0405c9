#!/usr/bin/env bash
# anvil 1.7.1 (npm, @foundry-rs/anvil-linux-amd64): while it mines, a read at the hash of its newest block may give the state of the next.
#
# A block's hash fixes its state (EIP-1898), so the same eth_getBalance must always have the same result. Beside evm_mine it is sometimes
# the balance after the new block. The same call is right before and afterwards.
# This matters to tests and indexers that pin their reads to a block while anvil mines: they fail now and then.
#
# Output seen: "one block hash, three reads: the middle one is 1 wei higher"
set -euo pipefail
dir=$(mktemp -d)
trap 'kill "${anvil:-}" 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --prefix . @foundry-rs/anvil-linux-amd64@1.7.1
chmod +x node_modules/@foundry-rs/anvil-linux-amd64/bin/anvil
node_modules/@foundry-rs/anvil-linux-amd64/bin/anvil --port 0 --no-mining > anvil.log &
anvil=$!
for _ in $(seq 300); do grep -q 'Listening on' anvil.log && break || sleep 0.1; done
cat > probe.mjs <<'JS'
async function rpc(method, ...params) {
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
  const headers = { 'content-type': 'application/json' }
  return (await (await fetch(`http://${process.argv[2]}`, { method: 'POST', headers, body })).json()).result
}
const [from] = await rpc('eth_accounts')
const to = `0x${'12'.repeat(20)}`
for (let block = 0; block < 5000; block++) {
  const { hash } = await rpc('eth_getBlockByNumber', 'latest', false)
  const read = () => rpc('eth_getBalance', to, { blockHash: hash })
  const before = await read()
  await rpc('eth_sendTransaction', { from, to, value: '0x1' })
  const [, ...during] = await Promise.all([rpc('evm_mine'), ...Array.from({ length: 6 }, read)])
  const other = during.find((balance) => balance !== undefined && balance !== before)
  if (other === undefined || (await read()) !== before) continue
  console.log(`one block hash, three reads: the middle one is ${other - before} wei higher`)
  break
}
JS
seen=$(node probe.mjs "$(sed -n 's/^Listening on //p' anvil.log)")
echo "$seen"
test "$seen" = "one block hash, three reads: the middle one is 1 wei higher"
