/**
 * Trims frames for a store that holds only one part of the chain. The result is a well-formed frame, so it is
 * applied, undone and kept on a side chain like any other. It does not match the roots in its header, and
 * must never leave the replica.
 */
import type { BlockFrame, Frame } from '#ethereum/chain/block/frame.ts'
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import type { Part } from '#ethereum/chain/part.ts'

const NONE = new Uint8Array(0)
const NONE_BEFORE = { exists: NONE, nonces: NONE, balances: NONE, codeHashes: NONE, slotValues: NONE }

/**
 * Removes what a store does not keep. One that holds only the `state` needs no body and no receipts. One that
 * holds only the `index` of transactions, receipts and logs needs neither the delta nor the values that it
 * overwrites (`before`). Neither can trace a transaction, so neither needs the access list.
 */
export function trimFrame(fullFrame: Frame, holds: Part): Frame {
  if (holds === 'all') return fullFrame

  const { accessList: _, ...frame } = fullFrame
  if (holds === 'state') return withoutBody(frame)

  const delta = makeDelta({ accounts: [], slots: [], cleared: [], codes: [] })
  return { ...frame, delta, deltaHash: deltaHash(delta), ...(frame.before && { before: NONE_BEFORE }) }
}

/** Removes all of a block but its header. */
export function withoutBody<F extends BlockFrame>(frame: F): F {
  return {
    ...frame,
    block: { header: frame.block.header, transactions: [], senders: [], ommers: [] },
    receipts: [],
    ...(frame.clientJson && {
      clientJson: { block: {}, header: frame.clientJson.header, logs: {}, transactions: [], receipts: [] },
    }),
  }
}
