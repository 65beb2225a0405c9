import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { toHex } from '#base/lib/bytes.ts'
import {
  pruneRemoved,
  retainRemoved,
  REMOVED_BLOCKS_MAX,
  REMOVED_SECONDS_MAX,
  removedFrame,
} from './removed-blocks.ts'

const hashOf = (n: number): BlockHash => `0x${String(n).padStart(64, '0')}` as BlockHash

function rig() {
  const rows = new Map<string, Uint8Array>()
  const table = {
    side: (key: Uint8Array) => rows.get(toHex(key)),
    putSide: (key: Uint8Array, bytes: Uint8Array) => void rows.set(toHex(key), bytes),
    removeSide: (key: Uint8Array) => void rows.delete(toHex(key)),
  }
  return {
    rows,
    table,
    keep: (n: number) => retainRemoved(table, { hash: hashOf(n), timestamp: n, number: n }, Uint8Array.of(1)),
    has: (n: number) => removedFrame(table, hashOf(n)) !== undefined,
  }
}

test('a removed block is retained for a day and then deleted completely', () => {
  const { rows, table, keep, has } = rig()
  for (const n of [1, 2, 1]) keep(n)
  pruneRemoved(table, 2 + REMOVED_SECONDS_MAX)
  assert.deepEqual([1, 2].map(has), [false, true])
  pruneRemoved(table, 3 + REMOVED_SECONDS_MAX)
  assert.equal(rows.size, 0)
})

test('the oldest removed blocks are dropped when there are too many', () => {
  const { keep, has } = rig()
  for (let n = 0; n <= REMOVED_BLOCKS_MAX; n++) keep(n)
  assert.deepEqual([0, 1, REMOVED_BLOCKS_MAX].map(has), [false, true, true])
})
