import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#chain/block/block-ref.ts'
import { createBufferPool } from '#lib/buffer-pool.ts'
import { createPrng } from '#lib/prng.ts'
import { startLinkServer } from '#link/server.ts'
import { silent } from '#io/logger.ts'
import { createMemoryTransport } from '#io/testing/memory-transport.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createMasterClient } from './master-client.ts'

test('the master client fails over when an execution client is down or lacks the data, and stays with the next master', async () => {
  const clock = createVirtualClock()
  const deps = { clock, random: createPrng(1), transport: createMemoryTransport(clock), log: silent }
  const chain = { cluster: 'c', chainId: 1, generation: 1, genesisHash: `0x${'00'.repeat(32)}` as BlockHash }
  const responses = {
    down: { kind: 'retry', json: '{}' },
    pruned: {
      kind: 'responded',
      json: '{"error":{"code":-32000,"message":"historical state is not available"}}',
    },
    archive: { kind: 'responded', json: '{"result":7}' },
  } as const
  const received: string[] = []
  for (const [name, item] of Object.entries(responses))
    await startLinkServer(
      {
        address: `unix:${name}`,
        secret: undefined,
        member: { ...chain, role: 'master', name, streams: 1, headOptions: {} },
      },
      {
        ...deps,
        status: () => undefined,
        onChange: () => () => {},
        forward() {
          received.push(name)
          return { batch: false, items: [item] }
        },
      },
    )
  const clientOf = (...masters: string[]) =>
    createMasterClient(
      { name: 'r1', masters, secret: undefined },
      { ...deps, chunks: createBufferPool(1_024, 1), signal: new AbortController().signal },
    )
  const request = clientOf('unix:down', 'unix:pruned', 'unix:archive')
  const next = async () => (await Promise.all([request('eth_getProof', []), clock.advance(100)]))[0]
  assert.deepEqual([await next(), await next()], [7, 7])
  assert.deepEqual(received, ['down', 'pruned', 'archive', 'archive'])

  const unavailable: string[] = []
  for (const second of ['unix:pruned', 'unix:absent']) {
    const failing = clientOf('unix:down', second)('eth_getProof', [], () => unavailable.push(second))
    assert.equal((await Promise.all([failing, clock.advance(100)]))[0], undefined)
  }
  assert.deepEqual(unavailable, ['unix:absent'], 'a refusal is a response')
})
