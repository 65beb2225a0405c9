import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadChange } from '#ethereum/chain/block/head-move.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ServedPosition } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import type { SubscriptionFilter } from '#ethereum/rpc/subscriptions/machine/subscriptions.ts'
import { resultText } from '#ethereum/rpc/server/errors.ts'
import { createChainEvents, CURSOR_AGE_BLOCKS_MAX } from '#ethereum/rpc/subscriptions/chain-events.ts'
import { type Cursor, cursorAt, parseCursor, cursorText, NO_EVENT } from './cursor.ts'
import { BLOCK_READ_TIMEOUT_MS, subscriptionLimits } from '#ethereum/rpc/subscriptions/limits.ts'
import { createEventMetrics } from '#ethereum/rpc/subscriptions/metrics.ts'

type Chain = readonly BlockRef[]

/** The chain of each head, by feed position. Each step rewinds and then extends the chain. */
const histories = fc
  .array(fc.record({ back: fc.constantFrom(0, 0, 0, 1, 2), forward: fc.integer({ min: 1, max: 3 }) }), {
    minLength: 3,
    maxLength: 12,
  })
  .map((steps) => {
    let blocks = 0
    const block = (number: number): BlockRef => ({
      number,
      hash: `0x${(++blocks).toString(16).padStart(64, '0')}` as BlockHash,
    })
    const chains: Chain[] = [[block(0), block(1)]]
    for (const { back, forward } of steps) {
      const before = chains.at(-1) as Chain
      const chain = before.slice(0, Math.max(1, before.length - back))
      for (let i = 0; i < forward; i++) chain.push(block(chain.length))
      chains.push(chain)
    }
    return chains
  })

function changeOf(from: Chain, to: Chain): HeadChange {
  let shared = 0
  while (shared < from.length && from[shared]?.hash === to[shared]?.hash) shared++
  return {
    join: from[shared - 1] as BlockRef,
    removed: from.slice(shared).toReversed(),
    added: to.slice(shared),
  }
}

/** Creates a gateway of a cluster with these heads. Each block has two logs. */
function gatewayOf(chains: readonly Chain[], scope: Scope, data = '0x') {
  const parents = new Map(chains.flatMap((chain) => chain.map(({ hash }, i) => [hash, chain[i - 1]?.hash])))
  const clock = createVirtualClock()
  const replicas = { isUnreachable: false, lacksBlocks: false, hasOutage: false, reads: 0, delayMs: 0 }
  const events = createChainEvents(
    {
      clock: { ...clock, sleep: async (ms, signal) => (ms > 0 ? clock.sleep(ms, signal) : undefined) },
      log: silent,
      hasOutage: () => replicas.hasOutage,
      metrics: createEventMetrics(createMeterRegistry()),
      async request(body) {
        const { method, params } = JSON.parse(fromUtf8(body))
        if (replicas.isUnreachable) return undefined
        replicas.reads++
        if (replicas.delayMs > 0) await clock.sleep(replicas.delayMs, scope.signal)
        const [hash] = params
        if (replicas.lacksBlocks)
          return { batch: false, items: [{ kind: 'responded', json: resultText('1', 'null') }] }
        const logs = [0, 1].map((i) => ({
          address: '0x1',
          topics: [],
          data,
          blockHash: hash,
          logIndex: `0x${i}`,
        }))
        const result =
          method === 'eth_getBlockReceipts'
            ? [{ logs }]
            : {
                hash,
                number: chains.flat().find((block) => block.hash === hash)?.number,
                parentHash: parents.get(hash),
              }
        return { batch: false, items: [{ kind: 'responded', json: resultText('1', JSON.stringify(result)) }] }
      },
    },
    scope,
  )
  return {
    ...events,
    replicas,
    clock,
    serve(position: number) {
      const from = chains[position - 1] ?? []
      const to = chains[position] as Chain
      if (position > 0) events.addMove({ position, change: changeOf(from, to) })
      const head = to.at(-1) as BlockRef
      events.served({ position, head, safe: head, finalized: head })
    },
  }
}

const settle = () => new Promise((later) => setImmediate(later))

