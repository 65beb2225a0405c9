import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadChange } from '#ethereum/chain/block/head-move.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope } from '#base/lib/scope.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { resultText } from '#ethereum/rpc/server/errors.ts'
import { createChainEvents } from './chain-events.ts'
import { BLOCK_READ_TIMEOUT_MS } from './limits.ts'
import { createEventMetrics } from './metrics.ts'

/** Parses a chain from block names: a number, with a letter for a side branch. */
const chainOf = (text: string): BlockRef[] =>
  text.split(' ').map((name) => ({ number: Number.parseInt(name, 10), hash: name as BlockHash }))

function changeOf(from: readonly BlockRef[], to: readonly BlockRef[]): HeadChange {
  let shared = 0
  while (shared < from.length && from[shared]?.hash === to[shared]?.hash) shared++
  return {
    join: from[shared - 1] as BlockRef,
    removed: from.slice(shared).toReversed(),
    added: to.slice(shared),
  }
}

/** @param heads one chain for each feed position, starting at 1 */
function rig(...heads: readonly string[]) {
  const chains = heads.map(chainOf)
  const parents = new Map(
    chains.flatMap((chain) => chain.map((block, i) => [block.hash, chain[i - 1]?.hash])),
  )
  const scope = openScope('test')
  const clock = createVirtualClock()
  const requested: string[] = []
  const cluster = { isUnreachable: false }
  const events = createChainEvents(
    {
      clock,
      log: silent,
      metrics: createEventMetrics(createMeterRegistry()),
      async request(body) {
        const { method, params } = JSON.parse(fromUtf8(body))
        if (cluster.isUnreachable) return undefined
        requested.push(`${method} ${params[0]}`)
        const json = JSON.stringify({
          hash: params[0],
          number: Number.parseInt(params[0], 10),
          parentHash: parents.get(params[0]),
        })
        return { batch: false, items: [{ kind: 'responded', json: resultText('1', json) }] }
      },
    },
    scope,
  )
  const received = new Map<string, string[]>()
  const close = events.close
  return {
    close,
    clock,
    scope,
    cluster,
    requested,
    received: (id: string) => received.get(id),
    open(id: string, then = (_event: string): void => {}) {
      const mine: string[] = []
      received.set(id, mine)
      const notify = (result: Uint8Array): undefined => {
        const event = JSON.parse(fromUtf8(result)).hash
        mine.push(event)
        then(event)
      }
      events.open(id, { kind: 'headers' }, { notify, onLost: (reason) => void mine.push(reason) })
    },
    learn(...positions: readonly number[]) {
      for (const position of positions) {
        const from = chains[position - 2] as BlockRef[]
        const to = chains[position - 1] as BlockRef[]
        events.addMove({ position, change: changeOf(from, to), isDirect: true })
      }
    },
    /** Reports a move whose intermediate blocks no master has seen arrive. */
    learnUnseen(position: number) {
      const from = chains[position - 2] as BlockRef[]
      const to = chains[position - 1] as BlockRef[]
      events.addMove({ position, change: changeOf(from, to) })
    },
    serve(position: number) {
      const head = chains[position - 1]?.at(-1) as BlockRef
      events.served({ position, head, safe: head, finalized: head })
    },
  }
}

test('ChainEvents delivers skipped heads in order if they are on the new branch', async () => {
  const { learn, serve, open, received, clock, scope } = rig(
    '0 1',
    '0 1 2 3',
    '0 1 2 3b',
    '0 1 2 3b 4b 5b',
    '0 1 2 3b 4b 5b 6b',
  )
  serve(1)
  open('a')
  learn(2, 3, 4, 5)
  serve(5)
  await clock.advance(1)
  assert.deepEqual(received('a'), ['3b', '5b', '6b'])
  await scope.close()
})

