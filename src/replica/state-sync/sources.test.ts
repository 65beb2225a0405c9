import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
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