const LOGS: SubscriptionFilter = { kind: 'logs', addresses: [], topics: [] }
const HEADS: SubscriptionFilter = { kind: 'headers' }

for (const [name, interest] of Object.entries({ logs: LOGS, heads: HEADS }))
  test(`a ${name} subscription resumes after any cursor, even on a gateway that served other heads`, async () => {
    await fc.assert(
      fc.property(histories, fc.nat(1_000), fc.nat(10), async (chains, stop, ahead) => {
        const scope = openScope('test')
        const first = gatewayOf(chains, scope)
        const second = gatewayOf(chains, scope)
        const all: { readonly text: string; readonly at: Cursor }[] = []
        const consumer = (to: { text: string; at: Cursor }[]) => ({
          notify: (result: Uint8Array, at: Cursor) => void to.push({ text: fromUtf8(result), at }),
          onLost: assert.fail,
        })
        first.serve(0)
        first.open('a', interest, consumer(all))
        for (let position = 1; position < chains.length; position++) first.serve(position)
        await settle()

        const chosen = all[stop % all.length] as (typeof all)[number]
        const cursor = parseCursor(cursorText(chosen.at)) as Cursor
        const received = all.slice(0, (stop % all.length) + 1)
        const later = Math.min(cursor.to.position + ahead, chains.length - 1)
        for (let position = 0; position <= later; position++) second.serve(position)
        const resumed = second.resume('b', interest, consumer(received), cursor)
        for (let position = later + 1; position < chains.length; position++) second.serve(position)
        assert.equal(await resumed, 'resumed')
        await settle()
        // The second gateway may have skipped heads, including blocks that were added and removed again.
        const start = chains[0] as Chain
        if (interest === LOGS) assert.deepEqual(chainIn(start, received), chainIn(start, all))
        else assert.equal(received.at(-1)?.text, all.at(-1)?.text)
        assert.equal(
          new Set(received.map(({ at }) => cursorText(at))).size,
          received.length,
          'nothing comes twice',
        )
        await scope.close()
      }),
      { numRuns: 50 },
    )
  })

/**
 * Returns the logs that are on the chain after these events. Each log must alternate between added and
 * removed.
 */
function chainIn(start: Chain, events: readonly { readonly text: string }[]): readonly string[] {
  const present = new Set(start.flatMap(({ hash }) => [`${hash} 0x0`, `${hash} 0x1`]))
  for (const { text } of events) {
    const { blockHash, logIndex, removed } = JSON.parse(text)
    const log = `${blockHash} ${logIndex}`
    assert.equal(present.has(log), removed, `${log} is already ${removed ? 'removed' : 'present'}`)
    if (removed) present.delete(log)
    else present.add(log)
  }
  return [...present].toSorted()
}

test('resume after a drover_getLogs page reports the removal of the page’s block', async () => {
  const scope = openScope('test')
  const [first, left, head] = [0, 1, 1].map((number, i) => ({ number, hash: `0x${i}` })) as [
    BlockRef,
    BlockRef,
    BlockRef,
  ]
  const gateway = gatewayOf(
    [
      [first, left],
      [first, head],
    ],
    scope,
  )
  for (const position of [0, 1]) gateway.serve(position)
  const cursor = {
    from: { position: 0, head: left },
    to: { position: 0, head: left },
    block: left,
    isRemoved: false,
    logIndex: 9,
  }
  const removed: boolean[] = []
  await gateway.resume(
    'a',
    LOGS,
    { notify: (_, at) => void removed.push(at.isRemoved), onLost: assert.fail },
    cursor,
  )
  assert.deepEqual(removed, [true, true, false, false])
  await scope.close()
})

