import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { encodeBlock } from '#ethereum/chain/block/block-rlp.ts'
import { decodeTransaction, encodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { headerJson } from '#ethereum/rpc/encode/encode.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import type { ExecutionClient } from './client.ts'
import { fetchBlockToExecute, fetchGenesisHeader } from './fetch.ts'

test('fetchGenesisHeader falls back to eth_getHeaderByNumber if the node has pruned its history', async () => {
  const { header } = createChainBuilder().genesis
  const pruned = (outcome: object) =>
    ({
      call: () => Promise.reject(new Fault('master/client-error', 'pruned history unavailable')),
      request: async (method: string) => (method === 'eth_getHeaderByNumber' ? outcome : assert.fail(method)),
    }) as unknown as ExecutionClient
  assert.equal((await fetchGenesisHeader(pruned({ result: headerJson(header) }))).hash, header.hash)
  for (const outcome of [{ result: null }, { error: { code: -32601, message: 'no such method' } }])
    await assert.rejects(fetchGenesisHeader(pruned(outcome)), /no block 0: pruned history unavailable/)
})

test("fetchGenesisHeader keeps the node's hash for a block 0 that does not have it, as on op-reth", async () => {
  const { header } = createChainBuilder().genesis
  const client = {
    call: async () => ({ ...headerJson(header), stateRoot: `0x${'11'.repeat(32)}` }),
    request: async () => ({ result: null }),
  } as unknown as ExecutionClient
  assert.equal((await fetchGenesisHeader(client)).hash, header.hash)
})

test('fetchBlockToExecute asks for JSON unless the node serves the requested block raw, and with signatures', async () => {
  const builder = createChainBuilder()
  const { header } = builder.genesis
  const rawBlock = (type: 0 | 1, signature: bigint, of = header): string => {
    const fields = { chainId: 1n, nonce: 0n, gasPrice: 1n, gasLimit: 1n, value: 0n, data: new Uint8Array(0) }
    const signed = { ...fields, type, accessList: [], v: type === 0 ? 37n : 0n, r: signature, s: signature }
    const transactions = [decodeTransaction(encodeTransaction(signed))]
    return toHex(encodeBlock({ header: of, transactions, ommers: [] }))
  }
  const isRaw = async (outcome: object, profile = {}): Promise<boolean> => {
    const client = { request: async () => outcome, call: async () => null } as unknown as ExecutionClient
    const block = await fetchBlockToExecute(client, header.hash, {
      rawBlocks: 'hash',
      isDev: false,
      ...profile,
    })
    return block !== undefined
  }
  for (const type of [0, 1] as const) {
    const result = rawBlock(type, 1n)
    assert.equal(await isRaw({ result }), true)
    for (const profile of [{ isDev: true }, { rawBlocks: 'number' }])
      assert.equal(await isRaw({ result }, profile), false)
    const otherBlock = rawBlock(type, 1n, builder.next({}).block.header)
    for (const wrong of [rawBlock(type, 0n), otherBlock, result.slice(0, -2), '0xc0', '0x', null, 7])
      assert.equal(await isRaw({ result: wrong }), false, String(wrong))
  }
  assert.equal(await isRaw({ error: { code: -32000, message: 'block not found' } }), false)
})
