import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMachine } from '#ethereum/rpc/subscriptions/machine.ts'
import { BlockData } from './block-data.ts'
import { type BlockEvent, EventQueue, type Matcher } from './event-queue.ts'
import { type LogCriteria, LogMatcher } from './logs.ts'
import { ReceiptMatcher } from './receipts.ts'
import { createSubscriptions, isWaiting, step, type SubscriptionInput } from './subscriptions.ts'
import { LOG_UNITS } from './work.ts'

interface Log {
  readonly address: string
  readonly topics: readonly string[]
}

const range = (length: number): number[] => Array.from({ length }, (_, i) => i)
const blockAt = (number: number) => ({ number, hash: `0x${number}` as BlockHash })
const headAt = (number: number) => ({ position: number, head: blockAt(number) })

function eventAt(move: number, isRemoved = false): BlockEvent {
  return { move, from: headAt(move - 1), to: headAt(move), block: blockAt(move), isRemoved }
}

/** Builds receipts with fields that resemble logs and JSON syntax, which must not confuse the scan. */
function receiptsOf(transactions: readonly (readonly Log[])[]) {
  let logIndex = 0
  return transactions.map((logs, i) => ({
    calls: [{ address: 'a', topics: [], transactionHash: 'tx0', logs: [] }],
    note: 'logs',
    revertReason: '\\"}]{[\\',
    transactionHash: `tx${i}`,
    logs: logs.map((log) => ({ ...log, extra: { text: '}"' }, logIndex: logIndex++, removed: false })),
  }))
}

/** The slow twin of the indexes. */
function isMatch({ addresses, topics }: LogCriteria, log: Log): boolean {
  if (addresses.length > 0 && !addresses.includes(log.address)) return false
  if (topics.length > log.topics.length) return false
  return topics.every((any, i) => any.length === 0 || any.includes(log.topics[i] as string))
}

const term = fc.constantFrom('a', 'b', 'c', 'd')
const alternatives = fc.oneof(fc.constant([]), fc.array(term, { maxLength: 4 }))
const anyLog = fc.record({ address: term, topics: fc.array(term, { maxLength: 4 }) })
const anyBound = fc.option(fc.nat(6), { nil: undefined, freq: 2 })
const anyCriteria = fc.record({
  addresses: alternatives,
  topics: fc.array(alternatives, { maxLength: 4 }),
  fromBlock: anyBound,
  toBlock: anyBound,
})

/**
 * Checks a matcher against its slow twin, while consumers open and close between any two steps of its work. A consumer must
 * receive exactly its results, or the first of them if it was closed, and nothing after that.
 */
async function checkAgainstTwin<Criteria>(
  createMatcher: () => Matcher<Criteria>,
  criteria: fc.Arbitrary<Criteria>,
  twin: (wanted: Criteria, receipts: ReturnType<typeof receiptsOf>, event: BlockEvent) => unknown[],
): Promise<void> {
  const action = fc.oneof(
    fc.record({ open: criteria }),
    fc.record({ reopen: fc.nat() }),
    fc.record({ close: fc.nat() }),
    fc.record({ work: fc.integer({ min: 1, max: 400 }) }),
    fc.record({
      transactions: fc.array(fc.array(anyLog, { maxLength: 8 }), { maxLength: 4 }),
      isRemoved: fc.boolean(),
      indent: fc.nat(1),
    }),
  )

  const check = fc.property(fc.array(action, { maxLength: 80, size: 'max' }), (actions) => {
    const queue = new EventQueue(createMatcher(), 'receipts')
    const consumers: { wanted: Criteria; isOpen: boolean; expected: unknown[]; received: unknown[] }[] = []
    const blocks: BlockData[] = []

    const open = (wanted: Criteria): void => {
      queue.open(String(consumers.length), wanted, blocks.length)
      consumers.push({ wanted, isOpen: true, expected: [], received: [] })
    }
    const work = (units: number): void => {
      const event = queue.next()
      if (event === undefined) return
      if (!queue.isMatching()) queue.begin(blocks[event.move - 1] as BlockData)

      for (const { ids, results } of queue.match(units).deliveries)
        for (const consumer of ids.map((id) => consumers[Number(id)])) {
          assert.ok(consumer?.isOpen)
          consumer.received.push(...results.map(({ json }) => JSON.parse(json)))
        }
    }

    for (const one of actions) {
      if ('open' in one) open(one.open)
      else if ('work' in one) work(one.work)
      else if ('reopen' in one) {
        const earlier = consumers[one.reopen % consumers.length]
        if (earlier !== undefined) open(earlier.wanted)
      } else if ('close' in one) {
        const id = one.close % consumers.length
        queue.close(String(id))
        if (consumers[id] !== undefined) consumers[id].isOpen = false
      } else {
        const receipts = receiptsOf(one.transactions)
        const event = eventAt(
          blocks.push(new BlockData(JSON.stringify(receipts, null, one.indent))),
          one.isRemoved,
        )
        queue.enqueue(event)
        for (const { wanted, expected } of consumers) expected.push(...twin(wanted, receipts, event))
      }
    }
    while (queue.size() > 0) work(7)

    for (const { isOpen, expected, received } of consumers)
      assert.deepEqual(received, isOpen ? expected : expected.slice(0, received.length))
  })
  await fc.assert(check)
}