test('resume returns later for a future cursor and unknown for one from another chain', async () => {
  const scope = openScope('test')
  const block = (number: number): BlockRef => ({
    number,
    hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
  })
  const chain = [0, 1, 2].map(block)
  const gateway = gatewayOf([chain.slice(0, 2), chain], scope)
  gateway.serve(0)
  const cursor = {
    from: { position: 0, head: block(1) },
    to: { position: 1, head: block(2) },
    block: block(2),
    isRemoved: false,
    logIndex: 0,
  }
  const consumer = { notify: () => assert.fail(), onLost: () => assert.fail() }
  assert.equal(await gateway.resume('a', LOGS, consumer, cursor), 'later')
  gateway.serve(1)
  const stranger = { position: 1, head: { number: 2, hash: `0x${'ee'.repeat(32)}` as BlockHash } }
  assert.equal(await gateway.resume('b', LOGS, consumer, { ...cursor, to: stranger }), 'unknown')
  await scope.close()
})

test("resume reads the missed blocks at the consumer's pace, and live events follow them", async () => {
  const scope = openScope('test')
  const block = (number: number): BlockRef => ({
    number,
    hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
  })
  const chain = [0, 1, 2, 3].map(block)
  const chains = [chain.slice(0, 2), chain.slice(0, 3), chain]
  const gateway = gatewayOf([...chains, [...chain, block(4)]], scope)
  for (const position of chains.keys()) gateway.serve(position)
  const cursor = {
    from: { position: 0, head: block(1) },
    to: { position: 1, head: block(2) },
    block: block(2),
    isRemoved: false,
    logIndex: 1,
  }
  const received: string[] = []
  const reader = Promise.withResolvers<void>()
  const notify = (_result: Uint8Array, at: Cursor): Promise<void> => {
    received.push(`${at.block.number}.${at.logIndex}`)
    return reader.promise
  }
  assert.equal(
    await gateway.resume('a', LOGS, { notify, onLost: assert.fail }, { ...cursor, logIndex: 0 }),
    'resumed',
  )
  await settle()
  assert.deepEqual([received, gateway.replicas.reads], [['2.1'], 1])
  gateway.serve(3)
  await settle()
  reader.resolve()
  await settle()
  assert.deepEqual(received, ['2.1', '3.0', '3.1', '4.0', '4.1'])
  await scope.close()
})

test('resume limits the number of missed blocks', async () => {
  await using scope = openScope('test')
  const most = subscriptionLimits.replayBlocksMax.value
  const block = (number: number): BlockRef => ({
    number,
    hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
  })
  const chain = Array.from({ length: most + 2 }, (_, number) => block(number))
  const gateway = gatewayOf([chain.slice(0, 1), chain.slice(0, 2), chain.slice(0, -1), chain], scope)
  const cursor = {
    from: { position: 0, head: block(0) },
    to: { position: 1, head: block(1) },
    block: block(1),
    isRemoved: false,
    logIndex: 0,
  }
  const resume = (id: string) => gateway.resume(id, LOGS, { notify() {}, onLost: assert.fail }, cursor)
  for (const position of [0, 1, 2]) gateway.serve(position)
  assert.equal(await resume('a'), 'resumed')
  gateway.serve(3)
  assert.equal(await resume('b'), 'unknown')
})

test('resume queues replays over the limit, and drops a queued one that is closed', async () => {
  const scope = openScope('test')
  const block = (number: number): BlockRef => ({
    number,
    hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
  })
  const chain = [0, 1, 2, 3].map(block)
  const gateway = gatewayOf([chain.slice(0, 2), chain.slice(0, 3), chain], scope)
  for (const position of [0, 1, 2]) gateway.serve(position)
  const cursor = {
    from: { position: 0, head: block(1) },
    to: { position: 1, head: block(2) },
    block: block(2),
    isRemoved: false,
    logIndex: 0,
  }
  const most = subscriptionLimits.resumingMax.value
  const resume = (_: unknown, i: number) =>
    gateway.resume(String(i), LOGS, { notify() {}, onLost: assert.fail }, cursor)
  const flood = Promise.all(Array.from({ length: most + 3 }, resume))
  gateway.close(String(most))
  assert.equal(
    await gateway.resume('other', LOGS, { notify() {}, onLost: assert.fail, callerKey: 2 }, cursor),
    'resumed',
  )
  assert.equal((await flood).filter((outcome) => outcome === 'resumed').length, most + 2)
  assert.equal(await resume(0, most), 'resumed')
  await scope.close()
})

