/**
 * The root check marker: the row with which a running replica resumes the recomputation of its state root
 * (replica/state-sync/repair/root-check.ts), and remembers the last result.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8, type Hex, utf8 } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { getParts, removeParts, replaceParts } from '#store/parts.ts'
import type { SavedStateRootBuilder } from '#store/trie/compute-root.ts'

const ROOT_CHECK_KEY = utf8('root-check')

/** Times are Unix times in milliseconds. */
export interface RootCheckMarker {
  /** Why a check is due. It remains until one has come to a result. */
  readonly cause?: 'weekly' | 'restart' | 'unverified' | 'accused' | 'untrusted' | undefined
  readonly pass?: RootCheckPass | undefined
  readonly passedAtMs?: number | undefined
  /** After a false accusation, the next one waits until this time. */
  readonly accusableAtMs?: number | undefined
  /** A restart from this time on causes a check. It is absent until the store has been used. */
  readonly restartCheckAtMs?: number | undefined
  /** Set if the last check has failed on this base state. */
  readonly failure?: { readonly baseId: string; readonly reason: string } | undefined
}

/** An unfinished pass over the state after `block`. `builder` has all keys below `next`. */
export interface RootCheckPass {
  readonly block: BlockRef
  /** Names the base state that the pass reads (verified.ts). */
  readonly baseId: string
  readonly startedAtMs: number
  readonly next: Hex
  readonly builder?: SavedStateRootBuilder | undefined
}

/** Reads the root check marker, which is empty if the store has never been checked. */
export function readRootCheckMarker(tx: Pick<ReadTx, 'get'>): RootCheckMarker {
  const row = getParts(tx, 'meta', ROOT_CHECK_KEY)
  return row === undefined ? {} : (JSON.parse(fromUtf8(row)) as RootCheckMarker)
}

/** Replaces the root check marker. */
export function putRootCheckMarker(tx: WriteTx, marker: RootCheckMarker): void {
  replaceParts(tx, 'meta', ROOT_CHECK_KEY, utf8(JSON.stringify(marker)))
}

/** Removes the root check marker. */
export function removeRootCheckMarker(tx: WriteTx): void {
  removeParts(tx, 'meta', ROOT_CHECK_KEY)
}
