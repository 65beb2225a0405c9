/**
 * The repair marker: the row that records whether the store's state can be trusted, and which copies of the base
 * state have been discarded because the state did not match its root.
 */
import { utf8 } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'
import type { Status } from '#store/meta.ts'

export const REPAIR_KEY = utf8('repair')
const VERDICTS = ['trusted', 'wrongBase', 'wrongRows'] as const

export interface RepairMarker {
  /**
   * The diagnosis of the store's state. With any value but `trusted`, the state does not match its root, and
   * readers skip the base state. `wrongBase` means that the base state is suspected, and is to be replaced.
   * `wrongRows` means that a row of the store itself may be wrong, because replacing the base state has not
   * helped.
   */
  readonly verdict: (typeof VERDICTS)[number]
  /** The attempts at a repair since the state last matched its root. */
  readonly attempts: number
  /**
   * Each download of the full state gets a `copyNumber`. Copies with a number below this one have been
   * discarded.
   */
  readonly copyNumberMin: number
  /**
   * The first and the last block whose state nothing has compared with a root: those of a filled gap, or all up
   * to a restored snapshot that has not had the full check.
   */
  readonly unchecked?: { readonly from: number; readonly to: number } | undefined
}

/** Reports whether the store's state may be served: it is not known to be wrong, and awaits no root check. */
export function isTrusted(marker: RepairMarker): boolean {
  return !isUnderRepair(marker) && marker.unchecked === undefined
}

/**
 * Reports whether the state has failed to match its root. That does not show which value is wrong, so no state
 * is served until the root matches again, even if the base state has been replaced.
 */
export function isUnderRepair({ verdict, attempts }: RepairMarker): boolean {
  return verdict !== 'trusted' || attempts > 0
}

/** Reads the repair marker. A store without one is trusted. */
export function readRepairMarker(tx: Pick<ReadTx, 'get'>): RepairMarker {
  const row = tx.get('meta', REPAIR_KEY)
  if (row === undefined) return { verdict: 'trusted', attempts: 0, copyNumberMin: 0 }

  const from = new ByteReader(row)
  return {
    verdict: VERDICTS[from.u8()] ?? 'wrongBase',
    attempts: from.u32(),
    copyNumberMin: from.u32(),
    ...(!from.ended && { unchecked: { from: from.u32(), to: from.u32() } }),
  }
}

/**
 * Changes fields of the repair marker. If that changes the diagnosis, or begins or ends a repair, it
 * sets `status.repairedAt` to the head, which keeps readers from using the state of older blocks.
 */
export function updateRepairMarker(tx: WriteTx, status: Status, change: Partial<RepairMarker>): void {
  const before = readRepairMarker(tx)
  const after = { ...before, ...change }

  if (after.verdict !== before.verdict || isUnderRepair(after) !== isUnderRepair(before)) {
    status.repairedAt = status.heads.head.number
    status.sealed = undefined
  }
  putMarker(tx, after)
}

/** Adds blocks to those whose state must not be served until the store has checked its root. */
export function markUnchecked(tx: WriteTx, { from, to }: NonNullable<RepairMarker['unchecked']>): void {
  const marker = readRepairMarker(tx)
  putMarker(tx, { ...marker, unchecked: { from: Math.min(from, marker.unchecked?.from ?? from), to } })
}

/**
 * Records that a snapshot replaces a wrong base state, which counts as an attempt at a repair. It leaves
 * `wrongRows` as it is, because a new base does not correct the store's own rows.
 */
export function trustNewBase(tx: WriteTx): void {
  const marker = readRepairMarker(tx)
  if (marker.verdict === 'wrongBase')
    putMarker(tx, { ...marker, verdict: 'trusted', attempts: marker.attempts + 1 })
}

function putMarker(tx: WriteTx, { verdict, attempts, copyNumberMin, unchecked }: RepairMarker): void {
  const out = new ByteWriter()
  out.u8(VERDICTS.indexOf(verdict))
  out.u32(attempts)
  out.u32(copyNumberMin)
  if (unchecked !== undefined) {
    out.u32(unchecked.from)
    out.u32(unchecked.to)
  }
  tx.put('meta', REPAIR_KEY, out.done())
}