test('resume on a gateway that started later reports each new head after the cursor', async () => {
  const scope = openScope('test')
  const block = (number: number): BlockRef => ({
    number,
    hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
  })
  const chain = [0, 1, 2, 3, 4, 5].map(block)
  const chains = [2, 3, 4, 5, 6].map((length) => chain.slice(0, length))
  const gateway = gatewayOf(chains, scope)
  gateway.serve(4) // no replica reports the earlier moves any more
  const cursor = {
    from: { position: 0, head: block(1) },
    to: { position: 1, head: block(2) },
    block: block(2),
    isRemoved: false,
    logIndex: 0,
  }
  const received: number[] = []
  const consumer = {
    notify: (_: Uint8Array, at: Cursor) => void received.push(at.block.number),
    onLost: assert.fail,
  }
  assert.equal(await gateway.resume('a', HEADS, consumer, cursor), 'resumed')
  assert.deepEqual(received, [3, 4, 5])
  await scope.close()
})

test('a subscription also receives cursors without events, and none overtakes an event', async () => {
  await using scope = openScope('test')
  const age = CURSOR_AGE_BLOCKS_MAX
  const chain = Array.from({ length: age + 3 }, (_, number) => ({
    number,
    hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
  }))
  const gateway = gatewayOf(
    chain.map((_, i) => chain.slice(0, i + 1)),
    scope,
  )
  const received: string[] = []
  const cursors: Cursor[] = []
  const notify = (result: Uint8Array, at: Cursor): undefined => {
    received.push(`${result === NO_EVENT ? 'cursor' : 'head'} ${at.block.number}`)
    if (result === NO_EVENT) cursors.push(at)
  }
  gateway.serve(0)
  gateway.open('a', HEADS, { notify, onLost: assert.fail, wantsCursors: true })
  for (let position = 1; position <= age + 1; position++) gateway.serve(position)
  await settle()
  assert.deepEqual(received.splice(0), [
    'cursor 0',
    ...chain.slice(1, -1).map(({ number }) => `head ${number}`),
    `cursor ${age + 1}`,
  ])
  gateway.close('a')
  gateway.serve(age + 2)
  await gateway.resume('b', HEADS, { notify, onLost: assert.fail }, cursors[1] as Cursor)
  assert.deepEqual(received, [`head ${age + 2}`])
})

test('parseCursor rejects malformed strings', () => {
  for (const text of ['', 'x', '1-2-3', `${'9'.repeat(99)}-1-1-1`]) assert.equal(parseCursor(text), undefined)
})

/** Creates a gateway that has served `count` heads, and a cursor at the first. */
function afterHeads(count: number, scope: Scope) {
  const chain = Array.from({ length: count + 1 }, (_, number) => ({
    number,
    hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
  }))
  const gateway = gatewayOf(
    chain.map(({ number }) => chain.slice(0, number + 1)),
    scope,
  )
  for (const { number } of chain) gateway.serve(number)
  const [from, to] = chain.map((head) => ({ position: head.number, head })) as [
    ServedPosition,
    ServedPosition,
  ]
  const cursor = { from, to, block: to.head, isRemoved: false, logIndex: 0 }
  return {
    gateway,
    cursor,
    resume: () => gateway.resume('a', LOGS, { notify() {}, onLost: assert.fail }, cursor),
  }
}

test('resume does not report a cursor as unknown while no replica responds', async () => {
  const scope = openScope('test')
  const { gateway, resume } = afterHeads(3, scope)
  gateway.replicas.isUnreachable = true
  const outcome = resume()
  await gateway.clock.advance(2 * BLOCK_READ_TIMEOUT_MS)
  assert.equal(await outcome, 'later')
  gateway.replicas.isUnreachable = false
  assert.equal(await resume(), 'resumed')
  await scope.close()
})

