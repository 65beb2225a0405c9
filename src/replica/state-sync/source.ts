/**
 * The interface of a state sync source (an execution client's P2P port, or another replica), and the choice
 * of the block at which state is read.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Header } from '#chain/header/header.ts'
import { assert } from '#lib/assert.ts'
import type { Range } from '#store/base-state/entries.ts'
import type { Snapshot } from '#store/snapshot.ts'

/** Every method throws a Fault if the source fails. The syncer then opens the next source. */
export interface Source {
  /** Identifies the source in log lines. */
  readonly name: string
  /**
   * Yields consecutive ranges starting at the key `from`, or none if the source has nothing new yet.
   * @param preparing called before each write that the source needs ahead of its first range; it may throw
   */
  ranges(from: Uint8Array, preparing: () => void): AsyncIterable<Range & { readonly readAt: BlockRef }>
  /**
   * Estimates, without proof, the slot count of the contract with this address hash. Returns undefined if no
   * estimate is available now.
   */
  slotCount(account: Uint8Array): Promise<number | undefined>
  /** Fetches bytecode by hash. The result may be a subset, in any order. */
  codes(hashes: readonly Uint8Array[]): Promise<readonly Uint8Array[]>
}

/** Opens a source. Aborting the signal closes it. */
export type OpenSource = (signal: AbortSignal) => Promise<Source>

/** geth keeps 128 states. Mainnet's finalized block is 64 to 95 below the head. */
const FINAL_DEPTH_MAX = 96
const DEPTH_WITHOUT_FINALITY = 64

/**
 * Chooses the block at which the next range is read (the pivot, in geth's terms): one whose state a client
 * still has and that is unlikely to be reorged out. The header comes from the store, so a range is never
 * verified against a root that its source supplied.
 */
export function blockToRead(snapshot: Snapshot): Header {
  const { head, finalized } = snapshot.heads
  const isFinalKept = head.number - finalized.number <= FINAL_DEPTH_MAX
  const deep = isFinalKept ? finalized.number : head.number - DEPTH_WITHOUT_FINALITY
  const header = snapshot.header(
    Math.max(deep, snapshot.historyFrom, snapshot.stateSyncMarker()?.readAt.number ?? 0),
  )
  assert(header !== undefined, 'a store has the headers of all blocks whose state it can read')
  return header
}

/** Describes the store's chain for the handshake with a peer. */
export function ownChain(snapshot: Snapshot) {
  return { genesisHash: snapshot.identity().genesisHash, header: blockToRead(snapshot) }
}
