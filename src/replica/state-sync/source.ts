/** Where a copier gets the state: an execution client's peer port, or another replica. */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Header } from '#chain/header/header.ts'
import { assert } from '#lib/assert.ts'
import type { Range } from '#store/base-state/entries.ts'
import type { Snapshot } from '#store/snapshot.ts'

/** All methods throw a Fault if the source fails. The copier then opens the next one. */
export interface Source {
  /** For the log. */
  readonly name: string
  /**
   * Some ranges in a row, from a key on. None if the source has nothing new yet.
   * @param preparing called before each write that the source needs ahead of its first range; it may throw
   */
  ranges(from: Uint8Array, preparing: () => void): AsyncIterable<Range & { readonly readAt: BlockRef }>
  /**
   * About how many slots the contract with this hash has. It is not proven. Undefined if that is not known
   * now.
   */
  slotCount(account: Uint8Array): Promise<number | undefined>
  /** Some of the codes, in any order. */
  codes(hashes: readonly Uint8Array[]): Promise<readonly Uint8Array[]>
}

/** The signal closes the source. */
export type OpenSource = (signal: AbortSignal) => Promise<Source>

/** geth keeps 128 states. Mainnet's finalized block is 64 to 95 below the head. */
const FINAL_DEPTH_MAX = 96
const DEPTH_WITHOUT_FINALITY = 64

/**
 * The block at which the next range is read: one that a client still has, and that is unlikely to leave the
 * chain. The header is the store's, so a range is never proven against a root that its source names.
 */
export function blockToRead(snapshot: Snapshot): Header {
  const { head, finalized } = snapshot.heads
  const isFinalKept = head.number - finalized.number <= FINAL_DEPTH_MAX
  const deep = isFinalKept ? finalized.number : head.number - DEPTH_WITHOUT_FINALITY
  const header = snapshot.header(Math.max(deep, snapshot.historyFrom, snapshot.copied()?.readAt.number ?? 0))
  assert(header !== undefined, 'a store has the headers of all blocks whose state it can read')
  return header
}
