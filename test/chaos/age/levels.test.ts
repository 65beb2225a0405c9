import assert from 'node:assert/strict'
import test from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { levelsOf, type Resource, type Sample } from './levels.ts'

const BLOCKS = 50_000

/** Records a replica that warms up, collects garbage and trims its disk, on a machine that slows down by half. */
function record(leakPerBlock: Partial<Record<Resource, number>> = {}): Sample[] {
  const prng = createPrng('levels')
  return Array.from({ length: 200 }, (_, i) => {
    const block = 250 * (i + 1)
    const slowness = block > 0.75 * BLOCKS ? 1.5 : 1
    const leaked = (resource: Resource): number => block * (leakPerBlock[resource] ?? 0)
    const replica = {
      memory: Math.min(400, 200 + block / 100) + 80 * prng.unit() + leaked('memory'),
      descriptors: 80 + prng.between(0, 3) + Math.floor(leaked('descriptors')),
      disk: 80 + (i % 7) + leaked('disk'),
      cost: slowness * (10 + 2 * prng.unit() + leaked('cost')),
    }
    return { block, ownCpuMs: 3 * slowness, roles: { replica } }
  })
}

const leaksIn = (samples: readonly Sample[]): string[] =>
  levelsOf(samples, BLOCKS).flatMap(({ resource, isLevel }) => (isLevel ? [] : resource))

test('levelsOf accepts warm-up, garbage, trims and a machine that slows down', () => {
  assert.deepEqual(leaksIn(record()), [])
})

test('levelsOf finds a slow leak of each resource', () => {
  assert.deepEqual(leaksIn(record({ memory: 3 / 1_024 })), ['memory'])
  assert.deepEqual(leaksIn(record({ descriptors: 1 / 2_000 })), ['descriptors'])
  assert.deepEqual(leaksIn(record({ disk: 0.5 / 1_024 })), ['disk'])
  assert.deepEqual(leaksIn(record({ cost: 0.000_5 })), ['cost'])
})

test('levelsOf fails a run that ended early', () => {
  assert.equal(leaksIn(record().slice(0, -1)).length, 4)
})

test('levelsOf tells a slower machine from a dearer block, also if idle work adds to the cost', () => {
  const withCost = (growth: number): Sample[] =>
    record().map(({ block }, i) => {
      const isLast = block > 0.75 * BLOCKS
      const slowness = isLast || i % 5 === 0 ? 3 : 1
      const cost = 10 * slowness ** 1.3 * (isLast ? growth : 1)
      return { block, ownCpuMs: 3 * slowness, roles: { replica: { cost } } }
    })
  assert.deepEqual([leaksIn(withCost(1)), leaksIn(withCost(1.2))], [[], ['cost']])
})
