/**
 * Maintains the join point that this replica offers: a feed position from which a new replica can start, with
 * the head and the state of fork choice at that position (store/base-state/join-point.ts).
 *
 * The replica captures a *candidate* at its head, and keeps it in memory until that block is finalized. The
 * candidate then replaces the offered join point, which is stored in the database of state sync. An on-demand
 * replica does not wait for finality, and asks for a join point at the head instead.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { KeyValue, ReadTx } from '#base/io/storage/key-value.ts'
import { putSyncMarker } from '#store/base-state/sync-marker.ts'
import { encodeJoinPoint, type JoinPoint } from '#store/base-state/join-point.ts'
import { getParts, replaceParts } from '#store/parts.ts'
import { removedFrame } from '#store/progress/removed-blocks.ts'
import type { StoreView } from '#store/store-view.ts'
import { type Store, withView } from '#store/store.ts'
import { notReady } from '#replica/state-sync/store-reads.ts'

/**
 * The pause after each new join point. It starts short, while a cluster is being set up and replicas join,
 * and doubles.
 */
export const JOIN_POINT_INTERVAL = { minMs: 1_000, maxMs: 600_000 }
/** The key under which the offered join point is stored. */
const OFFERED = utf8('join point')

/**
 * Creates the function that updates the join point, to be called periodically once state sync is complete, or
 * while the store is based on a snapshot. That function does nothing while the store is moving to another
 * block in several transactions (`catchingUpTo`). It throws Fault store/*.
 */
export function createJoinPointUpdater(
  interval: typeof JOIN_POINT_INTERVAL,
  {
    store,
    copy,
    clock,
  }: { readonly store: Pick<Store, 'view'>; readonly copy: KeyValue; readonly clock: Clock },
): () => void {
  let candidate: JoinPoint | undefined
  const backoff = new Backoff(interval)
  let dueMs = clock.nowMs()

  return () =>
    withView(store, (storeView) => {
      if (clock.nowMs() < dueMs || storeView.catchingUpTo !== undefined) return

      // Take a new candidate if there is none, or if a reorg has removed its block.
      const mark = storeView.stateSyncMarker()
      const point = candidate
      if (point === undefined || !hasStayed(point.header, storeView)) {
        candidate = storeView.joinPoint()
        return
      }

      // Offer the candidate once its block is finalized. Write it to the database of state sync (`copy`) even
      // if the disk is low (`reserve`), and record its position in that database's progress marker.
      if (point.header.number > storeView.heads.finalized.number) return
      copy.write((tx) => {
        replaceParts(tx, 'side', OFFERED, encodeJoinPoint(point))
        if (mark !== undefined) putSyncMarker(tx, { ...mark, joinFrom: point.joined.position })
      }, 'reserve')
      candidate = undefined
      dueMs = clock.nowMs() + backoff.nextMs()
    })
}

/**
 * Checks that the block is canonical and was never reorged out: a new store cannot undo its first block, even
 * briefly.
 */
function hasStayed({ number, hash }: BlockRef, storeView: StoreView): boolean {
  return storeView.hashAt(number) === hash && removedFrame(storeView, hash) === undefined
}

/**
 * Returns the encoded join point at the head, for an on-demand replica. The result also has the highest block
 * up to which every block is proven (`verified`), and whether the head lacks trusted rules.
 *
 * @throws Fault state-sync/not-ready
 */
export function headPoint(storeView: StoreView): {
  point: Uint8Array
  verified: BlockRef
  isWithoutRules: boolean
} {
  const point = storeView.catchingUpTo === undefined && storeView.joinPoint()
  if (!point) throw notReady('replica has no join point at its head')

  const isWithoutRules = storeView.isWithoutRules(point.header.number)
  return { point: encodeJoinPoint(point), verified: storeView.heads.verified, isWithoutRules }
}

/**
 * Returns the encoded join point on offer. It does not read the store, so a replica that has lost its store
 * can start from its own join point.
 * @throws Fault state-sync/not-ready
 */
export function offeredJoinPoint(tx: ReadTx): Uint8Array {
  const point = getParts(tx, 'side', OFFERED)
  if (point !== undefined) return point
  throw notReady(
    'replica has no join point yet: state sync must complete and a later block must be finalized',
  )
}
