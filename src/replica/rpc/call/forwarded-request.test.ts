import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { forwardedRequest } from './forwarded-request.ts'

const ref = (number: number): BlockRef => ({
  number,
  hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
})
const head = { position: 1, head: ref(20), safe: ref(15), finalized: ref(10) }
/** Knows the hashes from block 8 on. */
const snapshot = {
  hashAt: (number: number) => (number < 8 ? undefined : ref(number).hash),
  numberOf: (hash: BlockHash) => (Number(hash.slice(2)) < 8 ? undefined : Number(hash.slice(2))),
} as Snapshot
const AT = { number: '0x14', hash: ref(20).hash }

const asked = (method: string, ...params: unknown[]): unknown => {
  const request = { jsonrpc: '2.0', id: 7, method, params, at: null, held: 'says the user' }
  const call = { idText: '7', method, params, requestText: JSON.stringify(request), notification: false }
  const { jsonrpc: _, id, method: same, ...rest } = JSON.parse(forwardedRequest(call, { head, snapshot }))
  assert.deepEqual([id, same], [7, method])
  return rest
}

test('a client is asked for state at the hash of the block that a tag or number names here', () => {
  const block = (number: number) => ({ params: ['0xaa', { blockHash: ref(number).hash }], held: true })
  assert.deepEqual(asked('eth_getBalance', '0xaa'), block(20))
  assert.deepEqual(asked('eth_getBalance', '0xaa', 'latest'), block(20))
  assert.deepEqual(asked('eth_getBalance', '0xaa', 'safe'), block(15))
  assert.deepEqual(asked('eth_call', {}, 'finalized', {}), {
    params: [{}, { blockHash: ref(10).hash }, {}],
    held: true,
  })
  assert.deepEqual(asked('eth_getProof', '0xaa', [], '0x9'), {
    params: ['0xaa', [], { blockHash: ref(9).hash }],
    held: true,
  })
})

test('a block below all known hashes is asked for by its number, of a client that has the served head', () => {
  assert.deepEqual(asked('eth_getBalance', '0xaa', '0x7'), { params: ['0xaa', '0x7'], at: AT })
})

test('what the user wrote stays where a client has its own word for it, or a hash says it all', () => {
  for (const place of ['pending', 'earliest', { blockHash: ref(3).hash }])
    assert.deepEqual(asked('eth_getBalance', '0xaa', place), { params: ['0xaa', place] })
  const here = { blockHash: ref(9).hash, requireCanonical: true }
  assert.deepEqual(asked('eth_getBalance', '0xaa', here), { params: ['0xaa', here], held: true })
  assert.deepEqual(asked('eth_getTransactionByHash', '0x01'), { params: ['0x01'] })
})

test('a method that takes only numbers names the served head, which the client must have', () => {
  assert.deepEqual(asked('eth_getBlockByNumber', 'latest', false), { params: ['0x14', false], at: AT })
  assert.deepEqual(asked('eth_feeHistory', 5, 'safe', []), { params: [5, '0xf', []], at: AT })
  assert.deepEqual(asked('eth_getLogs', { fromBlock: 'earliest' }), {
    params: [{ fromBlock: 'earliest', toBlock: '0x14' }],
    at: AT,
  })
  assert.deepEqual(asked('eth_getLogs', { blockHash: ref(3).hash }), { params: [{ blockHash: ref(3).hash }] })
})

test('a range is pinned in every spelling that geth takes', () => {
  const params = [{ FromBlock: '0x1', TOBLOCK: 'safe', blockHash: null, Topics: [] }]
  const call = { idText: '1', method: 'eth_getLogs', params, requestText: '{}', notification: false }
  assert.deepEqual(JSON.parse(forwardedRequest(call, { head, snapshot })).params, [
    { fromBlock: '0x1', toBlock: '0xf', topics: [] },
  ])
})
