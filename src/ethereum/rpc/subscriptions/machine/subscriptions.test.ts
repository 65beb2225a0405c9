import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadChange } from '#ethereum/chain/block/head-move.ts'
import { BlockData } from './block-data.ts'
import type { BlockPart } from './event-queue.ts'
import type { ServedMove, ServedPosition } from './served-move.ts'
import {
  CACHE_ENTRIES_MAX,
  createSubscriptions,
  type SubscriptionFilter,
  step,
  type SubscriptionEffect,
  type SubscriptionInput,
  QUEUED_BLOCKS_MAX,
} from './subscriptions.ts'

/**
 * A chain from block 0, as block names: a number, with a letter for a side branch. `5-` has no transactions.
 */
type Chain = readonly string[]

const chainOf = (text: string): Chain => text.split(' ')
const blockOf = (name: string): BlockRef => ({ number: Number.parseInt(name, 10), hash: name as BlockHash })

function changeOf(from: Chain, to: Chain): HeadChange {
  let shared = 0
  while (shared < from.length && from[shared] === to[shared]) shared++
  return {
    join: blockOf(from[shared - 1] as string),
    removed: from.slice(shared).toReversed().map(blockOf),
    added: to.slice(shared).map(blockOf),
  }
}

function moveOf(from: Chain, to: Chain): ServedMove {
  const [old, young] = [from, to].map((chain) => ({ position: 0, head: blockOf(chain.at(-1) as string) }))
  return { from: old as ServedPosition, to: young as ServedPosition, change: changeOf(from, to), heads: [] }
}

/** Each block has two transactions, with two logs and one log. */
function partOf(part: BlockPart, name: string): string {
  if (part === 'header') return JSON.stringify(`header ${name}`)
  const log = (index: number) => ({
    address: `0x0${index}`,
    topics: [`0xa${index}`, '0xbb'],
    blockHash: name,
    logIndex: index,
    removed: false,
  })
  if (name.endsWith('-')) return '[]'
  return JSON.stringify([
    { transactionHash: `first of ${name}`, logs: [log(0), log(1)] },
    { transactionHash: `second of ${name}`, logs: [log(2)] },
  ])
}

const ALL_LOGS: SubscriptionFilter = { kind: 'logs', addresses: [], topics: [] }
const ALL_RECEIPTS: SubscriptionFilter = { kind: 'receipts', transactions: [] }

/** Abbreviates a result: `+4.1` is log 1 of block 4, and `-4.1` is its removal. */
function short(result: string): string {
  const value = JSON.parse(result)
  if (typeof value === 'string') return value
  if (Array.isArray(value)) return value.map(({ transactionHash }) => transactionHash).join(', ')
  return `${value.removed ? '-' : '+'}${value.blockHash}.${value.logIndex}`
}

function createRig(consumers: Readonly<Record<string, SubscriptionFilter>> = {}) {
  const view = createSubscriptions()
  const received = new Map<string, string[]>()
  const reads: { readonly block: BlockRef; readonly part: BlockPart }[] = []
  const lost: (SubscriptionEffect & { kind: 'lose' })[] = []
  const take = (input: SubscriptionInput): void => {
    for (const effect of step(view, input)) {
      if (effect.kind === 'read') reads.push(effect)
      else if (effect.kind === 'lose') lost.push(effect)
      else if (effect.kind === 'pause') take({ kind: 'continued' })
      else
        for (const id of effect.ids) received.get(id)?.push(...effect.results.map(({ json }) => short(json)))
    }
  }
  const rig = {
    take,
    received: (id: string) => received.get(id),
    reads,
    lost,
    open(id: string, interest: SubscriptionFilter) {
      received.set(id, [])
      take({ kind: 'opened', id, filter: interest })
    },
    /** @param heads names of added blocks; by default the last one */
    move(from: Chain, to: Chain, heads: Chain = to.slice(-1)) {
      take({ kind: 'moved', ...moveOf(from, to), heads: heads.map(blockOf) })
    },
    /** Responds to reads until none is pending. */
    response() {
      for (let read = reads.shift(); read !== undefined; read = reads.shift())
        take({
          kind: 'read',
          part: read.part,
          block: read.block.hash,
          data: new BlockData(partOf(read.part, read.block.hash)),
        })
    },
  }
  for (const [id, interest] of Object.entries(consumers)) rig.open(id, interest)
  return rig
}

