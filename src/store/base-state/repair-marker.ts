/**
 * The repair marker: the row that records whether the store's state can be trusted, and which copies of the base
 * state have been discarded because the state trie showed them to be wrong.
 */
import { utf8 } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'
import type { Status } from '#store/meta.ts'

export const REPAIR_KEY = utf8('repair')
const VERDICTS = ['trusted', 'wrongBase', 'wrongRows'] as const

export interface RepairMarker {
  /**
   * Unless the verdict is `trusted`, the state does not match its root, and readers skip the base state.
   * `wrongRows` means that a row of the store itself may be wrong, because replacing the base state has not helped.
   */
  readonly verdict: (typeof VERDICTS)[number]
  /** The attempts at a repair since the state last matched its root. */
  readonly attempts: number
  /** Synced state with a lower `copyNumber` has been discarded. */
  readonly copyNumberMin: number
}

/**
 * Reports whether the store's state may be served. A root does not say which value is wrong, so after a mismatch none
 * is served until the root matches again, not even on a new base.
 */
export function isTrusted({ verdict, attempts }: RepairMarker): boolean {
  return verdict === 'trusted' && attempts === 0
}

export function readRepairMarker(tx: Pick<ReadTx, 'get'>): RepairMarker {
  const row = tx.get('meta', REPAIR_KEY)
  if (row === undefined) return { verdict: 'trusted', attempts: 0, copyNumberMin: 0 }
  const from = new ByteReader(row)
  return { verdict: VERDICTS[from.u8()] ?? 'wrongBase', attempts: from.u32(), copyNumberMin: from.u32() }
}

export function updateRepairMarker(tx: WriteTx, status: Status, change: Partial<RepairMarker>): void {
  const before = readRepairMarker(tx)
  const after = { ...before, ...change }
  if (after.verdict !== before.verdict || isTrusted(after) !== isTrusted(before))
    status.repairedAt = status.heads.head.number
  putMarker(tx, after)
}

/** Records that a snapshot replaces the base state. Wrong rows of the store itself stay wrong. */
export function trustNewBase(tx: WriteTx): void {
  const marker = readRepairMarker(tx)
  if (marker.verdict === 'wrongBase')
    putMarker(tx, { ...marker, verdict: 'trusted', attempts: marker.attempts + 1 })
}

function putMarker(tx: WriteTx, { verdict, attempts, copyNumberMin }: RepairMarker): void {
  const out = new ByteWriter()
  out.u8(VERDICTS.indexOf(verdict))
  out.u32(attempts)
  out.u32(copyNumberMin)
  tx.put('meta', REPAIR_KEY, out.done())
}
