import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { utf8 } from '#base/lib/bytes.ts'
import { pendingLogCriteria, PendingLogFilters } from './pending-logs.ts'

const ADDRESSES = ['aa', 'bb', 'cc'].map((byte) => `0x${byte.repeat(20)}`)
const TOPICS = ['dd', 'ee'].map((byte) => `0x${byte.repeat(32)}`)
const [ADDRESS = ''] = ADDRESSES
const [TOPIC = ''] = TOPICS

type Choice = string | null | undefined | readonly (string | null)[]

function choiceOf(values: readonly string[]): fc.Arbitrary<Choice> {
  const one = fc.constantFrom(null, ...values, ...values.map((value) => `0x${value.slice(2).toUpperCase()}`))
  return fc.oneof(one, fc.array(one, { maxLength: 3 }))
}

/** The node's rule for an address or a topic, which may be missing from the log. */
function allows(choice: Choice, value: string | undefined): boolean {
  const list = [choice ?? null].flat()
  return list.length === 0 || list.some((one) => one === null || one.toLowerCase() === value)
}

test('PendingLogFilters selects the subscribers that a comparison with each filter would', async () => {
  const filter = fc.record(
    {
      address: choiceOf(ADDRESSES),
      topics: fc.array(choiceOf(TOPICS), { maxLength: 4 }),
      fromBlock: fc.constantFrom(null, 'pending', '0xffff'),
      toBlock: fc.constantFrom(null, 'earliest', '0x0'),
    },
    { requiredKeys: [] },
  )
  const log = fc.record({
    address: fc.constantFrom(...ADDRESSES),
    topics: fc.array(fc.constantFrom(...TOPICS), { maxLength: 4 }),
    blockNumber: fc.constant('0xe'),
  })
  const subscribers = fc.array(fc.record({ filter, hasLeft: fc.boolean() }))

  await fc.assert(
    fc.property(subscribers, log, (all, one) => {
      const filters = new PendingLogFilters<number>()
      const removals = all.map(({ filter: given }, i) =>
        filters.add(i, pendingLogCriteria(['pendingLogs', { ...given }]) ?? assert.fail('a known form')),
      )
      for (const [i, { hasLeft }] of all.entries()) if (hasLeft) removals[i]?.()

      const expected = all.flatMap(({ filter: { address, topics = [] }, hasLeft }, i) => {
        const hasTopics = topics.every((choice, at) => allows(choice, one.topics[at]))
        return !hasLeft && allows(address, one.address) && hasTopics ? i : []
      })
      const found = filters.readersOf(utf8(JSON.stringify(one)))
      assert.deepEqual(
        found?.toSorted((a, b) => a - b),
        expected,
      )
    }),
    { numRuns: 1_000 },
  )
})

test('pendingLogCriteria reads parameters without an address or a topic as no filter', () => {
  for (const rest of [[], [null], [true], [false], [{}], [{ topics: null }], [{ blockHash: TOPIC }]])
    assert.deepEqual(pendingLogCriteria(['pendingLogs', ...rest]), { addresses: [], topics: [] })
})

test('pendingLogCriteria leaves every other form to the node', () => {
  const filters = [
    1,
    ADDRESS,
    [],
    { Address: ADDRESS },
    { address: ADDRESS.slice(2) },
    { address: [null, TOPIC] },
    { address: [[ADDRESS]] },
    { topics: TOPIC },
    { topics: [ADDRESS] },
    { topics: [null, null, null, null, null] },
    { fromBlock: 1 },
    { toBlock: 'newest' },
    { blockHash: '0x1' },
    { blockHash: TOPIC, fromBlock: 'latest' },
  ]
  for (const params of [
    ['newFlashblocks'],
    ['pendingLogs', {}, {}],
    ...filters.map((one) => ['pendingLogs', one]),
  ])
    assert.equal(pendingLogCriteria(params), undefined, JSON.stringify(params))
})

test('PendingLogFilters does not take other notifications for logs', () => {
  for (const result of [
    null,
    'hello',
    [],
    { address: ADDRESS },
    { address: ADDRESS, topics: [1] },
    { topics: [] },
  ])
    assert.equal(new PendingLogFilters().readersOf(utf8(JSON.stringify(result))), undefined)
})