const EVERY_KIND = {
  heads: { kind: 'headers' },
  logs: ALL_LOGS,
  receipts: ALL_RECEIPTS,
} as const satisfies Record<string, SubscriptionFilter>

const changes = {
  'the next block': {
    from: '0 1',
    to: '0 1 2',
    heads: ['header 2'],
    receipts: ['first of 2, second of 2'],
    logs: ['+2.0', '+2.1', '+2.2'],
  },
  'an empty block has only a head': {
    from: '0 1',
    to: '0 1 2-',
    heads: ['header 2-'],
    logs: [],
    receipts: [],
  },
  'a jump emits all logs, but only the last head and its receipts': {
    from: '0',
    to: '0 1 2- 3',
    heads: ['header 3'],
    receipts: ['first of 3, second of 3'],
    logs: ['+1.0', '+1.1', '+1.2', '+3.0', '+3.1', '+3.2'],
  },
  'a sibling': {
    from: '0 1 2',
    to: '0 1 2b',
    heads: ['header 2b'],
    receipts: ['first of 2b, second of 2b'],
    logs: ['-2.0', '-2.1', '-2.2', '+2b.0', '+2b.1', '+2b.2'],
  },
  'a shorter branch; the removed logs come oldest first too': {
    from: '0 1 2 3',
    to: '0 1b',
    heads: ['header 1b'],
    receipts: ['first of 1b, second of 1b'],
    logs: ['-1', '-2', '-3', '+1b'].flatMap((block) => [0, 1, 2].map((log) => `${block}.${log}`)),
  },
  'back to an ancestor, except that its logs do not come again': {
    from: '0 1 2',
    to: '0 1',
    heads: ['header 1'],
    receipts: ['first of 1, second of 1'],
    logs: ['-2.0', '-2.1', '-2.2'],
  },
  'the same head again': { from: '0 1', to: '0 1', heads: [], logs: [], receipts: [] },
}

for (const [title, { from, to, ...expected }] of Object.entries(changes))
  test(`step emits events as geth does: ${title}`, () => {
    const rig = createRig(EVERY_KIND)
    rig.move(chainOf(from), chainOf(to))
    rig.response()
    for (const [id, events] of Object.entries(expected)) assert.deepEqual(rig.received(id), events, id)
  })

test('step emits every intermediate head of the cluster, and no other block', () => {
  const rig = createRig(EVERY_KIND)
  rig.move(chainOf('0'), chainOf('0 1 2 3 4'), ['2', '4'])
  rig.response()
  assert.deepEqual(rig.received('heads'), ['header 2', 'header 4'])
  assert.deepEqual(rig.received('receipts'), ['first of 2, second of 2', 'first of 4, second of 4'])
})

test('step emits a removed log that differs from the original only in `removed`', () => {
  const view = createSubscriptions()
  const results: unknown[] = []
  const take = (input: SubscriptionInput): void => {
    for (const effect of step(view, input))
      if (effect.kind === 'notify') results.push(...effect.results.map(({ json }) => JSON.parse(json)))
      else if (effect.kind === 'read')
        take({
          kind: 'read',
          part: effect.part,
          block: effect.block.hash,
          data: new BlockData(partOf('receipts', effect.block.hash)),
        })
  }
  take({ kind: 'opened', id: 'a', filter: { ...ALL_LOGS, addresses: ['0x01'] } as SubscriptionFilter })
  take({ kind: 'moved', ...moveOf(['0'], ['0', '1']) })
  take({ kind: 'moved', ...moveOf(['0', '1'], ['0', '1b-']) })
  const [first, removed] = results as [object, object]
  assert.equal(results.length, 2)
  assert.deepEqual(removed, { ...first, removed: true })
})

