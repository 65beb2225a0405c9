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

test('the master client fails over when an execution client does not respond, and stays with the next master', async () => {
  const clock = createVirtualClock()
  const deps = { clock, random: createPrng(1), transport: createMemoryTransport(clock), log: silent }
  const chain = { cluster: 'c', chainId: 1, generation: 1, genesisHash: `0x${'00'.repeat(32)}` as BlockHash }
  for (const kind of ['retry', 'responded'] as const)
    await startLinkServer(
      {
        address: `unix:${kind}`,
        secret: undefined,
        member: { ...chain, role: 'master', name: kind, streams: 1, headOptions: {} },
      },
      {
        ...deps,
        status: () => undefined,
        onChange: () => () => {},
        forward: () => ({ batch: false, items: [{ kind, json: '{"result":7}' }] }),
      },
    )
  const request = createMasterClient(
    { name: 'r1', masters: ['unix:retry', 'unix:responded'], secret: undefined },
    { ...deps, chunks: createBufferPool(1_024, 1), signal: new AbortController().signal },
  )
  const next = async () => (await Promise.all([request('eth_getProof', []), clock.advance(100)]))[0]
  assert.deepEqual([await next(), await next(), await next()], [undefined, 7, 7])
})