test('LogMatcher agrees with testing every log, while consumers come and go in the middle of blocks', async () => {
  await checkAgainstTwin<LogCriteria>(
    () => new LogMatcher(),
    anyCriteria,
    (wanted, receipts, { block, isRemoved }) => {
      if (block.number < (wanted.fromBlock ?? 0) || block.number > (wanted.toBlock ?? Infinity)) return []
      const matching = receipts.flatMap(({ logs }) => logs).filter((log) => isMatch(wanted, log))
      return matching.map((log) => ({ ...log, removed: isRemoved }))
    },
  )
})

test('ReceiptMatcher agrees with testing every receipt, while consumers come and go in the middle of blocks', async () => {
  await checkAgainstTwin(
    () => new ReceiptMatcher(),
    fc.record({
      transactions: fc.array(
        fc.nat(5).map((i) => `tx${i}`),
        { maxLength: 4 },
      ),
    }),
    ({ transactions }, receipts) => {
      const chosen = receipts.filter(
        (one) => transactions.length === 0 || transactions.includes(one.transactionHash),
      )
      return chosen.length === 0 ? [] : [chosen]
    },
  )
})

test('LogMatcher lists the consumers of a single log as testing each would', async () => {
  await fc.assert(
    fc.property(fc.array(anyCriteria, { maxLength: 30, size: 'max' }), anyLog, (all, log) => {
      const matcher = new LogMatcher()
      for (const [id, criteria] of all.entries()) matcher.add(String(id), criteria)
      assert.deepEqual(
        matcher
          .idsMatching(log)
          .map(Number)
          .sort((a, b) => a - b),
        range(all.length).filter((id) => isMatch(all[id] as LogCriteria, log)),
      )
    }),
  )
})

/** Returns the work for one block whose index is complete, and the number of notifications. */
function costOf<Criteria>(matcher: Matcher<Criteria>, all: readonly Criteria[], data: BlockData) {
  const queue = new EventQueue(matcher, 'receipts')
  for (const [id, criteria] of all.entries()) queue.open(String(id), criteria, 0)
  data.indexed().toArray()

  queue.enqueue(eventAt(1))
  queue.begin(data)
  const { deliveries, units } = queue.match(Infinity)
  return {
    units,
    notifications: deliveries.reduce((sum, { ids, results }) => sum + ids.length * results.length, 0),
  }
}

const COUNT = 2_000
/** Transfers of one token through one router. Every tenth wallet sends one, and every tenth receives one. */
const TRANSFERS = range(COUNT).map((i) => ({
  address: 'token',
  topics: ['transfer', `w${10 * i}`, `w${10 * i + 1}`, 'router'],
}))
const BLOCK = new BlockData(JSON.stringify(receiptsOf(TRANSFERS.map((log) => [log]))))
const wallets = (i: number): string[] => range(200).map((j) => (j === 0 ? `w${i}` : `idle${i + j}`))