test('resume responds during a slow replay, which then goes on', async () => {
  await using scope = openScope('test')
  const { gateway, cursor } = afterHeads(20, scope)
  gateway.replicas.delayMs = 1_000
  const numbers: number[] = []
  const notify = (_: Uint8Array, { block }: Cursor): undefined => void numbers.push(block.number)
  const outcome = gateway.resume('a', HEADS, { notify, onLost: assert.fail }, cursor)
  await gateway.clock.advance(7_000)
  assert.equal(await Promise.race([outcome, settle()]), 'resumed')
  await gateway.clock.advance(20_000)
  assert.deepEqual(
    numbers,
    Array.from({ length: 19 }, (_, i) => i + 2),
  )
})

test('resume stops reading blocks once the subscription is closed', async () => {
  const scope = openScope('test')
  const { gateway, resume } = afterHeads(200, scope)
  const outcome = resume()
  gateway.close('a')
  await outcome
  assert.equal(gateway.replicas.reads, 0)
  await scope.close()
})

test('resume reports every subscription of a batch as resumed, although their replays wait for its response', async () => {
  const scope = openScope('test')
  const { gateway, cursor } = afterHeads(3, scope)
  const owner = {}
  const responded = Promise.withResolvers<void>()
  const counts = Array.from({ length: 2 * subscriptionLimits.resumingMax.value }, () => 0)
  const resume = (i: number, of: object) => {
    const notify = () => ((counts[i] = (counts[i] ?? 0) + 1), responded.promise)
    return gateway.resume(String(i), HEADS, { notify, onLost: assert.fail, owner: of }, cursor)
  }
  for (const i of [...counts.keys()].slice(1)) assert.equal(await resume(i, owner), 'resumed')
  const onOtherConnection = resume(0, {})
  await gateway.clock.advance(5_000)
  assert.equal(await onOtherConnection, 'resumed')
  responded.resolve()
  await gateway.clock.advance(1_000)
  assert.deepEqual(new Set(counts), new Set([2]))
  await scope.close()
})

test('a cursor in a block that no member has is final only if no member is away', async () => {
  await using scope = openScope('test')
  const block = (number: number, fork = 0): BlockRef => ({
    number,
    hash: `0x${String(10 * number + fork).padStart(64, '0')}` as BlockHash,
  })
  const gateway = gatewayOf([[block(0), block(1)]], scope)
  gateway.serve(0)
  const consumer = { notify: () => undefined, onLost: () => {} }
  for (const [hasOutage, expected] of [
    [true, 'later'],
    [false, 'unknown'],
  ] as const) {
    Object.assign(gateway.replicas, { lacksBlocks: true, hasOutage })
    const outcome = gateway.resume(expected, LOGS, consumer, cursorAt({ position: 0, head: block(1, 1) }))
    await gateway.clock.advance(1_000)
    assert.equal(await outcome, expected)
  }
})

const [ZERO, ONE, TWO] = [0, 1, 2].map((number) => ({
  number,
  hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
})) as [BlockRef, BlockRef, BlockRef]

test('a cursor with a higher position resumes once its block is finalized', async () => {
  await using scope = openScope('test')
  const gateway = gatewayOf([[ZERO, ONE, TWO]], scope)
  const received: BlockRef[] = []
  const consumer = {
    notify: (_: Uint8Array, at: Cursor) => void received.push(at.block),
    onLost: assert.fail,
  }
  const resumeAt = (position: number, finalized: BlockRef) => {
    gateway.served({ position, head: TWO, safe: TWO, finalized })
    return gateway.resume('a', HEADS, consumer, cursorAt({ position: 99, head: ONE }))
  }
  assert.deepEqual([await resumeAt(1, ZERO), await resumeAt(2, ONE)], ['later', 'resumed'])
  assert.deepEqual(received, [TWO])
})

test('a replay that a shutdown cuts short does not report its cursor as unknown', async () => {
  const scope = openScope('test')
  const gateway = gatewayOf([[ZERO, ONE, TWO]], scope)
  gateway.serve(0)
  gateway.replicas.delayMs = 1_000
  const consumer = { notify: () => assert.fail(), onLost: () => assert.fail() }
  const outcome = gateway.resume('a', HEADS, consumer, cursorAt({ position: 0, head: ONE }))
  await settle()
  await scope.close()
  assert.equal(await outcome, 'later')
})
