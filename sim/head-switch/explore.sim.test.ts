/** Runs a few walks in this process, where tools/mutate.ts can see which lines of the lease protocol they reach. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createWorld } from '#sim/world/world.ts'
import { ofHeadSwitch, walkAuthority, walkHeadSwitch, WITH_THREADS } from './explore.ts'
import { PLANTED_FAULTS } from './memory-model.ts'

for (const walk of [walkHeadSwitch, walkAuthority])
  test(`${walk.name} finds no violation in the first seeds`, () => {
    for (let seed = 1; seed <= 40; seed++) {
      const world = createWorld(seed, 'short')
      walk(world)
      assert.equal(world.violation(), undefined, `seed ${seed}`)
    }
  })

for (const plantedFault of PLANTED_FAULTS)
  test(`the search finds the planted fault ${plantedFault}`, () => {
    const world = createWorld(1, 'short')
    ofHeadSwitch({ ...WITH_THREADS, plantedFault })(world)
    assert.match(world.violation()?.message ?? '', /serves .*block 0, after block 1 was served/)
  })
