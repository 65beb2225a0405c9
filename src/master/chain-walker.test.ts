import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { type BlockHash, type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { Fault, faultCode, toFaultCode } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { AnnouncedHeads } from './announced-heads.ts'
import type { EncodedFrame, ExecutorClient } from '#master/execute/messages.ts'
import { createMasterMetrics } from './metrics.ts'
import { BATCHED_ROWS_MAX, ROWS_PER_COMMIT_MAX } from '#store/progress/commit-size.ts'
import { headerJson } from '#ethereum/rpc/encode/encode.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import type { ExecutionClient } from './client/client.ts'
import { FOLLOW_FAILURE_TIMEOUT_MS } from './limits.ts'
import { retryingClient } from './client/retrying-client.ts'
import { ChainWalker } from './chain-walker.ts'

const refAt = (number: number): BlockRef => ({
  number,
  hash: `0x${number.toString(16).padStart(64, '0')}` as BlockHash,
})

test('ChainWalker waits for a crashed node whose head fell below the retained chain', async () => {
  const named: BlockRef[] = []
  const executor = {
    request: async (_: 'hashAt', { number }: { number: number }) =>
      number < 500 ? undefined : refAt(number).hash,
  } as unknown as ExecutorClient
  const walk = new ChainWalker(refAt(790), {
    clock: createVirtualClock(),
    client: { call: () => assert.fail('no branch is followed') } as unknown as ExecutionClient,
    executor,
    fetch: () => assert.fail('no block is fetched'),
    execute: () => assert.fail('no block is executed'),
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
    onFrame: () => assert.fail('no block is executed'),
    onHead: async (head) => void named.push(head),
  })
  const { signal } = new AbortController()
  assert.equal(await walk.advance(refAt(0), signal), 'left')
  assert.equal(await walk.advance(refAt(700), signal), 'reached')
  assert.deepEqual([named, walk.head()], [[refAt(700)], refAt(790)])
})

test('ChainWalker logs a missing parent block once', async () => {
  const missing: unknown[] = []
  const nothing = () => assert.fail('nothing is executed or named')
  const walk = new ChainWalker(refAt(7), {
    clock: createVirtualClock(),
    client: { call: async () => null } as unknown as ExecutionClient,
    executor: { request: nothing, close: nothing },
    fetch: nothing,
    execute: nothing,
    onFrame: nothing,
    onHead: nothing,
    log: { ...silent, warn: (_, facts) => void missing.push(facts?.['missing']) },
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  const { signal } = new AbortController()
  assert.deepEqual(
    [await walk.advance(refAt(9), signal), await walk.advance(refAt(9), signal)],
    ['left', 'left'],
  )
  assert.deepEqual(missing, [describeBlock(refAt(9))])
})

test('ChainWalker reports a foreign chain when a branch from below the retained chain is far ahead', async () => {
  const nothing = () => assert.fail('nothing is executed or named')
  const other = (number: unknown) => ({ number, hash: refAt(1e6 + Number(number)).hash })
  const hashAt = async (_: 'hashAt', { number }: BlockRef) => (number < 500 ? undefined : refAt(number).hash)
  const walk = new ChainWalker(refAt(502), {
    clock: createVirtualClock(),
    client: {
      request: async (_: string, [number]: unknown[]) => ({ result: other(number) }),
    } as unknown as ExecutionClient,
    executor: { request: hashAt } as unknown as ExecutorClient,
    fetch: nothing,
    execute: nothing,
    onFrame: nothing,
    onHead: nothing,
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  await assert.rejects(walk.advance(refAt(2_000), new AbortController().signal), {
    code: 'master/foreign-chain',
  })
})

test('ChainWalker rejects a nearby head whose branch forks below the retained chain, without failing', async () => {
  const nothing = () => assert.fail('nothing is executed or named')
  const chain = createChainBuilder()
  const headers = Array.from({ length: 5 }, () => chain.next().block.header)
  const call = async (_: string, [hash]: unknown[]) =>
    headers.map(headerJson).find((one) => one['hash'] === hash)
  const hashAt = async (_: 'hashAt', { number }: BlockRef) => (number < 4 ? undefined : refAt(number).hash)
  const walk = new ChainWalker(refAt(4), {
    clock: createVirtualClock(),
    client: { call } as unknown as ExecutionClient,
    executor: { request: hashAt } as unknown as ExecutorClient,
    fetch: nothing,
    execute: nothing,
    onFrame: nothing,
    onHead: nothing,
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  assert.equal(
    await walk.advance(refOf(headers[4] ?? assert.fail()), new AbortController().signal),
    'tooDeep',
  )
})

test('ChainWalker does not mistake temporary errors of a node that is far ahead for a foreign chain', async () => {
  const nothing = () => assert.fail('nothing is executed or named')
  const hashAt = async (_: 'hashAt', { number }: BlockRef) => refAt(number).hash
  const walk = new ChainWalker(refAt(502), {
    clock: createVirtualClock(),
    client: {
      request: async () => ({ error: { code: -32005, message: 'rate limit' } }),
    } as unknown as ExecutionClient,
    executor: { request: hashAt } as unknown as ExecutorClient,
    fetch: nothing,
    execute: nothing,
    onFrame: nothing,
    onHead: nothing,
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  assert.equal(await walk.advance(refAt(2_000), new AbortController().signal), 'left')
})

/** Returns the heads that a walker at block 3 publishes on its way along a branch from block 1. */
async function headsUpTo(
  target: number,
  {
    isAnnounced,
    rows,
    fetchedHeaders,
  }: { isAnnounced: (number: number) => boolean; rows: number; fetchedHeaders?: number[] },
): Promise<number[]> {
  const chain = createChainBuilder()
  const headers = Array.from({ length: target }, () => chain.next().block.header)
  const headerOf = (hash: unknown) => headers.find((one) => one.hash === hash) ?? assert.fail()
  const first = refOf(headers[0] ?? assert.fail())
  const own = new Map([first, refAt(2), refAt(3)].map(({ number, hash }) => [number, hash]))
  const request = async (what: string, { number }: BlockRef) => (what === 'undoTo' ? first : own.get(number))
  const announced = new AnnouncedHeads()
  for (const header of headers) if (isAnnounced(header.number)) announced.add(header)
  const named: number[] = []
  const walk = new ChainWalker(refAt(3), {
    clock: createVirtualClock(),
    client: {
      async call(_: string, [hash]: unknown[]) {
        fetchedHeaders?.push(headerOf(hash).number)
        return headerJson(headerOf(hash))
      },
    } as unknown as ExecutionClient,
    executor: { request } as unknown as ExecutorClient,
    fetch: async (hash) => ({ header: headerOf(hash) }),
    execute: async ({ header }) => ({ block: refOf(header), rows }) as EncodedFrame,
    async onFrame({ block }, role) {
      own.set(block.number, block.hash)
      if (role === 'head') named.push(block.number)
    },
    onHead: () => assert.fail('every head has a new frame'),
    announced,
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  assert.equal(
    await walk.advance(refOf(headers.at(-1) ?? assert.fail()), new AbortController().signal),
    'reached',
  )
  return named
}

test('ChainWalker publishes announced heads on the way, but none below the old head', async () => {
  assert.deepEqual(await headsUpTo(6, { isAnnounced: (number) => number !== 5, rows: 20 }), [3, 4, 6])
})

test('ChainWalker fetches no header to find its way along announced heads', async () => {
  const fetchedHeaders: number[] = []

  await headsUpTo(12, { isAnnounced: (number) => number !== 7, rows: 20, fetchedHeaders })

  assert.deepEqual(fetchedHeaders, [7])
})

test('ChainWalker catches up in steps that a replica applies in one transaction, whatever the size of the blocks', async () => {
  for (const rows of [20, 300, 3_999, 5_000, 7_999, 13_000]) {
    const heads = await headsUpTo(80, { isAnnounced: () => false, rows })
    const steps = heads.map((head, i) => head - (heads[i - 1] ?? 1))
    assert.ok(Math.max(...steps) * rows + BATCHED_ROWS_MAX <= ROWS_PER_COMMIT_MAX, `${rows}: ${heads.join()}`)
    assert.ok(heads.every((head) => head >= 3))
  }
  assert.deepEqual(await headsUpTo(80, { isAnnounced: () => false, rows: 20 }), [33, 65, 80])
})

test('ChainWalker retries a rejected block after a delay, not for each new head', async () => {
  const clock = createVirtualClock()
  const chain = createChainBuilder()
  const headers = Array.from({ length: 3 }, () => chain.next().block.header)
  const headerOf = (hash: unknown) => headers.find((one) => one.hash === hash) ?? assert.fail()
  const [first, second, third] = headers.map(refOf) as [BlockRef, BlockRef, BlockRef]
  const own = new Map([[first.number, first.hash]])
  const outcomes: unknown[] = ['rejected', 'gap']
  let executions = 0
  const walk = new ChainWalker(first, {
    client: {
      call: async (_: string, [hash]: unknown[]) => headerJson(headerOf(hash)),
    } as unknown as ExecutionClient,
    executor: {
      request: async (_: string, { number }: BlockRef) => own.get(number),
    } as unknown as ExecutorClient,
    fetch: async (hash) => ({ header: headerOf(hash) }),
    execute: async ({ header }) => (outcomes[executions++] ?? { block: refOf(header) }) as EncodedFrame,
    onFrame: async ({ block }) => void own.set(block.number, block.hash),
    onHead: () => assert.fail('every head has a new frame'),
    clock,
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  const { signal } = new AbortController()
  assert.equal(await walk.advance(second, signal), 'rejected')
  await clock.advance(900)
  assert.deepEqual([await walk.advance(third, signal), executions], ['rejected', 1])
  await clock.advance(100)
  assert.deepEqual([await walk.advance(third, signal), executions], ['rejected', 2], 'it is no gap')
  await clock.advance(1_900)
  assert.deepEqual([await walk.advance(third, signal), executions], ['rejected', 2])
  await clock.advance(100)
  assert.deepEqual([await walk.advance(third, signal), walk.head()], ['reached', third])
})

test('ChainWalker fills a gap near the head from the feed, at most once per head', async () => {
  const chain = createChainBuilder()
  const headers = Array.from({ length: 4 }, () => chain.next().block.header)
  const headerOf = (hash: unknown) => headers.find((one) => one.hash === hash) ?? assert.fail()
  const [first, second, , fourth] = headers.map(refOf) as [BlockRef, BlockRef, BlockRef, BlockRef]
  /** The node lacks the state for the second block. */
  const outcomeWith = async (onFeed: BlockRef, failingMs?: number, code = 'master/client-error') => {
    const clock = createVirtualClock()
    const lacking = () =>
      failingMs === undefined ? 'gap' : Promise.reject(new Fault(toFaultCode(code), 'no node'))
    const own = new Map([[first.number, first.hash]])
    const request = async (what: string, { number }: BlockRef) => {
      if (what === 'hashAt') return own.get(number)
      own.delete(number + 1)
      return first
    }
    let takings = 0
    const walk = new ChainWalker(first, {
      client: {
        call: async (_: string, [hash]: unknown[]) => headerJson(headerOf(hash)),
      } as unknown as ExecutionClient,
      executor: { request } as unknown as ExecutorClient,
      fetch: async (hash) => (hash === second.hash ? lacking() : { header: headerOf(hash) }),
      execute: async ({ header }) => ({ block: refOf(header) }) as EncodedFrame,
      async fromFeed(_, upTo) {
        assert.equal(upTo, fourth.number - 1, 'the head must be executed here')
        assert.equal(++takings, 1)
        own.set(onFeed.number, onFeed.hash)
        return onFeed
      },
      onFrame: async ({ block }) => void own.set(block.number, block.hash),
      onHead: () => assert.fail('every head has a new frame'),
      clock,
      log: silent,
      metrics: createMasterMetrics(createMeterRegistry()),
    })
    const advance = () => walk.advance(fourth, new AbortController().signal).catch(faultCode)
    if (failingMs) await advance().then(() => clock.advance(failingMs))
    return [await advance(), walk.head()]
  }
  assert.deepEqual(await outcomeWith(second), ['reached', fourth])
  assert.deepEqual(await outcomeWith(first), ['gap', first], 'the feed has nothing new')
  assert.deepEqual(await outcomeWith(refAt(second.number)), ['gap', first], 'it is on another branch')
  assert.deepEqual(await outcomeWith(second, 14_000), ['master/client-error', first])
  assert.deepEqual(await outcomeWith(second, 15_000), ['reached', fourth], 'geth does not admit the gap')
  for (const code of ['master/store-not-ready', 'master/no-replica'])
    assert.deepEqual(await outcomeWith(second, 0, code), ['reached', fourth], code)
})

test('AnnouncedHeads knows a previous head only within one connection', async () => {
  const announced = new AnnouncedHeads()
  const observe = (hash: string) => announced.observe(async () => ({ hash: hash as BlockHash }))
  await observe('0x1')
  announced.add({ hash: '0x2' })
  await observe('0x3') // a response may overtake the announcement
  announced.add({ hash: '0x3' })
  announced.interrupt()
  const stale = observe('0x4')
  announced.interrupt()
  await stale
  announced.add({ hash: '0x7' })
  announced.add({ hash: '0x9' })
  assert.deepEqual(
    ['0x2', '0x3', '0x7', '0x9'].map((hash) => announced.previous(hash)),
    ['0x1', '0x2', undefined, '0x7'],
  )
})

test('ChainWalker reports a gap once the node has kept saying that it pruned the next blocks, and only then', async () => {
  const nothing = () => assert.fail('nothing is executed or named')
  const pruned = { error: { code: 4444, message: 'pruned history unavailable' } }
  for (const [response, canSkip, isGap] of [
    [pruned, true, true],
    [{ result: null }, true, true],
    [{ error: { code: -32000, message: 'input/output error' } }, true, false],
    [pruned, false, false],
  ] as const)
    for (const target of [refAt(100), refAt(1_000)]) {
      let nowMs = 0
      const clock = { ...createVirtualClock(), nowMs: () => nowMs }
      const walk = new ChainWalker(refAt(7), {
        ...{ clock, canSkip, fetch: nothing, execute: nothing, onFrame: nothing, onHead: nothing },
        client: retryingClient({ request: async () => response } as unknown as ExecutionClient, clock),
        executor: { request: nothing, close: nothing },
        log: silent,
        metrics: createMasterMetrics(createMeterRegistry()),
      })
      const advance = () => walk.advance(target, new AbortController().signal).catch(faultCode)
      const first = await advance()
      assert.match(first ?? '', /^(left|master\/client-error)$/)
      nowMs += FOLLOW_FAILURE_TIMEOUT_MS
      assert.equal(await advance(), isGap ? 'gap' : first)
    }
})

test('ChainWalker takes no null from a syncing or restarted node for a pruned block', async () => {
  const nothing = () => assert.fail('nothing is executed or named')
  let nowMs = 0
  let state: 'synced' | 'syncing' | 'down' = 'syncing'
  const request = async (method: string) => {
    if (state === 'down') throw new Fault('master/client-lost', 'it is restarting')
    if (method !== 'eth_syncing') return { result: null }
    return { result: state === 'syncing' && { currentBlock: '0x3e8', highestBlock: '0x100000' } }
  }
  const clock = { ...createVirtualClock(), nowMs: () => nowMs }
  const walk = new ChainWalker(refAt(7), {
    ...{ clock, canSkip: true, fetch: nothing, execute: nothing, onFrame: nothing, onHead: nothing },
    client: retryingClient({ request } as unknown as ExecutionClient, clock),
    executor: { request: nothing, close: nothing },
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })

  const outcomes = []
  for (state of ['syncing', 'syncing', 'synced', 'down', 'synced', 'synced'] as const) {
    outcomes.push(await walk.advance(refAt(1_000), new AbortController().signal).catch(faultCode))
    nowMs += FOLLOW_FAILURE_TIMEOUT_MS
  }
  assert.deepEqual(outcomes, ['left', 'left', 'left', 'master/client-lost', 'left', 'gap'])
})

/**
 * Rejects block 2, and retries it once its state is pruned and the node is at `head`. Returns the second outcome.
 *
 * @param provableDepth the number of newest blocks that a change source proves
 */
async function retryPrunedBlock(head: number, provableDepth: number): Promise<string> {
  const chain = createChainBuilder()
  const headers = Array.from({ length: head }, () => chain.next().block.header)
  const headerAt = (number: number) => headers[number - 1] ?? assert.fail()
  const headerOf = (hash: unknown) => headers.find((one) => one.hash === hash) ?? assert.fail()
  const first = refOf(headerAt(1))
  const client = {
    call: async (_: string, [hash]: unknown[]) => headerJson(headerOf(hash)),
    request: async (_: string, [number]: unknown[]) => ({ result: headerJson(headerAt(Number(number))) }),
  }
  const request = async (what: string, { number }: BlockRef) => {
    if (what === 'undoTo') return first
    return number === 1 ? first.hash : undefined
  }

  const clock = createVirtualClock()
  let outcome: 'rejected' | 'gap' = 'rejected'
  const walk = new ChainWalker(first, {
    clock,
    client: client as unknown as ExecutionClient,
    executor: { request } as unknown as ExecutorClient,
    fetch: async (hash) => ({ header: headerOf(hash) }),
    execute: async () => outcome,
    hasSource: async (hash) => headerOf(hash).number > head - provableDepth,
    onFrame: () => assert.fail('no block is proven'),
    onHead: () => assert.fail('no block is proven'),
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  const { signal } = new AbortController()
  assert.equal(await walk.advance(refOf(headerAt(2)), signal), 'rejected')

  outcome = 'gap'
  await clock.advance(3_600_000)
  return walk.advance(refOf(headerAt(head)), signal)
}

test('ChainWalker reports a rejected block as a gap once it is pruned, however far the node has moved on', async () => {
  for (const head of [20, 140, 300, 1_000]) {
    assert.equal(await retryPrunedBlock(head, 10), 'gap', `the head ${head} can be proven`)
    assert.equal(await retryPrunedBlock(head, 0), 'rejected', `the head ${head} cannot be proven`)
  }
})
