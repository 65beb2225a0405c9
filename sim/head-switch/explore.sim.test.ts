/** Runs a few walks in this process, where tools/mutate.ts can see which lines of the lease protocol they reach. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createWorld } from '#sim/world/world.ts'
import { walkAuthority, walkHeadSwitch } from './explore.ts'

for (const walk of [walkHeadSwitch, walkAuthority])
  test(`${walk.name} finds no violation in the first seeds`, () => {
    for (let seed = 1; seed <= 40; seed++) {
      const world = createWorld(seed, 'short')
      walk(world)
      assert.equal(world.violation(), undefined, `seed ${seed}`)
    }
  })