const SHAPES: Record<string, (i: number) => LogCriteria> = {
  'a sender': (i) => ({ addresses: [], topics: [['transfer'], [`w${i}`]] }),
  'a recipient': (i) => ({ addresses: [], topics: [['transfer'], [], [`w${i}`]] }),
  'a token and a wallet': (i) => ({ addresses: ['token'], topics: [['transfer'], [`w${i}`]] }),
  'a wallet and a common later topic': (i) => ({ addresses: [], topics: [[], [`w${i}`], [], ['router']] }),
  'a contract and common topics': (i) => ({
    addresses: [`c${i}`],
    topics: [['transfer'], [], [], ['router']],
  }),
  'an event of the token': (i) => ({ addresses: ['token'], topics: [[`e${i}`]] }),
  'a list of wallets': (i) => ({ addresses: [], topics: [[], wallets(i)] }),
  'a list of tokens and a wallet': (i) => ({ addresses: ['token', ...wallets(0)], topics: [[], [`w${i}`]] }),
  'the same wallet': () => ({ addresses: [], topics: [['transfer'], ['w0']] }),
  'past blocks': (i) => ({ addresses: ['token'], topics: [], fromBlock: 2 + i }),
}

for (const [name, criteriaOf] of Object.entries(SHAPES))
  test(`LogMatcher costs the logs plus the notifications if each consumer wants ${name}`, () => {
    const { units, notifications } = costOf(new LogMatcher(), range(COUNT).map(criteriaOf), BLOCK)
    assert.ok(
      units <= 10 * COUNT + 3 * LOG_UNITS * notifications,
      `${units} units for ${notifications} notifications`,
    )
  })

test('LogMatcher tests no log that has too few topics', () => {
  const short = TRANSFERS.map(({ address, topics }) => ({ address, topics: topics.slice(0, 3) }))
  const all = range(COUNT).map((i) => ({ addresses: [], topics: [['transfer', `e${i}`], [], [], []] }))
  const { units } = costOf(new LogMatcher(), all, new BlockData(JSON.stringify(receiptsOf([short]))))
  assert.ok(units <= 20 * COUNT, `${units} units`)
})

test('LogMatcher selects once for all consumers that differ only in their bounds', () => {
  const logs = range(COUNT).map((i) => ({ address: `c${i % 2}`, topics: [`e${i % 2}`] }))
  const all = range(COUNT).map((i) => ({ addresses: ['c0'], topics: [['e1']], toBlock: 1 + i }))
  const { units } = costOf(new LogMatcher(), all, new BlockData(JSON.stringify(receiptsOf([logs]))))
  assert.ok(units <= 10 * COUNT, `${units} units`)
})

test('BlockData throws the error of a malformed log to every caller', () => {
  const data = new BlockData('[{"logs":[{"address":"a","topics":null}]}]')
  for (let i = 0; i < 2; i++) assert.throws(() => data.indexed().take(10).toArray(), TypeError)
})

test('LogMatcher does no work for the wallets that a small block lacks', () => {
  const small = new BlockData(JSON.stringify(receiptsOf([TRANSFERS.slice(0, 1)])))
  for (const name of ['a sender', 'a token and a wallet', 'a contract and common topics']) {
    const { units } = costOf(new LogMatcher(), range(COUNT).map(SHAPES[name] as () => LogCriteria), small)
    assert.ok(units < COUNT / 10, `${name}: ${units} units`)
  }
})

test('a single consumer, as in a replay, does no work for the other logs and receipts of an indexed block', () => {
  const logs = costOf(new LogMatcher(), [{ addresses: ['token'], topics: [['transfer'], ['w0']] }], BLOCK)
  const receipts = costOf(new ReceiptMatcher(), [{ transactions: ['tx7'] }], BLOCK)
  for (const { units, notifications } of [logs, receipts])
    assert.deepEqual([units < COUNT / 10, notifications], [true, 1])
})

