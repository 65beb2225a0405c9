import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { FORGOTTEN_AFTER_HEARTBEATS, type LeaseEffect, Leases } from './leases.ts'
import type { MaintenanceLease, Phase, RecordBody } from '#cluster/feed/records/records.ts'

const HASH = `0x${'00'.repeat(32)}` as BlockHash

/** A feed of masters m1, m2, … with nodes c1, c2, … unless a test sets others. */
function feed() {
  const leases = new Leases()
  let position = 0
  let highest = 0
  const append = (producer: string, body: RecordBody): LeaseEffect[] =>
    leases.step(
      ++position,
      { schema: 1, cluster: 'test', producer, epoch: 1, incarnation: 1n, sequence: position, body },
      highest,
    )
  return {
    leases,
    grow: (to: number) => (highest = to),
    heartbeat: (master: string, phase: Phase, { head = highest, client = `c${master.slice(1)}` } = {}) =>
      append(master, {
        kind: 'heartbeat',
        phase,
        head: { number: head, hash: HASH },
        client: { id: client, version: 'x' },
      }),
    request: (master: string, lease: bigint, more: Partial<MaintenanceLease> = {}) =>
      append(master, {
        kind: 'maintenanceLease',
        lease,
        client: `c${master.slice(1)}`,
        reason: 'compaction',
        others: 1,
        alarmAfterMs: 60_000,
        override: false,
        ...more,
      }),
    release: (master: string, lease: bigint) => append(master, { kind: 'maintenanceRelease', lease }),
  }
}

const kinds = (effects: readonly LeaseEffect[]): string[] => effects.map(({ kind }) => kind)
const reasonOf = ([effect]: readonly LeaseEffect[]): string | undefined =>
  effect?.kind === 'rejected' ? effect.reason : undefined

test('Leases grants one node at a time, and the next once the first serves again', () => {
  const { heartbeat, request, leases } = feed()
  for (const master of ['m1', 'm2']) heartbeat(master, 'serving')
  heartbeat('m1', 'maintaining')
  assert.deepEqual(kinds(request('m1', 1n)), ['granted'])
  assert.match(reasonOf(request('m2', 2n)) ?? '', /^m1 is under maintenance since position 4 \(compaction\)/)
  heartbeat('m1', 'maintaining')
  heartbeat('m1', 'syncing')
  assert.equal(leases.open().length, 1)
  const [ended] = heartbeat('m1', 'serving')
  assert.ok(ended?.kind === 'ended' && ended.by === 'serving')
  heartbeat('m2', 'maintaining')
  assert.deepEqual(kinds(request('m2', 3n)), ['granted'])
})

test('Leases rejects a request and names the nodes that are behind, silent or not serving', () => {
  const { heartbeat, request, grow } = feed()
  assert.equal(
    reasonOf(request('m1', 1n)),
    'no other node is available: 1 must keep serving during the maintenance',
  )
  heartbeat('m1', 'serving')
  heartbeat('m2', 'syncing')
  assert.equal(reasonOf(request('m1', 2n)), 'm2 is syncing: try again later')
  grow(20)
  heartbeat('m2', 'serving', { head: 6 })
  assert.equal(reasonOf(request('m1', 3n)), 'm2 is 14 blocks behind: try again later')
  heartbeat('m2', 'serving')
  for (let i = 0; i < 3; i++) heartbeat('m1', 'serving')
  assert.equal(reasonOf(request('m1', 4n)), 'm2 is unresponsive: try again later')
})

test('Leases forgets a master after a day of silence, however many others there are, until it returns', () => {
  const { leases, heartbeat } = feed()
  const listed = (): string[] => leases.clientStatuses(0).map(({ master }) => master)
  const run = (intervals: number): void => {
    for (let i = 0; i < intervals; i++) for (const master of ['m1', 'm2']) heartbeat(master, 'serving')
  }
  heartbeat('m3', 'serving')
  run(FORGOTTEN_AFTER_HEARTBEATS)
  assert.deepEqual(listed(), ['m3', 'm1', 'm2'])
  run(2)
  assert.deepEqual(listed(), ['m1', 'm2'])
  heartbeat('m3', 'serving')
  run(2)
  assert.deepEqual(listed(), ['m1', 'm2', 'm3'])
})

