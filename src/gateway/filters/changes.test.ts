import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createWays } from '#rpc/subscriptions/ways.ts'
import { fromUtf8 } from '#lib/bytes.ts'
import { indexOf } from '#gateway/head/leases/messages.ts'
import type { ServedPlace } from '#rpc/subscriptions/machine/served-move.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { resultText } from '#rpc/errors.ts'
import { logChanges } from './changes.ts'
import { createServedHeads } from './served-heads.ts'

const numbers = (first: number, last: number): number[] =>
  Array.from({ length: last - first + 1 }, (_, i) => first + i)

/** The last block that all branches share. */
const FORK = 150

const placeAt = (number: number, switches = 0) => headAt(indexOf(switches, number), block(number))

/** Polls a gateway that has served these heads. A poll returns block numbers, negative for removed blocks. */
function gatewayWith(served: readonly ReturnType<typeof placeAt>[], logCharacters = 0) {
  const heads = createServedHeads()
  for (const head of served) heads.served(head)
  const ways = createWays({
    parentOf: async ({ number, hash }) => block(number - 1, number - 1 > FORK ? Number(hash) & 15 : 0),
  })
  const data = 'f'.repeat(logCharacters)
  const ask = async (body: Uint8Array) => ({
    batch: true,
    items: (JSON.parse(fromUtf8(body)) as { params: [{ blockHash: string }] }[]).map(({ params }) => ({
      kind: 'answered' as const,
      json: resultText('1', `[{"n":${Number(params[0].blockHash) >> 4},"removed":false,"data":"${data}"}]`),
    })),
  })
  return async (from: ServedPlace) => {
    const changes = await logChanges(
      { from, until: served.at(-1) as ServedPlace },
      { wishes: {}, bounds: { fromBlock: 0, toBlock: Infinity } },
      { heads, events: { way: ways.find }, ask },
      new AbortController(),
    )
    assert.ok(changes)
    const logs = changes.texts.map((text) => JSON.parse(text) as { n: number; removed: boolean })
    return { told: logs.map(({ n, removed }) => (removed ? -n : n)), end: changes.end }
  }
}

for (const [before, now] of [
  [1, 0],
  [0, 1],
] as const)
  test(`a filter from a gateway group with ${before} feed switches continues at a gateway that counts ${now}`, async () => {
    const poll = gatewayWith(numbers(100, 105).map((number) => placeAt(number, now)))
    assert.deepEqual((await poll(placeAt(103, before))).told, [104, 105])
    assert.deepEqual((await poll(placeAt(106, before))).told, [])
  })

test('a filter reports at once that the head has moved to a lower block', async () => {
  const poll = gatewayWith([placeAt(104), placeAt(105), headAt(106, block(103))])
  assert.deepEqual((await poll(placeAt(105))).told, [-104, -105])
})

test('logs from before a gateway started are returned in pages, which any gateway can continue', async () => {
  const logCharacters = gatewayLimits.filterChangesBytesMax.value / 64
  const first = await gatewayWith([placeAt(300)], logCharacters)(placeAt(100))
  assert.deepEqual(first.told, numbers(101, 164))
  for (const served of [[300], numbers(90, 300)]) {
    const rest = await gatewayWith(served.map((number) => placeAt(number)))(first.end)
    assert.deepEqual(rest.told, numbers(165, 300))
  }
})

test('a paged response that crosses a reorg never returns to the old branch', async () => {
  const served = [...numbers(FORK, 200).map((number) => placeAt(number)), headAt(201, block(201, 1))]
  const poll = gatewayWith(served, gatewayLimits.filterChangesBytesMax.value / 64)
  const first = await poll(placeAt(200))
  const told = [...first.told, ...(await poll(first.end)).told]
  assert.deepEqual(told, [...numbers(151, 200).map((number) => -number), ...numbers(151, 201)])
})

test('a backlog of a few large blocks is paged too', async () => {
  const served = numbers(100, 110).map((number) => placeAt(number))
  const poll = gatewayWith(served, gatewayLimits.filterChangesBytesMax.value / 4)
  const parts: number[][] = []
  for (let from: ServedPlace = placeAt(100); parts.length < 4; ) {
    const { told, end } = await poll(from)
    parts.push(told)
    from = end
  }
  assert.deepEqual(parts, [numbers(101, 104), numbers(105, 108), [109, 110], []])
})
