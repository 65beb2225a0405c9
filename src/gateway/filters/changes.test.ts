import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createHeadPaths } from '#ethereum/rpc/subscriptions/head-paths.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openScope } from '#base/lib/scope.ts'
import { indexOf } from '#gateway/head/leases/messages.ts'
import type { ServedPosition } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { errorText, resultText } from '#ethereum/rpc/server/errors.ts'
import { logChanges } from './changes.ts'
import { createServedHeads } from './served-heads.ts'
import { POLLS_BEFORE_SHARING, SharedLogs } from './shared-logs.ts'

const numbers = (first: number, last: number): number[] =>
  Array.from({ length: last - first + 1 }, (_, i) => first + i)

/** The last block that all branches share. */
const FORK = 150

const positionAt = (number: number, switches = 0) => headAt(indexOf(switches, number), block(number))

/** Polls a gateway that has served these heads. A poll returns block numbers, negative for removed blocks. */
function gatewayWith(served: readonly ReturnType<typeof positionAt>[], logCharacters = 0) {
  const heads = createServedHeads()
  for (const head of served) heads.served(head)
  const paths = createHeadPaths({
    parentOf: async ({ number, hash }) => block(number - 1, number - 1 > FORK ? Number(hash) & 15 : 0),
  })
  const data = 'f'.repeat(logCharacters)
  const request = async (body: Uint8Array) => ({
    batch: true,
    items: (JSON.parse(fromUtf8(body)) as { params: [{ blockHash: string }] }[]).map(({ params }) => ({
      kind: 'responded' as const,
      json: resultText('1', `[{"n":${Number(params[0].blockHash) >> 4},"removed":false,"data":"${data}"}]`),
    })),
  })
  const sharedLogs = new SharedLogs({ request, clock: createVirtualClock() }, openScope('test'))
  return async (from: ServedPosition) => {
    const changes = await logChanges(
      { from, until: served.at(-1) as ServedPosition },
      { criteria: {}, decoded: { addresses: [], topics: [], fromBlock: 0, toBlock: Infinity } },
      { heads, events: { findMove: paths.find }, request, sharedLogs },
      new AbortController(),
    )
    assert.ok(changes)
    const logs = changes.texts.map((text) => JSON.parse(text) as { n: number; removed: boolean })
    return { reported: logs.map(({ n, removed }) => (removed ? -n : n)), end: changes.end }
  }
}

for (const [before, now] of [
  [1, 0],
  [0, 1],
] as const)
  test(`a filter from a gateway group with ${before} feed switches continues at a gateway that counts ${now}`, async () => {
    const poll = gatewayWith(numbers(100, 105).map((number) => positionAt(number, now)))
    assert.deepEqual((await poll(positionAt(103, before))).reported, [104, 105])
    assert.deepEqual((await poll(positionAt(106, before))).reported, [])
  })

test('a filter reports at once that the head has moved to a lower block', async () => {
  const poll = gatewayWith([positionAt(104), positionAt(105), headAt(106, block(103))])
  assert.deepEqual((await poll(positionAt(105))).reported, [-104, -105])
})

test('a gateway that has started after a reorg to a shorter branch reports it at once', async () => {
  const poll = gatewayWith([headAt(200, block(151, 1))])
  assert.deepEqual((await poll(positionAt(153))).reported, [-151, -152, -153, 151])
})

test('logs from before a gateway started are returned in pages, which any gateway can continue', async () => {
  const logCharacters = gatewayLimits.filterChangesBytesMax.value / 64
  const first = await gatewayWith([positionAt(300)], logCharacters)(positionAt(100))
  assert.deepEqual(first.reported, numbers(101, 164))
  for (const served of [[300], numbers(90, 300)]) {
    const rest = await gatewayWith(served.map((number) => positionAt(number)))(first.end)
    assert.deepEqual(rest.reported, numbers(165, 300))
  }
})

test('a paged response that crosses a reorg never returns to the old branch', async () => {
  const served = [...numbers(FORK, 200).map((number) => positionAt(number)), headAt(201, block(201, 1))]
  const poll = gatewayWith(served, gatewayLimits.filterChangesBytesMax.value / 64)
  const first = await poll(positionAt(200))
  const reported = [...first.reported, ...(await poll(first.end)).reported]
  assert.deepEqual(reported, [...numbers(151, 200).map((number) => -number), ...numbers(151, 201)])
})

test('a backlog of a few large blocks is paged too', async () => {
  const served = numbers(100, 110).map((number) => positionAt(number))
  const poll = gatewayWith(served, gatewayLimits.filterChangesBytesMax.value / 4)
  const parts: number[][] = []
  for (let from: ServedPosition = positionAt(100); parts.length < 4;) {
    const { reported, end } = await poll(from)
    parts.push(reported)
    from = end
  }
  assert.deepEqual(parts, [numbers(101, 104), numbers(105, 108), [109, 110], []])
})

