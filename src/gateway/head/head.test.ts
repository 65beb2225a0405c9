import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { type DecidedHead, NO_ROLLBACKS } from '#ethereum/chain/block/decided-head.ts'
import type { Clock } from '#base/io/clock.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { openScope } from '#base/lib/scope.ts'
import { DurableHead } from './durable-head.ts'
import type { Head } from './head.ts'
import { indexOf } from './leases/messages.ts'
import { createGatewayMetrics, GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { createTestHead } from '#gateway/testing/test-head.ts'
import { WITHOUT_NODES } from '#gateway/testing/without-nodes.ts'

function rig(clock: Clock, log: Logger = silent, hashAt = WITHOUT_NODES.hashAt, durableHead?: DurableHead) {
  const givenUp: string[] = []
  const meter = createMeterRegistry()
  const metrics = createGatewayMetrics(meter)
  const head: Head = createTestHead(1, {
    clock,
    log,
    metrics,
    conditions: createConditions(GATEWAY_CONDITIONS, { log, gauge: metrics.condition }),
    ...WITHOUT_NODES,
    hashAt,
    durableHead,
    requestFeedEnd: () => {},
    giveUp: (address) => givenUp.push(address),
    moved: () => {},
  })
  /** Reports this replica at a feed position, optionally on a branch of its own. */
  const report = (id: string, position: number, branch = 0, group = id): void =>
    head.take({
      kind: 'status',
      id,
      group,
      role: 'replica',
      applied: position + 1,
      routable: true,
      head: headAt(position, block(100 + position, branch)),
    })
  return { head, report, givenUp, meter }
}

/** A manual clock for a process that can be paused: timers fire late, and only on demand. */
function createManualClock() {
  let nowMs = 0
  let timers: { readonly atMs: number; readonly callback: () => void }[] = []
  const clock: Clock = {
    wallMs: () => nowMs,
    nowMs: () => nowMs,
    after(delayMs, callback) {
      const timer = { atMs: nowMs + delayMs, callback }
      timers.push(timer)
      return { cancel: () => (timers = timers.filter((other) => other !== timer)) }
    },
    sleep: () => Promise.reject(new Error('no test sleeps')),
  }
  return {
    clock,
    /** Advances time without running the event loop. */
    stallUntil: (untilMs: number) => (nowMs = untilMs),
    fireDue() {
      const due = timers.filter(({ atMs }) => atMs <= nowMs)
      timers = timers.filter(({ atMs }) => atMs > nowMs)
      for (const { callback } of due) callback()
    },
  }
}

test('a gateway that was paused does not evict a replica whose status is still unread in its socket', () => {
  for (const first of ['a timer', 'a status'] as const) {
    const { clock, stallUntil, fireDue } = createManualClock()
    const { head, report, givenUp } = rig(clock)
    const replicas = ['r1', 'r2', 'r3']
    for (const replica of replicas) report(replica, 5)
    head.take({ kind: 'feedEnd', nonce: 1, next: 6 })
    stallUntil(90)
    for (const replica of replicas) report(replica, 5)
    stallUntil(500)
    if (first === 'a timer') fireDue()
    for (const replica of replicas) for (let i = 0; i < 4; i++) report(replica, 5)
    fireDue()
    stallUntil(502)
    fireDue()
    assert.deepEqual(givenUp, [], `${first} first`)
    assert.deepEqual(head.holders(), replicas)
  }
})

test('a waiting request is re-evaluated when the served head or its holders change, not on every status', async () => {
  const clock = createVirtualClock()
  const { head, report } = rig(clock)
  for (const replica of ['r1', 'r2']) report(replica, 5)
  head.take({ kind: 'feedEnd', nonce: 1, next: 6 })
  let requested = 0
  const waits = head.wait(
    () => {
      requested++
      return head.served()?.position === 6 ? 'served' : undefined
    },
    clock.nowMs() + 10_000,
    new AbortController().signal,
  )
  for (let i = 0; i < 20; i++) for (const replica of ['r1', 'r2']) report(replica, 5)
  assert.equal(requested, 1, 'nothing has changed')
  head.take({ kind: 'lost', id: 'r2' })
  assert.equal(requested, 2, 'a holder less')
  report('r1', 6)
  assert.equal(await waits, 'served')
})

test('replicas that disagree stall the head, which is logged once', async () => {
  const clock = createVirtualClock()
  const errors: string[] = []
  const { head, report } = rig(clock, { ...silent, error: (message) => errors.push(message) })
  for (const replica of ['r1', 'r2']) report(replica, 5)
  head.take({ kind: 'feedEnd', nonce: 1, next: 6 })
  for (let i = 0; i < 30; i++) {
    report('r1', 6)
    report('r2', 6, 1)
    await clock.advance(100)
  }
  assert.equal(head.served()?.position, 5)
  assert.deepEqual(errors, ['the served head is stalled although a newer head exists'])
})

test('a replica with several RPC threads counts once among the routable replicas', () => {
  const { head, report, meter } = rig(createVirtualClock())
  for (const thread of ['r1/1', 'r1/2', 'r1/3']) report(thread, 5, 0, 'r1')
  report('r2/1', 5, 0, 'r2')
  head.take({ kind: 'feedEnd', nonce: 1, next: 6 })
  assert.match(meter.render(), /^drover_gateway_routable_replicas 2$/m)
  head.take({ kind: 'lost', id: 'r2/1' })
  assert.match(meter.render(), /^drover_gateway_routable_replicas 1$/m)
})

test('the head waits a second for the only replica that has the index', async () => {
  const clock = createVirtualClock()
  const { head } = rig(clock)
  const run = async (ms: number, position: number): Promise<number | undefined> => {
    for (let passedMs = 0; passedMs < ms; passedMs += 100) {
      for (const [id, holds, at] of [
        ['a', 'state', position],
        ['b', 'state', position],
        ['c', 'index', 5],
      ] as const)
        head.take({
          kind: 'status',
          id,
          group: id,
          role: 'replica',
          holds,
          applied: at + 1,
          head: headAt(at),
          routable: true,
        })
      await clock.advance(100)
    }
    return head.served()?.position
  }
  head.take({ kind: 'feedEnd', nonce: 1, next: 6 })
  assert.deepEqual([await run(100, 5), await run(900, 6), await run(200, 6), await run(100, 7)], [5, 5, 6, 7])
})

test('a gateway returns to a feed that has lost its tail, unless that has finalized another block', () => {
  for (const branch of [0, 1]) {
    const { head, report } = rig(createVirtualClock())
    report('r1', 5)
    head.take({ kind: 'feedEnd', nonce: 1, next: 6 })
    head.take({ kind: 'lost', id: 'r1' })
    const at = { ...headAt(3, block(106, branch)), finalized: block(80, branch) }
    head.take({
      kind: 'status',
      id: 'r2',
      group: 'r2',
      role: 'replica',
      applied: 4,
      routable: true,
      head: at,
    })
    head.take({ kind: 'feedEnd', nonce: 2, next: 4 })
    head.take({ kind: 'tick' })
    assert.equal(head.served()?.head.number, branch === 0 ? 106 : 105)
  }
})

test('a gateway that restarts keeps its count of feed switches', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-'))
  await using scope = openScope('test')
  const clock = createVirtualClock()
  const feed = 'a/1'
  const open = () => DurableHead.open({ disk: createDisk(dir.path), clock, log: silent, scope })
  const before = await open()
  await new Promise<void>((resolve) => before.save({ ...headAt(5), position: indexOf(2, 5), feed }, resolve))
  const { head } = rig(clock, silent, undefined, await open())
  head.take(statusOf('r1', headAt(6)), feed)
  head.take({ kind: 'feedEnd', nonce: 1, next: 7 })
  const served = await head.wait(() => head.served(), clock.nowMs() + 1_000, scope.signal)
  assert.deepEqual(served, { ...headAt(6), position: indexOf(2, 6) })
})

