/** Compares the tries of op-geth's blocks, from Bedrock to Jovian. Its tracer omits the fee vaults. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { TrieSources } from '#test/e2e/geth/adversarial/trie-sources.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { LAST_FORK_BLOCK, OpDevnet } from './op-devnet.ts'

test('hints find every key of op-geth’s blocks over JSON-RPC alone, and agree with the walk', {
  ...needs('op-geth'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(120_000),
}, async (t) => {
  const net = await OpDevnet.start({}, 1)
  t.after(() => net.stop())
  const [node] = net.nodes
  await using sources = new TrieSources(node.webSocket)
  for (let number = 1; number <= LAST_FORK_BLOCK; number++) {
    const { hash } = (await node.rpc('eth_getHeaderByNumber', `0x${number.toString(16)}`)) as { hash: string }
    await sources.compare(hash)
  }
  // Only debug_getModifiedAccountsByHash names the contract that Canyon deploys. This node keeps the preimages for it.
  assert.deepEqual(sources.tally.get('hints'), { runs: LAST_FORK_BLOCK, plain: LAST_FORK_BLOCK, hashed: 0 })
})
