import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { executeInRounds } from './rounds.ts'

const PROVEN = { frame: 'proven' }

/** Executes a block that misses one of these slots in each round. */
function lacking(slots: number[]) {
  const request = async () => {
    const slot = slots.shift()
    if (slot === undefined) return PROVEN
    const keys = new KeySet()
    keys.add('0x01', [`0x${slot}`])
    return { missing: { keys, codes: [], removed: new KeySet() } }
  }
  const deps = { executor: { request } as never, clock: createVirtualClock(), log: silent }
  return executeInRounds({ block: { header: { number: 1 } } } as never, deps, async (requested) => requested)
}

test('executeInRounds completes a block that follows a linked list of 100 slots', async () => {
  assert.deepEqual(await lacking(Array.from({ length: 100 }, (_, slot) => slot)), {
    kind: 'proven',
    ...PROVEN,
  })
})

test('executeInRounds gives up if the node never returns a slot', async () => {
  await assert.rejects(lacking(Array(100).fill(7)), { code: 'master/client-timeout' })
})
