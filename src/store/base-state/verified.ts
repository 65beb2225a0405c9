/**
 * Records whether a store's state is *verified*, which means that it has matched a state root. Only verified
 * state is handed to members that cannot check it themselves.
 *
 * State is verified in one of two ways:
 * - By its source. That is a genesis, a snapshot that has had the full check (chunks/base-marker.ts), or a
 *   copy whose ranges were all proven or hashed before they were stored (sync-marker.ts).
 * - By a root check of the store. Its result names the base state that was checked, so it does not extend to
 *   a base state that replaces that one, whichever release replaces it.
 */
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import type { BaseMarker } from '#store/chunks/base-marker.ts'
import { isEnd } from './entries.ts'
import { isTrusted, readRepairMarker } from './repair-marker.ts'
import type { StateSyncMarker } from './sync-marker.ts'

export const VERIFIED_KEY = utf8('verified')

/** The store's own record, which overrules what the source of its state says. */
export type VerifiedMarker =
  /** A root check has passed while the store had the base state `baseId`. */
  | { readonly kind: 'verified'; readonly baseId: string }
  /** The store's own rows are in doubt, so only a root check can verify it. */
  | { readonly kind: 'unverified' }

/** The parts of a store view that describe its base state. */
export interface BaseView {
  readonly hasPartialState: boolean
  baseMarker(): BaseMarker | undefined
  stateSyncMarker(): StateSyncMarker | undefined
}

/** Reports whether the store has the full state, and that state is verified and has not been found wrong since. */
export function isVerified(tx: Pick<ReadTx, 'get'>, view: BaseView): boolean {
  const baseId = baseIdOf(view)
  const marker = readVerifiedMarker(tx)
  if (baseId === undefined || marker?.kind === 'unverified' || !isTrusted(readRepairMarker(tx))) return false

  if (marker?.baseId === baseId || !view.hasPartialState) return true
  return (view.baseMarker() ?? view.stateSyncMarker())?.isVerified === true
}

/** Identifies the store's base state. Returns undefined if the store lacks a part of the state. */
export function baseIdOf(view: BaseView): string | undefined {
  if (!view.hasPartialState) return 'none'

  const snapshot = view.baseMarker()
  if (snapshot !== undefined) return `snapshot ${snapshot.id}`

  const copy = view.stateSyncMarker()
  if (copy === undefined || !isEnd(copy.next)) return undefined
  return `copy ${copy.copyNumber} ${copy.since.hash} ${copy.readAt.hash} ${copy.packs}`
}

/** Reads the store's own record, or returns undefined if it has none. */
export function readVerifiedMarker(tx: Pick<ReadTx, 'get'>): VerifiedMarker | undefined {
  const row = tx.get('meta', VERIFIED_KEY)
  return row && (JSON.parse(fromUtf8(row)) as VerifiedMarker)
}

/** Replaces the store's own record. */
export function putVerifiedMarker(tx: WriteTx, marker: VerifiedMarker): void {
  tx.put('meta', VERIFIED_KEY, utf8(JSON.stringify(marker)))
}