test('step filters new and removed logs by address, topics and block bounds', () => {
  const wanted = {
    address: { addresses: ['0x01', '0x02'], topics: [] },
    topic: { addresses: [], topics: [['0xa0', '0xa2'], ['0xbb']] },
    'any topic must exist': { addresses: [], topics: [[], [], []] },
    from: { addresses: ['0x00'], topics: [], fromBlock: 2 },
    to: { addresses: ['0x00'], topics: [], toBlock: 1 },
  }
  const rig = createRig(
    Object.fromEntries(Object.entries(wanted).map(([id, criteria]) => [id, { kind: 'logs', ...criteria }])),
  )
  rig.move(chainOf('0'), chainOf('0 1 2'))
  rig.move(chainOf('0 1 2'), chainOf('0'))
  rig.response()
  assert.deepEqual(rig.received('address'), ['+1.1', '+1.2', '+2.1', '+2.2', '-1.1', '-1.2', '-2.1', '-2.2'])
  assert.deepEqual(rig.received('topic'), ['+1.0', '+1.2', '+2.0', '+2.2', '-1.0', '-1.2', '-2.0', '-2.2'])
  assert.deepEqual(rig.received('any topic must exist'), [])
  assert.deepEqual(rig.received('from'), ['+2.0', '-2.0'])
  assert.deepEqual(rig.received('to'), ['+1.0', '-1.0'])
})

test('step emits only the receipts of selected transactions, and nothing if a block has none', () => {
  const rig = createRig({ chosen: { kind: 'receipts', transactions: ['second of 2', 'other'] } })
  rig.move(chainOf('0'), chainOf('0 1'))
  rig.move(chainOf('0 1'), chainOf('0 1 2'))
  rig.response()
  assert.deepEqual(rig.received('chosen'), ['second of 2'])
})

test('step reads a block once, and only if a consumer needs it', () => {
  const rig = createRig()
  rig.move(chainOf('0'), chainOf('0 1'))
  assert.equal(rig.reads.length, 0)
  for (const id of ['a', 'b']) rig.open(id, ALL_LOGS)
  rig.open('c', ALL_RECEIPTS)
  rig.move(chainOf('0 1'), chainOf('0 1 2'))
  assert.deepEqual(rig.reads, [{ kind: 'read', part: 'receipts', block: blockOf('2') }])
  rig.response()
  rig.move(chainOf('0 1 2'), chainOf('0 1 2b-'))
  assert.deepEqual(
    rig.reads.map((read) => read.block.hash),
    ['2b-'],
  )
})

test('step sends a new consumer only later moves, even while older ones are pending', () => {
  const rig = createRig({ old: ALL_LOGS })
  rig.move(chainOf('0'), chainOf('0 1'))
  rig.open('young', ALL_LOGS)
  rig.move(chainOf('0 1'), chainOf('0 1 2'))
  rig.response()
  assert.deepEqual(rig.received('old'), ['+1.0', '+1.1', '+1.2', '+2.0', '+2.1', '+2.2'])
  assert.deepEqual(rig.received('young'), ['+2.0', '+2.1', '+2.2'])
})

test('step closes only the consumers that wait for an unreadable block', () => {
  const rig = createRig({ logs: ALL_LOGS, heads: { kind: 'headers' } })
  rig.move(chainOf('0'), chainOf('0 1'))
  rig.open('young', ALL_LOGS)
  rig.take({ kind: 'unreadable', block: '1' as BlockHash, part: 'receipts' })
  rig.reads.splice(0)
  rig.take({
    kind: 'read',
    block: '1' as BlockHash,
    part: 'header',
    data: new BlockData(partOf('header', '1')),
  })
  rig.move(chainOf('0 1'), chainOf('0 1 2'))
  rig.response()
  assert.deepEqual(rig.lost, [{ kind: 'lose', ids: ['logs'], reason: 'unreadable' }])
  assert.deepEqual(
    [rig.received('logs'), rig.received('young')?.length, rig.received('heads')?.length],
    [[], 3, 2],
  )
})

