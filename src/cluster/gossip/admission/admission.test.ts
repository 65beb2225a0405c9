import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Admission } from './admission.ts'

const slots = { count: 1, holdMs: 100 }
const create = () =>
  new Admission<string>(
    { syncs: slots, scans: slots, scanEveryMs: 1_000, scanPeersMax: 3, cooldownMs: 500 },
    { unit: () => 0.5 },
  )

test('Admission keeps scan and sync slots separate, and a slot expires after its last renewal', () => {
  const host = create()
  assert.deepEqual(
    [host.admit('scan', 'a', 0), host.admit('scan', 'b', 0), host.admit('sync', 'b', 0)],
    [true, false, true],
  )
  assert.deepEqual(
    [host.admit('sync', 'b', 90), host.admit('sync', 'c', 189), host.admit('sync', 'c', 190)],
    [true, false, true],
  )
})

test('Admission limits the peers of a scan and delays the next scan with jitter', () => {
  const node = create()
  assert.deepEqual(
    [0, 1_249, 1_250].map((nowMs) => node.scan(['a', 'b', 'c', 'd'], nowMs).join('')),
    ['cda', '', 'cda'],
  )
})

test('Admission reuses scan results, but skips peers with a recent sync in either direction', () => {
  const node = create()
  for (const peer of ['a', 'b', 'c']) node.found(peer)
  node.admit('sync', 'a', 0)
  assert.deepEqual(
    [0, 0, 499, 500].map((nowMs) => node.next(nowMs)),
    ['b', 'c', undefined, 'a'],
  )
})