test('ChainEvents delivers each block of a move that is not known to be direct', async () => {
  const { learn, learnUnseen, serve, open, received, clock, scope } = rig(
    '0 1',
    '0 1 2 3 4',
    '0 1 2 3 4 5 6',
    '0 1 2 3 4 5b 6b 7b',
  )
  serve(1)
  open('a')
  learnUnseen(2)
  learn(3)
  serve(3)
  learnUnseen(4)
  serve(4)
  await clock.advance(1)
  assert.deepEqual(received('a'), ['2', '3', '4', '6', '5b', '6b', '7b'])
  await scope.close()
})

test('ChainEvents does not repeat a block that was reorged out and returned below a new head', async () => {
  const { learn, serve, open, received, clock, scope } = rig('0 1', '0 1 2', '0 1 2b', '0 1 2 3', '0 1 2 3 4')
  serve(1)
  open('a')
  for (const position of [2, 3, 4, 5]) {
    learn(position)
    serve(position)
  }
  await clock.advance(1)
  assert.deepEqual(received('a'), ['2', '2b', '3', '4'])
  await scope.close()
})

test('ChainEvents reads headers when moves are missing, and defers later subscriptions and heads', async () => {
  const { serve, learn, open, received, clock, requested, scope } = rig(
    '0 1 2 3',
    '0 1 2b 3b',
    '0 1 2b 3b 4b',
  )
  serve(1)
  open('a')
  serve(2)
  open('b')
  learn(3)
  serve(3)
  assert.deepEqual(received('a'), [])
  await clock.advance(1)
  assert.deepEqual(
    requested.slice(0, 4).toSorted(),
    ['2', '2b', '3', '3b'].map((hash) => `eth_getHeaderByHash ${hash}`),
  )
  assert.deepEqual([received('a'), received('b')], [['2b', '3b', '4b'], ['4b']])
  await scope.close()
})

test('ChainEvents retries a read until a member responds, and closes the consumer on timeout', async () => {
  const { serve, learn, open, received, clock, cluster, scope } = rig('0 1', '0 1 2', '0 1 2 3')
  serve(1)
  open('a')
  learn(2, 3)
  cluster.isUnreachable = true
  serve(2)
  await clock.advance(BLOCK_READ_TIMEOUT_MS / 2)
  assert.deepEqual(received('a'), [])
  cluster.isUnreachable = false
  await clock.advance(2_000)
  assert.equal(received('a')?.length, 1)
  cluster.isUnreachable = true
  serve(3)
  await clock.advance(2 * BLOCK_READ_TIMEOUT_MS)
  assert.equal(received('a')?.at(-1), 'unreadable')
  await scope.close()
})

for (const what of ['a block', 'the path to a head'])
  test(`ChainEvents reports no loss if it stops while it reads ${what}`, async () => {
    const { serve, learn, open, received, clock, cluster, scope } = rig('0 1', '0 1 2 3')
    serve(1)
    open('a')
    if (what === 'a block') learn(2)
    cluster.isUnreachable = true
    serve(2)
    await clock.advance(1)
    await scope.close()
    assert.deepEqual(received('a'), [])
  })

test('ChainEvents keeps the order for other consumers when one closes during delivery', async () => {
  const { serve, learn, open, close, received, clock, scope } = rig('0 1', '0 1 2', '0 1 2 3', '0 1 2 3 4')
  serve(1)
  open('a', (event) => event === '3' && close('a'))
  open('b')
  serve(2)
  learn(3, 4)
  serve(3)
  serve(4)
  await clock.advance(1)
  assert.deepEqual(
    [received('a'), received('b')],
    [
      ['2', '3'],
      ['2', '3', '4'],
    ],
  )
  await scope.close()
})

test('ChainEvents reports blocks as heads if no replica retains their moves', async () => {
  const { serve, learn, open, received, clock, scope } = rig('0 1', '0 1 2', '0 1 2 3', '0 1 2 3 4 5')
  serve(1)
  open('a')
  learn(4)
  serve(4)
  await clock.advance(1)
  assert.deepEqual(received('a'), ['2', '3', '5'])
  await scope.close()
})