test('step closes consumers instead of leaving a gap if the path is unknown or the queue overflows', () => {
  const jumped = createRig(EVERY_KIND)
  jumped.take({ kind: 'jumped' })
  assert.deepEqual(jumped.lost.flatMap(({ ids }) => ids).toSorted(), Object.keys(EVERY_KIND).toSorted())

  const behind = createRig({ logs: ALL_LOGS })
  const long = Array.from({ length: QUEUED_BLOCKS_MAX + 2 }, (_, number) => String(number))
  behind.move(long.slice(0, 1), long.slice(0, -1))
  assert.deepEqual(behind.lost, [])
  behind.move(long.slice(0, -1), long)
  assert.deepEqual(behind.lost, [{ kind: 'lose', ids: ['logs'], reason: 'behind' }])
})

/**
 * A step of a random history: a head move, a consumer opening or closing, or the response to a pending read.
 */
const steps = fc.array(
  fc.oneof(
    fc.record({ back: fc.nat(4), forward: fc.integer({ min: 1, max: 3 }) }),
    fc.record({ toggle: fc.nat(5) }),
    fc.record({ response: fc.nat(9) }),
  ),
  { maxLength: 60 },
)

test("step delivers each consumer's events in order, however late the blocks are read", async () => {
  await fc.assert(
    fc.property(steps, (history) => {
      const rig = createRig()
      const expected = new Map<string, string[]>()
      const open = new Map<number, string>()
      let chain: Chain = ['0']
      let names = 0
      for (const one of history) {
        if ('back' in one) {
          const kept = chain.slice(0, Math.max(1, chain.length - one.back))
          const added = Array.from({ length: one.forward }, (_, i) => `${kept.length + i}#${++names}`)
          const next = [...kept, ...added]
          const logs = (sign: string, blocks: Chain) =>
            blocks.flatMap((b) => [0, 1, 2].map((i) => `${sign}${b}.${i}`))
          for (const [slot, id] of open)
            expected
              .get(id)
              ?.push(
                ...(slot % 2 === 0
                  ? [...logs('-', chain.slice(kept.length)), ...logs('+', added)]
                  : [`header ${added.at(-1)}`]),
              )
          rig.move(chain, next)
          chain = next
        } else if ('toggle' in one) {
          const id = open.get(one.toggle)
          if (id === undefined) {
            const fresh = `consumer ${++names}`
            expected.set(fresh, [])
            open.set(one.toggle, fresh)
            rig.open(fresh, one.toggle % 2 === 0 ? ALL_LOGS : { kind: 'headers' })
          } else {
            open.delete(one.toggle)
            expected.delete(id)
            rig.take({ kind: 'closed', id })
          }
        } else {
          const [read] = rig.reads.splice(one.response % Math.max(1, rig.reads.length), 1)
          if (read !== undefined)
            rig.take({
              kind: 'read',
              part: read.part,
              block: read.block.hash,
              data: new BlockData(partOf(read.part, read.block.hash)),
            })
        }
      }
      rig.response()
      for (const [id, events] of expected) assert.deepEqual(rig.received(id), events)
    }),
  )
})

test('the cache keeps only recent headers, however small they are', () => {
  const { cache } = createSubscriptions()
  for (let i = 0; i <= CACHE_ENTRIES_MAX; i++) cache.set(String(i), new BlockData('{}'))
  assert.deepEqual([cache.get('0'), cache.get('1')?.json], [undefined, '{}'])
})
