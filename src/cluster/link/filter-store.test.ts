import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { filterLimits, type FilterRequest, type FilterRecord, type FilterStatus } from './filter-records.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { FIXED_BUDGET, type MemoryBudget } from '#base/io/memory-budget.ts'
import { createFilterStore } from './filter-store.ts'

const UNREAD_MS_MAX = filterLimits.filterTimeoutMs.value

function filterStore(budget?: MemoryBudget) {
  const clock = createVirtualClock()
  const response = createFilterStore(clock, budget)
  const request = (requested: FilterRequest, callerKey = 1): FilterStatus | 'overloaded' | 'refused' => {
    const { signal } = new AbortController()
    const responded = response(utf8(JSON.stringify(requested)), {
      head: undefined,
      signal,
      callerKey,
      holdPermit: () => {},
    })
    if (responded instanceof Promise || 'kind' in responded) return 'overloaded'
    const [item] = responded.items
    assert(item?.kind === 'responded')
    const { result } = JSON.parse(item.json) as { result?: FilterStatus }
    return result === undefined ? 'refused' : result
  }
  return { clock, request }
}

function recordOf(reads: number, ageMs = 0, param: unknown = {}): FilterRecord {
  const head = { number: reads, hash: `0x${reads}` as BlockHash }
  return { kind: 'logs', param, reads, from: { position: reads, head }, offsets: [], ageMs }
}

test('the filter store keeps the newest read position and reports its growing age', async () => {
  const { clock, request } = filterStore()
  assert.equal(request({ request: 'find', id: '0xa' }), null)
  assert.deepEqual(request({ request: 'keep', id: '0xa', record: recordOf(3, 5) }), recordOf(3, 5))
  await clock.advance(20)
  assert.deepEqual(request({ request: 'keep', id: '0xa', record: recordOf(2) }), recordOf(3, 25))
  assert.deepEqual(request({ request: 'keep', id: '0xa', record: recordOf(4) }), recordOf(4))
})

test('a filter expires some minutes after its last poll', async () => {
  const { clock, request } = filterStore()
  for (const id of ['0xa', '0xb']) request({ request: 'keep', id, record: recordOf(1) })
  await clock.advance(UNREAD_MS_MAX - 1)
  request({ request: 'keep', id: '0xa', record: recordOf(1) })
  await clock.advance(1)
  assert.equal(request({ request: 'find', id: '0xb' }), null)
  assert.notEqual(request({ request: 'find', id: '0xa' }), null)
})

test('a gateway cannot revive a filter that was uninstalled through another gateway', () => {
  const { request } = filterStore()
  request({ request: 'keep', id: '0xa', record: recordOf(1) })
  assert.deepEqual(request({ request: 'end', id: '0xa' }), recordOf(1))
  assert.equal(request({ request: 'end', id: '0xa' }), 'ended')
  assert.equal(request({ request: 'keep', id: '0xa', record: recordOf(2) }), 'ended')
  assert.equal(request({ request: 'end', id: '0xb' }), null)
})

test('the filter store enforces its byte limit, and existing filters stay readable', () => {
  const { request } = filterStore()
  const large = 'x'.repeat(filterLimits.filterRecordsBytesMax.value / 2)
  assert.equal(typeof request({ request: 'keep', id: '0xa', record: recordOf(1, 0, large) }), 'object')
  assert.equal(request({ request: 'keep', id: '0xb', record: recordOf(1, 0, large) }), 'refused')
  assert.equal(request({ request: 'keep', id: '0xb', record: recordOf(1, 0, large) }, 2), 'overloaded')
  assert.equal(typeof request({ request: 'keep', id: '0xa', record: recordOf(2, 0, large) }), 'object')
})

test('the filter store grows with the memory budget', () => {
  const { request } = filterStore({ ...FIXED_BUDGET, retainedBytesMax: 2 ** 28 })
  const record = recordOf(1, 0, 'x'.repeat(filterLimits.filterRecordsBytesMax.value / 2))
  for (const id of ['0xa', '0xb', '0xc'])
    assert.equal(typeof request({ request: 'keep', id, record }), 'object')
})

test('a flood of new filters blocks neither existing filters nor other callers', () => {
  const { request } = filterStore()
  const ids = Array.from({ length: 200 }, (_, n) => `0xa${n}`)
  for (const id of ids) request({ request: 'keep', id, record: recordOf(1) })
  let length = filterLimits.filterRecordsBytesMax.value / 8
  for (let n = 0; length >= 1; n++) {
    const record = recordOf(1, 0, 'x'.repeat(length))
    if (request({ request: 'keep', id: `0xb${n}`, record }) === 'refused') length /= 2
  }
  assert.deepEqual(request({ request: 'keep', id: '0xc', record: recordOf(1) }, 2), recordOf(1))
  // Their positions now need more digits.
  for (const id of ids)
    assert.deepEqual(request({ request: 'keep', id, record: recordOf(1_000_000) }), recordOf(1_000_000))
})

test('uninstalling a filter frees its quota', () => {
  const { request } = filterStore()
  const record = recordOf(1, 0, 'x'.repeat(filterLimits.filterRecordsBytesMax.value / 2))
  request({ request: 'keep', id: '0xa', record })
  request({ request: 'end', id: '0xa' })
  assert.equal(typeof request({ request: 'keep', id: '0xb', record }), 'object')
})
