import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { ClientState } from '#cluster/link/codec/master-status.ts'
import { startLinkServer } from '#cluster/link/server.ts'
import { silent } from '#base/io/logger.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { createMasterClient } from './master-client.ts'

/** Starts a master at `unix:NAME` for each response. */
async function startMasters(responses: Readonly<Record<string, ResponseItem>>, delayMs = 0) {
  const clock = createVirtualClock()
  const deps = { clock, random: createPrng(1), transport: createMemoryTransport(clock), log: silent }
  const chain = { cluster: 'c', chainId: 1, generation: 1, genesisHash: `0x${'00'.repeat(32)}` as BlockHash }
  const received: string[] = []
  const node = { state: 'connected' as ClientState }
  for (const [name, item] of Object.entries(responses))
    await startLinkServer(
      {
        address: `unix:${name}`,
        secret: undefined,
        member: { ...chain, role: 'master', name, streams: 1 },
      },
      {
        ...deps,
        status: () => ({
          kind: 'masterStatus',
          phase: 'ready',
          applied: 0,
          head: undefined,
          passed: [],
          inFlight: 0,
          client: { ...node, number: 0, behind: 0 },
        }),
        onChange: () => () => {},
        async forward() {
          received.push(name)
          if (delayMs > 0) await clock.sleep(delayMs)
          return { batch: false, items: [node.state === 'silent' ? STALLED : item] }
        },
      },
    )
  const clientOf = (...masters: string[]) =>
    createMasterClient(
      { name: 'r1', masters, secret: undefined },
      { ...deps, chunks: createBufferPool(1 << 20), signal: new AbortController().signal },
    )
  return { ...deps, received, clientOf, node }
}

const STALLED = { kind: 'retry', cause: 'stalled', json: '{}' } as const
const ARCHIVE = { kind: 'responded', json: '{"result":7}' } as const

test('the master client moves from a far master to the nearest, and stays with the first on a LAN', async () => {
  const { clock, transport, received, clientOf } = await startMasters({ a: ARCHIVE, b: ARCHIVE, c: ARCHIVE })
  for (const delaysMs of [
    [2, 1, 0],
    [80, 0, 40],
  ]) {
    const addresses = ['unix:a', 'unix:b', 'unix:c']
    for (const [i, address] of addresses.entries()) transport.delay(address, delaysMs[i] as number)
    const request = clientOf(...addresses)
    for (let i = 0; i < 2; i++) await Promise.all([request('eth_getProof', []), clock.advance(2_000)])
  }
  assert.deepEqual(received, ['a', 'a', 'a', 'b'])
})

test('the master client fails over when a node is down or lacks the data, and stays with the next master', async () => {
  const { clock, received, clientOf } = await startMasters({
    down: { kind: 'retry', cause: 'deferred', json: '{}' },
    pruned: {
      kind: 'responded',
      json: '{"error":{"code":-32000,"message":"historical state is not available"}}',
    },
    archive: ARCHIVE,
  })
  const request = clientOf('unix:down', 'unix:pruned', 'unix:archive')
  const next = async () => (await Promise.all([request('eth_getProof', []), clock.advance(100)]))[0]
  assert.deepEqual([await next(), await next()], [7, 7])
  assert.deepEqual(received, ['down', 'pruned', 'archive', 'archive'])

  const unavailable: string[] = []
  for (const second of ['unix:pruned', 'unix:absent']) {
    const failing = clientOf('unix:down', second)('eth_getProof', [], {
      onUnavailable: () => unavailable.push(second),
    })
    assert.equal((await Promise.all([failing, clock.advance(100)]))[0], undefined)
  }
  assert.deepEqual(unavailable, ['unix:absent'], 'a refusal is a response')
})

test('the master client waits longer for the trace of a block than for a proof', async () => {
  const { clock, clientOf } = await startMasters({ slow: ARCHIVE }, 8_000)
  const request = clientOf('unix:slow')
  const results = Promise.all([request('debug_traceBlockByHash', []), request('eth_getProof', [])])
  await clock.advance(9_000)
  assert.deepEqual(await results, [7, undefined])
})

for (const fault of ['silent node', 'stall', 'partition'] as const)
  for (const masters of [['unix:a'], ['unix:a', 'unix:b']])
    test(`the master client waits out a short ${fault}, but not a long one, at ${masters.join(' and ')}`, async () => {
      const { clock, transport, clientOf, node } = await startMasters({ a: ARCHIVE, b: ARCHIVE })
      const request = clientOf(...masters)
      const fetchWithin = (ms: number) => {
        const result = request('eth_getProof', [])
        return clock.advance(ms).then(() => Promise.race([result, Promise.resolve('pending')]))
      }
      const fail = (): void => {
        if (fault === 'silent node') node.state = 'silent'
        else for (const address of masters) transport[fault](address)
      }
      const heal = (): void => {
        node.state = 'connected'
        for (const address of masters) transport.heal(address)
      }
      assert.equal(await fetchWithin(100), 7)

      fail()
      for (let i = 0; i < 2; i++) await fetchWithin(10_000)
      for (let i = 0; i < 3; i++) {
        assert.equal(await fetchWithin(1_100), undefined)
        await clock.advance(60_000)
      }
      heal()
      await clock.advance(5_000)
      assert.equal(await fetchWithin(100), 7)

      fail()
      clock.after(1_000, heal)
      assert.equal(await fetchWithin(2_000), 7, 'a new silence has its own timeout')
    })

test('the master client never returns the partial logs of a pruned node', async () => {
  const pruned = { kind: 'responded', json: '{"history":"incomplete","result":[]}' } as const
  const { clock, clientOf } = await startMasters({ a: pruned })
  const logs = clientOf('unix:a')('eth_getLogs', [{}])
  await clock.advance(1_000)
  assert.equal(await logs, undefined)
})

test('a block that one node has never seen is unknown only once every node has been asked', async () => {
  const unknown = { kind: 'responded', json: '{"error":{"code":-32000,"message":"unknown block"}}' } as const
  for (const [other, expected] of [
    ['unix:b', false],
    ['unix:down', true],
  ] as const) {
    const { clock, clientOf } = await startMasters({ a: unknown, b: unknown })
    let isUnavailable = false
    const logs = clientOf('unix:a', other)('eth_getLogs', [{ blockHash: `0x${'11'.repeat(32)}` }], {
      onUnavailable: () => void (isUnavailable = true),
    })
    await clock.advance(10_000)
    assert.deepEqual([await logs, isUnavailable], [undefined, expected], other)
  }
})
