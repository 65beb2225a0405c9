/**
 * The interface of a state sync source (a node's P2P port, reth's database, another replica or an imported dump), and
 * the choice of the block at which state is read.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { assertStored } from '#base/lib/assert.ts'
import type { RoundTripView } from '#cluster/net/round-trip.ts'
import type { Range } from '#store/base-state/entries.ts'
import type { StoreView } from '#store/store-view.ts'
import { notReady } from './store-reads.ts'

/** Every method throws a Fault if the source fails. The syncer then opens the next source. */
export interface Source {
  /** Identifies the source in log lines. */
  readonly name: string
  readonly origin: Origin
  /**
   * Yields consecutive ranges of accounts and slots from the key `from` on, each with the block at which it
   * was read. It yields none if the source has nothing new yet. The iterator may be abandoned while a request
   * is in flight, so a source must close its resources when the signal of `open` aborts, and not when the
   * iterator ends.
   *
   * @param preparing to be called for each step of the work that the source needs ahead of its first range.
   * It throws if the disk is low
   */
  ranges(from: Uint8Array, preparing: () => void): AsyncIterable<Range & { readonly readAt: BlockRef }>
  /**
   * Estimates, without proof, the slot count of the contract with this address hash. Returns undefined if no
   * estimate is available now.
   */
  slotCount(account: Uint8Array): Promise<number | undefined>
  /** Fetches bytecode by hash. The result may be a subset, in any order. */
  codes(hashes: readonly Uint8Array[]): Promise<readonly Uint8Array[]>
  /**
   * Pauses for the duty cycle. A source that has this method does not pause by itself, and its requests are
   * pipelined: the next range is requested together with the bytecode of the last one, so that the node and
   * the replica are busy at the same time.
   */
  readonly pause?: () => Promise<void>
}

/** Why a source's ranges can be trusted, or whom to accuse if they turn out to be wrong. */
export type Origin =
  /** Each range has come with a Merkle proof. */
  | { readonly kind: 'proven' }
  /** The ranges come from the staged state (store/base-state/staged-state.ts), which has matched a state root. */
  | { readonly kind: 'staged' }
  /** The ranges come from an imported dump, which has matched a state root. */
  | { readonly kind: 'dump' }
  /** The ranges come from the replica at this link address, and must be staged and checked. */
  | { readonly kind: 'peer'; readonly address: string }

/** A source that state sync may try. */
export interface SourceCandidate {
  /** Identifies the candidate in log lines. It is unique among the candidates. */
  readonly name: string
  /** True if it reads from this machine's disk. */
  readonly isLocal?: boolean
  /** The link address of the source, if it is a replica. */
  readonly peer?: string
  /** The round trip time to the source, once it has been measured. */
  readonly roundTrip?: RoundTripView | undefined
  /** Opens the source. Aborting the signal closes it. */
  open(signal: AbortSignal): Promise<Source>
}

/**
 * The finalized block is used as long as it is at most this far below the head. geth keeps the state of 128
 * blocks, and mainnet's finalized block is 64 to 95 below the head.
 */
const FINAL_DEPTH_MAX = 96
/** The depth of the block that is used instead when the finalized block is older. */
const DEPTH_WITHOUT_FINALITY = 64

/**
 * Chooses the block at which the next range is read (the pivot, in geth's terms): one whose state a node
 * still has and that is unlikely to be reorged out. The header comes from the store, so a range is never
 * verified against a root that its source supplied.
 *
 * @throws Fault state-sync/not-ready
 */
export function blockToRead(storeView: StoreView): Header {
  // Take the settled block, but none before the oldest whose state the store keeps (`historyFrom`), or before
  // the newest at which an earlier range was read (`readAt`). Then skip the blocks of a gap, whose state is
  // not served.
  let number = Math.max(
    settledNumber(storeView),
    storeView.historyFrom,
    storeView.stateSyncMarker()?.readAt.number ?? 0,
  )
  while (storeView.isInGap(number)) number++
  if (number > storeView.heads.head.number) throw notReady('a gap in the feed is being healed')

  const header = storeView.header(number)
  assertStored(header !== undefined, 'a store has the headers of all blocks whose state it can read')
  return header
}

/** Returns the number of the finalized block or, if finality is far behind, of a block deep below the head. */
export function settledNumber({ heads: { head, finalized } }: Pick<StoreView, 'heads'>): number {
  const isFinalKept = head.number - finalized.number <= FINAL_DEPTH_MAX
  return isFinalKept ? finalized.number : head.number - DEPTH_WITHOUT_FINALITY
}

/** Describes the store's chain for the handshake with a peer. */
export function ownChain(storeView: StoreView) {
  return { genesisHash: storeView.identity().genesisHash, header: blockToRead(storeView) }
}
