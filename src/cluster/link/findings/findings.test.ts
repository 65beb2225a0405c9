import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { FINDINGS_MAX, FindingSet } from './finding-set.ts'
import { AGREEMENTS_MIN, type NodeOutcome, RECHECK_MS, Recurrence } from './recurrence.ts'
import { serveFindings, syncFindings } from './sync.ts'

const clock = createVirtualClock()
const keysOf = (set: FindingSet): string[] => set.list().map(({ key }) => key)

function sync(own: FindingSet, master: FindingSet): Promise<void> {
  return syncFindings('portable', own, async (request) => {
    const response = serveFindings(
      { portable: master, selfCheck: master },
      JSON.parse(JSON.stringify(request)),
    )
    return JSON.parse(JSON.stringify(response))
  })
}

test('syncFindings makes all copies equal, whatever their clocks and the order of changes', async () => {
  const step = fc.record({
    at: fc.nat(2),
    action: fc.constantFrom('add', 'end', 'sync'),
    key: fc.constantFrom('a', 'b'),
  })
  const converges = fc.asyncProperty(fc.array(step, { maxLength: 30 }), async (steps) => {
    // Every copy has the same time, or is an hour off.
    const sets = [0, 0, 3_600_000].map((offsetMs) => new FindingSet({ wallMs: () => 1_000 + offsetMs }))
    const master = sets[0] as FindingSet
    for (const { at, action, key } of steps) {
      const set = sets[at] as FindingSet
      if (action === 'add') set.add({ key, kind: 'kind', evidence: key })
      else if (action === 'end') set.end([key])
      else await sync(set, master)
    }

    for (const set of [...sets, ...sets]) await sync(set, master)
    for (const set of sets) assert.deepEqual(set.list(), master.list())
  })
  await fc.assert(converges, { numRuns: 1_000 })
})

test('a finding that has ended does not return from a master that was down', async () => {
  const own = new FindingSet(clock)
  const master = new FindingSet(clock)
  own.add({ key: 'a', kind: 'kind', evidence: 1 })
  await sync(own, master)

  own.end(['a'])
  await sync(own, master)
  assert.deepEqual([keysOf(own), keysOf(master)], [[], []])
})

test('many findings of one kind push out only the oldest of that kind, and reach a new master', async () => {
  const own = new FindingSet(clock)
  own.add({ key: 'wide', kind: 'function', evidence: 1 })
  own.merge(
    Array.from({ length: 2 * FINDINGS_MAX }, (_, i) => ({
      key: `${i}`,
      kind: 'input',
      revision: 2 ** 50 + i,
      evidence: 1,
    })),
  )
  assert.deepEqual(
    [keysOf(own).slice(0, 2), own.list().length],
    [['wide', `${FINDINGS_MAX}`], FINDINGS_MAX + 1],
  )

  const master = new FindingSet(clock)
  for (let i = 0; i < 5; i++) await sync(own, master)
  assert.equal(master.digest, own.digest)
})

test('Recurrence accepts a difference only at every healthy node, and remembers a dissenting one for an hour', () => {
  const recurrence = new Recurrence(new FindingSet(clock), clock)
  const judge = (outcomes: Record<string, NodeOutcome>) => recurrence.judge(new Map(Object.entries(outcomes)))

  assert.equal(judge({ a: 'different' }), 'different')
  assert.equal(judge({ a: 'different', b: 'abstains' }), 'different')
  assert.equal(judge({ a: 'different', b: 'unclear' }), 'unclear')
  assert.equal(judge({ a: 'abstains' }), 'unclear')
  assert.equal(judge({ a: 'different', b: 'same' }), 'disputed')
  assert.equal(judge({ a: 'different' }), 'unclear')
  assert.equal(judge({ a: 'different', b: 'different' }), 'different')

  clock.pause(3_600_000)
  assert.equal(judge({ a: 'different' }), 'different')
})

test('Recurrence ends a finding after one exact recheck, or after several newer ones in a row', () => {
  const set = new FindingSet(clock)
  const recurrence = new Recurrence(set, clock)
  const recheck = (agreement: 'exact' | 'newer' | 'none', times = 1): void => {
    assert.equal(
      recurrence.nextRecheck(() => true),
      undefined,
    )
    for (let i = 0; i < times; i++) {
      clock.pause(RECHECK_MS)
      recurrence.noteRecheck(recurrence.nextRecheck(() => true)?.key ?? assert.fail(), agreement)
    }
  }

  set.add({ key: 'a', kind: 'kind', evidence: 1 })
  recheck('newer', AGREEMENTS_MIN - 1)
  recheck('none')
  recheck('newer', AGREEMENTS_MIN - 1)
  assert.deepEqual(keysOf(set), ['a'])
  recheck('newer')
  assert.deepEqual(keysOf(set), [])

  set.add({ key: 'b', kind: 'kind', evidence: 1 })
  recheck('exact')
  assert.deepEqual(keysOf(set), [])
})
