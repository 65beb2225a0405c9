/**
 * The state sync marker: a single row that describes the *synced state*, the copy of the full state that
 * state sync downloads in key order. It records which keys the copy covers, and at which blocks its entries
 * (accounts and slots) were read, which determines the chains for which it is valid.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromHex, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'

/**
 * Format version of all rows of the synced state. State sync takes hours, so a later release must migrate
 * them instead of dropping them.
 */
const FORMAT = 1
export const SYNC_MARKER_KEY = utf8('state-sync')

export interface StateSyncMarker {
  /** No entry was read at an older block than this one. */
  readonly since: BlockRef
  /** Every entry was read at this block or at one of its ancestors. */
  readonly readAt: BlockRef
  /** All entries below this key are synced, with their code. */
  readonly next: Uint8Array
  /** The number of packs (rows of consecutive entries) that are stored. */
  readonly packs: number
  /** The state syncer's estimate of the remaining time, or 0 if it has none. */
  readonly secondsLeft: number
  /** The feed position of the join point that this replica offers, or 0 if it has none. */
  readonly joinFrom: number
  /** Counts the downloads of the state, so that a copy which was discarded as wrong is not used again. */
  readonly copyNumber: number
  /** True if every range was proven, or was part of a state that had matched its root, before it was stored. */
  readonly isVerified?: boolean
}

/** The canonical chain of a store, from its start block to its head. */
export interface StoreChain {
  /** The oldest stored block if older ones have been pruned, and otherwise 0. */
  readonly prunedBelow: number
  first(): BlockRef
  isInGap(number: number): boolean
  hashAt(number: number): BlockHash | undefined
}

/**
 * Reports whether a store on `chain` may read from the synced state that the marker describes. It may if it
 * has applied every block from `since` to `readAt`.
 *
 * Ranges are downloaded at different blocks, so together they are not the state of any one block. However, a
 * store that has applied all these blocks has its own row for each key that they changed. It therefore reads
 * only unchanged keys from the synced state.
 */
export function isValidFor({ since, readAt }: StateSyncMarker, chain: StoreChain): boolean {
  return chain.first().number <= since.number && hasApplied(chain, readAt)
}

/**
 * Reports whether a block at which state was read is on the chain, and not in a gap.
 *
 * A block whose hash the store has pruned counts as applied. The store never prunes the hash of the block
 * that its own marker names, so a pruned block can only come from a peer's marker. That peer has checked the
 * block against the same finalized chain.
 */
export function hasApplied(chain: StoreChain, { number, hash }: BlockRef): boolean {
  const stored = chain.hashAt(number)
  if (stored === undefined) return number < chain.prunedBelow
  return stored === hash && !chain.isInGap(number)
}

/**
 * Reads the state sync marker, or returns undefined if state sync has not started.
 *
 * @throws Fault state-sync/format if this release cannot read the format
 */
export function readSyncMarker(tx: Pick<ReadTx, 'get'>): StateSyncMarker | undefined {
  const row = tx.get('meta', SYNC_MARKER_KEY)
  if (row === undefined) return undefined

  const from = new ByteReader(row.slice())
  const format = from.u8()
  if (format !== FORMAT)
    throw new Fault(
      'state-sync/format',
      `synced state has unsupported format ${format} (this release reads ${FORMAT}): run the release that wrote it, or remove the \`synced-state\` directory`,
    )

  const block = (): BlockRef => ({ number: from.u32(), hash: toHex(from.raw(32)) as BlockHash })
  return {
    since: block(),
    readAt: block(),
    next: from.sized(),
    packs: from.u32(),
    secondsLeft: from.u32(),
    joinFrom: Number(from.u64()),
    copyNumber: from.ended ? 0 : from.u32(),
    ...(!from.ended && { isVerified: from.u8() === 1 }),
  }
}

/** Writes the state sync marker in the current format. */
export function putSyncMarker(tx: WriteTx, marker: StateSyncMarker): void {
  tx.put('meta', SYNC_MARKER_KEY, encodeSyncMarker(marker))
}

export function encodeSyncMarker(marker: StateSyncMarker): Uint8Array {
  const out = new ByteWriter()
  out.u8(FORMAT)
  for (const { number, hash } of [marker.since, marker.readAt]) {
    out.u32(number)
    out.raw(fromHex(hash))
  }

  out.sized(marker.next)
  out.u32(marker.packs)
  out.u32(Math.min(0xffff_ffff, Math.ceil(marker.secondsLeft)))
  out.u64(BigInt(marker.joinFrom))
  out.u32(marker.copyNumber)
  if (marker.isVerified) out.u8(1)
  return out.done()
}