/** Creates a gateway whose head has moved from block 151 to its sibling and on to 153. Each block has a log for 100 wallets. */
function walletGateway({ isWholeBlockTooLarge = false, failures = 0 } = {}) {
  const served = [positionAt(FORK), positionAt(151), headAt(152, block(151, 1)), headAt(153, block(153, 1))]
  const heads = createServedHeads()
  for (const head of served) heads.served(head)
  const paths = createHeadPaths({
    parentOf: async ({ number, hash }) => block(number - 1, number - 1 > FORK ? Number(hash) & 15 : 0),
  })

  const calls = { filtered: 0, whole: 0 }
  const logsOf = ({ blockHash, topics }: { blockHash: string; topics?: string[][] }): string => {
    calls[topics === undefined ? 'whole' : 'filtered']++
    if (topics === undefined && isWholeBlockTooLarge)
      return errorText('1', { code: -32003, message: 'too large' })
    if (topics === undefined && calls.whole <= failures)
      return errorText('1', { code: -32005, message: 'busy' })

    const logs = numbers(0, 99).map((i) => ({
      address: 'token',
      topics: [`w${i}`],
      blockHash,
      removed: false,
    }))
    return resultText(
      '1',
      JSON.stringify(logs.filter((log) => topics?.[0]?.includes(log.topics[0] as string) ?? true)),
    )
  }
  const request = async (body: Uint8Array) => ({
    batch: true,
    items: (JSON.parse(fromUtf8(body)) as { params: Parameters<typeof logsOf> }[]).map(({ params }) => ({
      kind: 'responded' as const,
      json: logsOf(...params),
    })),
  })

  const clock = { ...createVirtualClock(), sleep: async () => {} }
  const sharedLogs = new SharedLogs({ request, clock }, openScope('test'))
  const poll = async (wallet: number): Promise<void> => {
    const topics = [[`w${wallet}`]]
    const changes = await logChanges(
      { from: positionAt(FORK), until: served.at(-1) as ServedPosition },
      { criteria: { topics }, decoded: { addresses: [], topics, fromBlock: undefined, toBlock: undefined } },
      { heads, events: { findMove: paths.find }, request, sharedLogs },
      new AbortController(),
    )

    const blocks = wallet < 100 ? [block(151), block(151), block(151, 1), block(152, 1), block(153, 1)] : []
    assert.deepEqual(
      JSON.parse(`[${changes?.texts.join()}]`),
      blocks.map(({ hash }, i) => ({
        address: 'token',
        topics: topics[0],
        blockHash: hash,
        removed: i === 1,
      })),
    )
    await clock.advance(0)
  }
  return { calls, poll, sharedLogs, clock }
}

test('a few filters leave their criteria to the replicas', async () => {
  const { calls, poll } = walletGateway()
  for (const wallet of numbers(1, 10)) await poll(wallet)
  assert.deepEqual(calls, { filtered: 50, whole: 0 })
})

test('many filters share one read of each block, and get the same logs as from a replica', async () => {
  const { calls, poll } = walletGateway()
  for (const wallet of numbers(0, 499)) await poll(wallet)
  assert.equal(calls.whole, 4)
  assert.ok(calls.filtered <= 5 * POLLS_BEFORE_SHARING, `${calls.filtered} calls`)
})

test('filters keep asking the replicas for a block that cannot be read whole', async () => {
  const { calls, poll } = walletGateway({ isWholeBlockTooLarge: true })
  for (const wallet of numbers(0, 99)) await poll(wallet)
  assert.deepEqual(calls, { filtered: 500, whole: 4 })
})

test('a block is read again after a failure that may pass', async () => {
  const { calls, poll } = walletGateway({ failures: 4 })
  for (const wallet of numbers(0, 499)) await poll(wallet)
  assert.equal(calls.whole, 8)
  assert.ok(calls.filtered <= 10 * POLLS_BEFORE_SHARING, `${calls.filtered} calls`)
})

test('the shared logs of a block are dropped once no filter polls it', async () => {
  const { poll, sharedLogs, clock } = walletGateway()
  for (const wallet of numbers(0, 99)) await poll(wallet)
  sharedLogs.sweep()
  assert.ok(sharedLogs.find(block(151)))

  await clock.advance(gatewayLimits.filterTimeoutMs.value)
  sharedLogs.sweep()
  assert.equal(sharedLogs.find(block(151)), undefined)
})