test('Leases counts masters that share a node as one', () => {
  const { heartbeat, request } = feed()
  for (const master of ['m1', 'm2']) heartbeat(master, 'serving', { client: 'shared' })
  assert.match(reasonOf(request('m1', 1n, { client: 'shared' })) ?? '', /no other node/)
  heartbeat('m3', 'serving')
  assert.deepEqual(kinds(request('m1', 2n, { client: 'shared' })), ['granted'])
  assert.match(reasonOf(request('m3', 3n)) ?? '', /^m1 is under maintenance/)
})

test('an operator can override a rejection and release an abandoned lease', () => {
  const { heartbeat, request, release, leases } = feed()
  heartbeat('m1', 'serving')
  assert.deepEqual(kinds(request('m1', 1n, { override: true })), ['granted', 'tooFewClients'])
  const [ended] = release('m2', 1n)
  assert.ok(ended?.kind === 'ended' && ended.by === 'operator')
  assert.deepEqual(leases.open(), [])
  assert.deepEqual(release('m2', 1n), [])
})

test('Leases raises one alarm each time the only other node is lost', () => {
  const { heartbeat, request } = feed()
  for (const master of ['m1', 'm2']) heartbeat(master, 'serving')
  request('m1', 1n)
  assert.deepEqual(kinds(heartbeat('m2', 'syncing')), ['tooFewClients'])
  assert.deepEqual(kinds(heartbeat('m2', 'syncing')), [])
  assert.deepEqual(kinds(heartbeat('m2', 'serving')), [])
  for (let i = 0; i < 2; i++) assert.deepEqual(kinds(heartbeat('m1', 'maintaining')), [])
  assert.deepEqual(
    kinds(heartbeat('m1', 'maintaining')),
    ['tooFewClients'],
    'three heartbeats since its last record',
  )
})

test('Leases treats a record that was appended twice as one lease', () => {
  const { heartbeat, request, release } = feed()
  for (const master of ['m1', 'm2']) heartbeat(master, 'serving')
  request('m1', 1n)
  assert.deepEqual(request('m1', 1n), [])
  release('m1', 1n)
  assert.deepEqual(request('m1', 1n), [], 'nor a second one after its end')
})

/** The guarantee under any behaviour of masters: at most one node stalls, and another one serves when it begins. */
test('without an override, Leases never lets two nodes stall at once, nor the last one', async () => {
  const masters = ['m1', 'm2', 'm3', 'm4']
  const client = (master: string): string => (master === 'm4' ? 'c3' : `c${master.slice(1)}`)
  const step = fc.record({
    master: fc.constantFrom(...masters),
    what: fc.constantFrom(
      'serving',
      'syncing',
      'maintaining',
      'draining',
      'request',
      'request',
      'release',
      'grow',
    ),
    behind: fc.nat(8),
  })
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 120 }), (steps) => {
      const { leases, heartbeat, request, release, grow } = feed()
      const newest = new Map<string, { phase: string; head: number }>()
      let highest = 0
      let id = 0n
      for (const { master, what, behind } of steps) {
        if (what === 'grow') grow(++highest)
        else if (what === 'release') release(master, id)
        else if (what !== 'request') {
          const head = Math.max(0, highest - behind)
          newest.set(master, { phase: what, head })
          heartbeat(master, what as Phase, { head, client: client(master) })
        } else {
          const before = leases.open().length
          const granted = request(master, ++id, { client: client(master) }).some(
            ({ kind }) => kind === 'granted',
          )
          if (granted) {
            assert.equal(before, 0)
            const others = [...newest].filter(
              ([other, { phase, head }]) =>
                client(other) !== client(master) && phase === 'serving' && head + 3 >= highest,
            )
            assert.ok(others.length > 0)
          }
        }
        assert.ok(leases.open().length <= 1)
        for (const { holder } of leases.open())
          assert.notEqual(
            newest.get(holder)?.phase === 'serving' && what === 'serving' && master === holder,
            true,
          )
      }
    }),
    { numRuns: 300 },
  )
})
