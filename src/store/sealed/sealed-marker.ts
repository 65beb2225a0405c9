/**
 * The store's record of the sealed segments that it serves. The segments lie beside the store and outlive it. But
 * the record is a row, so that one commit both prunes a block's rows and shows the segment that has replaced them.
 */
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { fromHex, fromUtf8, equalBytes, utf8 } from '#base/lib/bytes.ts'
import type { SealedStatus, Status } from '#store/meta.ts'
import { getParts, replaceParts } from '#store/parts.ts'
import { readBlockHash } from '#store/rows/chain-rows.ts'
import { bottomOf, type Chain } from './segment.ts'

const SEALED_KEY = utf8('sealed')

export interface SealedUpdate {
  /** The segments to serve, which may be none. */
  readonly chain: Chain
  /** The start of the state history window. */
  readonly from: number
  /** True if values that were read from earlier segments may be wrong. */
  readonly isCorrection?: boolean | undefined
}

/** Replaces the record. It lists no segments if the chain's last block is not canonical. */
export function putSealed(tx: WriteTx, status: Status, { chain, from, isCorrection }: SealedUpdate): void {
  const top = chain.at(-1)?.last
  const stored = top && top.number <= status.heads.head.number ? readBlockHash(tx, top.number) : undefined
  const isCanonical = top !== undefined && stored !== undefined && equalBytes(stored, fromHex(top.hash))

  replaceParts(tx, 'meta', SEALED_KEY, utf8(JSON.stringify(isCanonical ? chain : [])))
  const version = status.sequence >>> 0
  status.sealed = isCanonical ? { from: Math.max(from, bottomOf(chain)), to: top.number, version } : undefined

  // Counting an undone block empties the caches of readers.
  if (isCorrection) status.diffLayers = { ...status.diffLayers, undone: (status.diffLayers.undone + 1) >>> 0 }
}

export function readSealedChain(tx: Pick<ReadTx, 'get'>): Chain {
  return JSON.parse(fromUtf8(getParts(tx, 'meta', SEALED_KEY) as Uint8Array))
}

/**
 * Returns the blocks whose state the segments add to the store, or undefined if they add none. They must reach the
 * store's own history, and a state is of use only with its block's header.
 */
export function sealedRange(status: Readonly<Status>, oldestHeader: number): SealedStatus | undefined {
  const { sealed, historyFrom, repairedAt } = status
  if (sealed === undefined || sealed.to < Math.max(historyFrom, repairedAt)) return undefined

  const from = Math.max(sealed.from, oldestHeader)
  return from <= sealed.to ? { ...sealed, from } : undefined
}
