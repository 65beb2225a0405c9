/** Runs a few walks in this process, where tools/mutate.ts can see which lines of Raft they reach. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createWorld } from '#sim/world/world.ts'
import { RaftWalk } from './raft-walk.ts'

test('Raft stays safe and recovers in the first random walks', () => {
  for (let seed = 1; seed <= 40; seed++) {
    const world = createWorld(seed, 'short')
    new RaftWalk(world).run()
    assert.equal(world.violation(), undefined, `seed ${seed}`)
  }
})
