import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { Failover } from './failover.ts'
import { stateSyncOptions } from './options.ts'
import { createSources, type SourceDeps } from './sources.ts'
import { Replica, World } from './testing/world.ts'

test('a wrong copy is replaced from the node first, in every mode and with any number of replicas', () => {
  const { store } = new Replica(new World(0))
  store.commit((writer) => writer.repair({ verdict: 'wrongBase', attempts: 1 }))
  const deps = { store, dump: { exists: () => false } } as unknown as SourceDeps
  const options = {
    id: 'r1',
    secret: undefined,
    masters: ['m1'],
    stateSyncEnodes: [],
    syncDutyCyclePercent: 10,
  }
  for (const stateMode of stateSyncOptions.stateMode.choices)
    for (const stateFrom of [[], ['r2'], ['r2', 'r3']])
      assert.deepEqual(
        createSources({ ...options, stateMode, stateFrom }, deps)().map(({ name }) => name),
        ['the node of master m1', ...stateFrom.toReversed().map((name) => `replica ${name}`)],
      )
})

test("reth's database comes before the nodes if it is usable, and otherwise interrupts no download", () => {
  const { clock } = new World(0)
  const { store } = new Replica(new World(0))
  const options = {
    id: 'r1',
    secret: undefined,
    masters: ['m1'],
    stateSyncEnodes: [],
    syncDutyCyclePercent: 10,
  }
  const list = (stateMode: 'sync' | 'from-replicas', isUsable: boolean) => {
    const reth = { candidate: () => ({ name: 'reth', isLocal: true, isUsable }) }
    const deps = { store, reth, dump: { exists: () => false } } as unknown as SourceDeps
    const sources = createSources({ ...options, stateMode, stateFrom: ['r2'] }, deps)
    const failover = new Failover({ sources, onProblem() {}, clock, log: silent })
    return sources().map((one) => `${one.name}${failover.hasBetterThan(one) ? ' (interrupted)' : ''}`)
  }
  assert.deepEqual(list('sync', true), ['replica r2', 'reth', 'the node of master m1 (interrupted)'])
  assert.deepEqual(list('sync', false), ['replica r2', 'the node of master m1', 'reth'])
  assert.deepEqual(list('from-replicas', true), ['replica r2'])
})
