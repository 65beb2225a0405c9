import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { headAt } from '#gateway/testing/stub-replica.ts'
import { errorText } from '#ethereum/rpc/server/errors.ts'
import { atServedHead } from './transaction-lookup.ts'

const at = (method: string, blockNumber: number, chainFrom: number) => {
  const json = JSON.stringify({ blockNumber: `0x${blockNumber.toString(16)}`, blockHash: '0x1' })
  return atServedHead(method, { kind: 'result', json }, { head: headAt(5), chainFrom })
}

test("atServedHead keeps a receipt only if its block is older than the replica's first block", () => {
  const isNone = (number: number, chainFrom: number): boolean =>
    at('eth_getTransactionReceipt', number, chainFrom).json === 'null'
  const believed = [49, 50, 105, 106].map((number) => !isNone(number, 50))
  assert.deepEqual(believed, [true, false, false, false], 'the replica has blocks 50 to 105')
  assert.ok(isNone(1, 0), 'a replica that has every block')
})

test("atServedHead keeps a transaction's block position only if it is older than the replica's first block", () => {
  const position = (number: number): unknown =>
    (JSON.parse(at('eth_getTransactionByHash', number, 50).json) as { blockHash: unknown }).blockHash
  assert.deepEqual([49, 50, 106].map(position), ['0x1', null, null])
})

test('with preconfirmations, a receipt or position from a later block passes, but none from another branch', async () => {
  const { number } = headAt(5).head
  for (const preconfirmations of [false, true]) {
    const found = (block: number) => ({ blockNumber: `0x${block.toString(16)}` })
    await using cluster = await openHarness({
      preconfirmations,
      // It has searched all blocks for a receipt, but refers the other lookups to a master.
      replicas: [
        { respond: (method) => (method === 'eth_getTransactionReceipt' ? { result: null } : undefined) },
      ],
      masters: [(_, [block]) => ({ result: found(block as number) })],
    })
    for (const method of ['eth_getTransactionReceipt', 'eth_getTransactionByHash'])
      for (const block of [number, number + 1]) {
        const { result } = (await cluster.post(rpc(method, [block]))).json
        assert.equal(result?.blockNumber != null, preconfirmations && block > number)
      }
  }
})

test('a transaction that a replica has found but cannot encode keeps its block', async () => {
  const found = { blockNumber: `0x${headAt(5).head.number.toString(16)}` }
  await using cluster = await openHarness({
    replicas: [{ respond: () => undefined }],
    masters: [() => ({ result: found })],
  })
  const otherwise = errorText('1', { code: -32000, message: 'not here' })
  for (const reason of ['client_only', 'no_rules', 'unknown_transaction'] as const)
    for (const method of ['eth_getTransactionReceipt', 'eth_getTransactionByHash']) {
      for (const replica of cluster.replicas)
        replica.respond = (_, { head }) => ({
          batch: false,
          items: [{ kind: 'forward', reason, blocks: [], otherwise }],
          block: head.head,
        })
      const { result } = (await cluster.post(rpc(method, ['0x1']))).json
      assert.equal(result?.blockNumber != null, reason !== 'unknown_transaction', `${method} ${reason}`)
    }
})