function statusOf(id: string, head: DecidedHead, isAheadOfFeed = false) {
  const rest = { applied: head.position + 1, routable: true, rollbacks: NO_ROLLBACKS }
  return { kind: 'status', id, group: id, role: 'replica', head, isAheadOfFeed, ...rest } as const
}

const tooHigh = (position: number) => headAt(position, block(900 + position))
const outvoted = [statusOf('r2', headAt(5)), statusOf('r3', headAt(5))]
const goesBack = [statusOf('r1', headAt(6)), statusOf('r1', headAt(7))]

for (const [story, inputs, served] of [
  ['is outvoted and reads on', [...outvoted, statusOf('r1', tooHigh(6))], 108],
  ['goes back and reads on', goesBack, 108],
  ['is outvoted and reads no further', outvoted, 905],
  ['finds that the feed has lost it', [...outvoted, statusOf('r1', tooHigh(6), true)], 905],
  ['restarts lower', [{ kind: 'lost', id: 'r1' }, ...goesBack], 905],
  [
    'goes back after another has confirmed it',
    [statusOf('r4', tooHigh(5)), { kind: 'lost', id: 'r4' }, ...goesBack],
    905,
  ],
] as const)
  test(`the high head of a sole replica ${served === 905 ? 'stays' : 'is left'} if that replica ${story}`, () => {
    const { head } = rig(createVirtualClock())
    head.take(statusOf('r1', tooHigh(5)))
    head.take({ kind: 'feedEnd', nonce: 1, next: 6 })
    assert.equal(head.served()?.head.number, 905)
    for (const input of [...inputs, statusOf('r2', headAt(8)), statusOf('r3', headAt(8))]) head.take(input)
    assert.equal(head.served()?.head.number, served)
  })

test('a gateway reports replicas that come back on a chain without its finalized block', async () => {
  for (const branch of [0, 1]) {
    const clock = createVirtualClock()
    const codes = [] as unknown[]
    let reads = 0
    const { head } = rig(
      clock,
      { ...silent, error: (_, fields) => void codes.push(fields?.['code']) },
      async (_address, _at, number) => (++reads === 1 ? undefined : block(number, branch).hash),
    )
    head.take(statusOf('r1', headAt(5)))
    head.take({ kind: 'feedEnd', nonce: 1, next: 6 })
    head.take({ kind: 'lost', id: 'r1' })
    for (const at of [6, 7, 8]) {
      head.take(statusOf('r1', { ...headAt(at, block(100 + at, branch)), finalized: block(80 + at, branch) }))
      await clock.advance(1)
    }
    assert.deepEqual([reads, codes], [2, branch === 0 ? [] : ['gateway/finality-reverted']])
  }
})
