import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import { HealingFirst } from './healing-first.ts'

const FIRST = { number: 1, hash: '0x01' as BlockHash }
const SECOND = { number: 200, hash: '0x02' as BlockHash }

test('a gap is left to healing if a replica has a trie, and is executed once that has failed', async () => {
  const healing = new HealingFirst(async () => ({ root: new Uint8Array(32), nodes: [], head: 1 }))
  assert.deepEqual([await healing.takes(FIRST), healing.giveUp(FIRST)], [true, true])
  assert.deepEqual([await healing.takes(FIRST), healing.giveUp(FIRST)], [false, false])
  assert.equal(await healing.takes(SECOND), true)
})

test('a gap is executed at once if no replica serves a trie', async () => {
  for (const read of [async () => undefined, () => Promise.reject(new Fault('master/no-replica', 'down'))]) {
    const healing = new HealingFirst(read)
    assert.deepEqual([await healing.takes(FIRST), healing.giveUp(FIRST)], [false, false])
  }
})
