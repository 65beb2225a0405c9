/**
 * What a store with one part keeps of a frame. The result is a well-formed frame, so it is applied, undone and kept
 * beside the chain like any other. It does not fit the roots of its header, and must never leave its replica.
 */
import type { Frame } from '#chain/block/frame.ts'
import { makeDelta } from '#chain/delta/delta-builder.ts'
import { deltaHash } from '#chain/delta/delta-hash.ts'
import type { Part } from '#chain/part.ts'

const NONE = new Uint8Array(0)
const NONE_BEFORE = { exists: NONE, nonces: NONE, balances: NONE, codeHashes: NONE, slotValues: NONE }

export function heldOf(frame: Frame, holds: Part): Frame {
  if (holds === 'all') return frame
  if (holds === 'state')
    return {
      ...frame,
      block: { header: frame.block.header, transactions: [], senders: [], ommers: [] },
      receipts: [],
    }
  const delta = makeDelta({ accounts: [], slots: [], cleared: [], codes: [] })
  return { ...frame, delta, deltaHash: deltaHash(delta), ...(frame.before && { before: NONE_BEFORE }) }
}
