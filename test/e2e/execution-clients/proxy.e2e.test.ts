/** The proxy must withhold what its profile says, or the tests that use it would only test geth again. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { Devnet, toHex } from '#test/e2e/geth/devnet.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { PROFILES } from './profiles.ts'
import { startProfileProxy } from './proxy.ts'

const ACCOUNT = `0x${'00'.repeat(20)}` as const

test('the proxy serves and refuses at the edges of its profile', needs('geth'), async (t) => {
  const net = await Devnet.start({ alloc: {} })
  t.after(() => net.stop())
  const geth = net.nodes[0] ?? assert.fail('the devnet has no node')
  for (let i = 0; i < 5; i++) await net.produce()
  const dropped = await net.produce()
  const head = await net.produce({ parent: dropped.parentHash, feeRecipient: ACCOUNT })
  const proxy = await startProfileProxy(geth, {
    ...PROFILES['reth before 2.5.0'],
    transport: 'http',
    namespaces: ['eth', 'debug'],
    windows: { proofs: 1, state: 2, history: 3 },
  })
  t.after(() => proxy.stop())
  const below = (depth: number): string => toHex(head.number - depth)
  const cases: [method: string, params: unknown[], expected: string][] = [
    ['eth_getProof', [ACCOUNT, [], below(1)], 'served'],
    ['eth_getProof', [ACCOUNT, [], below(2)], 'distance to target block exceeds maximum proof window'],
    ['eth_getBalance', [ACCOUNT, below(2)], 'served'],
    ['eth_getBalance', [ACCOUNT, { blockNumber: below(3) }], 'state at block #3 is pruned'],
    ['debug_executionWitness', [below(1)], 'served'],
    ['debug_executionWitness', [below(2)], 'state at block #4 is pruned'],
    ['debug_executionWitness', [head.hash], 'Invalid params'],
    ['debug_executionWitnessByBlockHash', [head.hash], 'served'],
    ['eth_getBlockReceipts', [below(3)], 'served'],
    ['eth_getBlockReceipts', [below(4)], 'pruned history unavailable'],
    ['eth_getBlockByHash', [dropped.hash, false], 'null'],
    ['eth_getCode', [ACCOUNT, { blockHash: dropped.hash }], `block not found: hash ${dropped.hash}`],
    ['debug_setHead', ['0x0'], 'null'],
    ['web3_clientVersion', [], 'Method not found'],
    ['eth_capabilities', [], 'Method not found'],
  ]
  for (const [method, params, expected] of cases) {
    const { result, error } = await rpcCall(proxy.url, method, params)
    const got = error?.message ?? (result === null ? 'null' : 'served')
    assert.equal(got, expected, `${method} ${JSON.stringify(params)}`)
  }
  const totals = [proxy.calls, proxy.notOffered, proxy.outOfReach].map((counts) =>
    [...counts.values()].reduce((sum, count) => sum + count, 0),
  )
  assert.deepEqual(totals, [cases.length, 4, 6])
})