test('ReceiptMatcher costs the receipts plus the notifications', () => {
  const all = range(COUNT).map((i) => ({ transactions: [`tx${10 * i}`] }))
  const { units, notifications } = costOf(new ReceiptMatcher(), all, BLOCK)
  assert.equal(notifications, COUNT / 10)
  assert.ok(units <= 10 * COUNT, `${units} units`)
})

test('step spreads a large block over time slices, and lets no later event or idle report overtake it', () => {
  const state = createSubscriptions()
  const received: string[] = []
  let pauses = 0
  const take = (input: SubscriptionInput): void => {
    const effects = step(state, input)
    for (const effect of effects) {
      if (effect.kind === 'pause') pauses++
      if (effect.kind === 'notify')
        for (const id of effect.ids)
          for (const { logIndex } of effect.results)
            received.push(`${id} ${effect.event.isRemoved} ${logIndex}`)
    }
    const results = effects.flatMap((effect) => (effect.kind === 'notify' ? effect.results : []))
    assert.ok(results.length < COUNT)
  }
  const all = { kind: 'logs', addresses: [], topics: [] } as const
  const move = (from: number, to: number) =>
    ({ kind: 'moved', from: headAt(from), to: headAt(to), heads: [] }) as const

  take({ kind: 'opened', id: 'early', filter: all })
  take({ ...move(0, 1), change: { join: blockAt(0), removed: [], added: [blockAt(1)] } })
  take({ kind: 'read', block: blockAt(1).hash, part: 'receipts', data: new BlockData(BLOCK.json) })
  take({ kind: 'opened', id: 'late', filter: all })
  take({ ...move(1, 0), change: { join: blockAt(0), removed: [blockAt(1)], added: [] } })
  assert.deepEqual([pauses, received], [1, []])

  for (let continued = 0; continued < pauses; continued++) {
    assert.ok(isWaiting(state))
    take({ kind: 'continued' })
  }
  const expected = (prefix: string): string[] => range(COUNT).map((i) => `${prefix} ${i}`)
  assert.deepEqual(
    Object.groupBy(received, (text) => text.split(' ')[0] as string),
    {
      __proto__: null,
      early: [...expected('early false'), ...expected('early true')],
      late: expected('late true'),
    },
  )
  assert.ok(!isWaiting(state))
})

const ALL_LOGS = { kind: 'logs', addresses: [], topics: [] } as const
const FIRST_MOVE = {
  kind: 'moved',
  from: headAt(0),
  to: headAt(1),
  heads: [blockAt(1)],
  change: { join: blockAt(0), removed: [], added: [blockAt(1)] },
} as const

test('step closes no consumer whose block is being matched if another read of it fails', () => {
  const state = createSubscriptions()
  const of = { block: blockAt(1).hash, part: 'receipts' } as const
  step(state, { kind: 'opened', id: 'logs', filter: ALL_LOGS })
  step(state, FIRST_MOVE)
  assert.deepEqual(step(state, { kind: 'read', ...of, data: new BlockData(BLOCK.json) }), [{ kind: 'pause' }])
  assert.deepEqual(step(state, { kind: 'unreadable', ...of }), [])
})

test('createMachine pauses only once the time of a slice has passed', async () => {
  const pausesIf = async (stepMs: number): Promise<number> => {
    await using scope = openScope('test')
    let nowMs = 0
    let pauses = 0
    const clock = {
      ...createVirtualClock(),
      nowMs: () => (nowMs += stepMs),
      sleep: async () => void pauses++,
    }

    let logs = 0
    const done = Promise.withResolvers<void>()
    const dispatch = createMachine(
      createSubscriptions(),
      { read: async () => new BlockData(BLOCK.json), clock, scope },
      {
        notify({ results }) {
          logs += results.length
          if (logs === COUNT) done.resolve()
        },
        lose: () => assert.fail(),
      },
    )
    dispatch({ kind: 'opened', id: 'logs', filter: ALL_LOGS })
    dispatch(FIRST_MOVE)
    await done.promise
    return pauses
  }

  const steps = await pausesIf(5)
  assert.ok(steps >= 4)
  assert.deepEqual([await pausesIf(0), await pausesIf(2.5)], [0, Math.floor(steps / 2)])
})
