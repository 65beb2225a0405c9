import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { Fault } from '#lib/fault.ts'
import { headerJson } from '#rpc/encode/encode.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import type { ExecutionClient } from './client.ts'
import { fetchGenesisHeader } from './fetch.ts'

test('fetchGenesisHeader falls back to eth_getHeaderByNumber if the client has pruned its history', async () => {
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
