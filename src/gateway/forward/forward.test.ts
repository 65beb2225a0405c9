import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import '#test/support/wasm.ts'
import { Links } from '#gateway/routing/links.ts'
import { type StubMaster, startStubMaster } from '#gateway/testing/stub-master.ts'
import { headAt, SECRET } from '#gateway/testing/stub-replica.ts'
import { silent } from '#base/io/logger.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import { TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import type { RetryItem } from '#ethereum/rpc/server/response.ts'
import { createTestForwarder } from '#gateway/testing/forwarder.ts'

/** Sets up two masters. Only the first is available, and it never responds. */
async function setUp(t: TestContext) {
  const clock = createVirtualClock()
  const scope = openScope('test')
  t.after(() => scope.close())
  const deps = { clock, transport: createMemoryTransport(clock) }
  const first = await startStubMaster('m1:1', deps)
  const second = await startStubMaster('m2:1', deps)
  first.respond = () => new Promise(() => {})
  second.respond = () => ({ result: '0x1' })
  second.client = { ...second.client, state: 'silent' }
  const links = new Links(
    { gateway: 'test', secret: SECRET },
    {
      ...deps,
      log: silent,
      directory: createDirectory({ replica: [], master: ['m1:1', 'm2:1'] }),
      random: createPrng('forward'),
      chunks: createBufferPool(1 << 20),
    },
    scope,
  )
  const { masters, forwarder } = createTestForwarder(clock, links)
  links.connect({ onStatus: () => masters.onHead(headAt(900)), onFeedEnd() {}, onLost() {} })
  await clock.advance(200)
  return {
    clock,
    first,
    second,
    forwarder,
    limits: { untilMs: 30_000, caller: { signal: t.signal } },
    /** Stalls the first master after it has received a call, and lets the second recover. */
    async swap() {
      await clock.advance(1_000)
      assert.equal(first.received.length, 1)
      ;[first.client, second.client] = [second.client, first.client]
      for (const master of [first, second]) master.changed()
      await clock.advance(1_000)
    },
  }
}

const HASH = `0x${'11'.repeat(32)}`
const READS = [
  ['request', { method: 'eth_getBlockByNumber', params: ['pending', false] }],
  ['request', { method: 'eth_getBlockByNumber', params: ['0x1', false] }],
  ['request', { method: 'eth_call', params: [{}, '0x1'] }],
  ['request', { method: 'eth_getTransactionByHash', params: [HASH], search: 'anyAge' }],
  ['requestAll', { method: 'eth_getTransactionCount', params: [HASH.slice(0, 42), 'pending'] }],
] as const

for (const [how, call] of READS)
  test(`a read leaves a stalled master for one that became available later: ${JSON.stringify(call)}`, async (t) => {
    const { forwarder, limits, swap } = await setUp(t)
    let json: string | undefined
    void forwarder[how](call, limits).then((response) => (json = [response].flat()[0]?.json))
    await swap()
    assert.equal(json, '"0x1"')
  })

test('a search for a block goes on after a node has responded with null', async (t) => {
  const { forwarder, limits, clock, first, second } = await setUp(t)
  Object.assign(second, { client: first.client }).changed()
  await clock.advance(200)
  let calls = 0
  for (const master of [first, second])
    master.respond = async () => {
      if (calls++ === 0) return { result: null }
      await clock.sleep(10)
      return { result: '0x1' }
    }
  const response = forwarder.request(
    { method: 'eth_getHeaderByHash', params: [HASH], search: 'recent' },
    limits,
  )
  await clock.advance(1_000)
  assert.equal((await response)?.json, '"0x1"')
})

test('a call with side effects stays with its stalled master', async (t) => {
  const { forwarder, limits, swap, second } = await setUp(t)
  void forwarder.request({ method: 'eth_sendBundle', params: [{}] }, limits)
  await swap()
  assert.deepEqual(second.received, [])
})

/** How a master can fail a call, and whether its node may have received it. */
const FAILURES: readonly [string, 'sent' | 'unsent', (master: StubMaster) => Promise<RetryItem['cause']>][] =
  [
    ['is slow', 'sent', () => new Promise(() => {})],
    [
      'stalls',
      'sent',
      (master) => {
        Object.assign(master, { client: { ...master.client, state: 'silent' } }).changed()
        return new Promise(() => {})
      },
    ],
    ['throws', 'sent', () => Promise.reject(new Error('a bug'))],
    ['loses its node', 'sent', async () => 'lost'],
    ['has no node', 'unsent', async () => 'deferred'],
    ['has a syncing node', 'unsent', async () => 'refused'],
  ]

for (const method of ['eth_sendBundle', 'mev_sendBundle'])
  for (const [what, state, fail] of FAILURES)
    test(`${method} is executed at most once if its master ${what}`, async (t) => {
      const { forwarder, limits, clock, first, second } = await setUp(t)
      Object.assign(second, { client: first.client }).changed()
      await clock.advance(200)
      let calls = 0
      for (const master of [first, second])
        master.respond = async () => (calls++ === 0 ? { retry: await fail(master) } : { result: '0x1' })
      const response = forwarder.request({ method, params: [] }, limits)
      await clock.advance(limits.untilMs + 1_000)
      assert.deepEqual(
        [calls, JSON.parse((await response)?.json ?? 'null')],
        state === 'sent' ? [1, TIMED_OUT] : [2, '0x1'],
      )
    })
