/**
 * Keeps a join point for new replicas (store/base-state/join-point.ts). A candidate waits in memory until its head is final.
 * Then it replaces the one that is offered, which is stored with the copy.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { utf8 } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import type { KeyValue, ReadTx } from '#io/storage/key-value.ts'
import { putMark } from '#store/base-state/copy-mark.ts'
import { encodeJoinPoint, type JoinPoint } from '#store/base-state/join-point.ts'
import { getParts, replaceParts } from '#store/parts.ts'
import { removedFrame } from '#store/progress/removed-blocks.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Store } from '#store/store.ts'
import { notNow, trustIn, withCopy } from '#replica/state-sync/steady.ts'

const OFFERED = utf8('join point')

/** Returns one step, for a replica with a whole copy. @throws Fault copy/not-now, store/* from the step */
export function keepJoinPoints(
  everyMs: number,
  {
    store,
    copy,
    clock,
  }: { readonly store: Pick<Store, 'snapshot'>; readonly copy: KeyValue; readonly clock: Clock },
): () => void {
  let candidate: (JoinPoint & { readonly revision: number }) | undefined
  let dueMs = clock.nowMs()
  return () =>
    withCopy(store, (snapshot, mark) => {
      if (clock.nowMs() < dueMs) return
      const { revision, isInDoubt } = trustIn(snapshot)
      const point = candidate
      if (point?.revision !== revision || !hasStayed(point.header, snapshot)) {
        const fresh = isInDoubt ? undefined : snapshot.joinPoint()
        candidate = fresh && { ...fresh, revision }
        return
      }
      if (point.header.number > snapshot.heads.finalized.number) return
      copy.write((tx) => {
        replaceParts(tx, 'side', OFFERED, encodeJoinPoint(point))
        putMark(tx, { ...mark, joinFrom: point.joined.position })
      })
      candidate = undefined
      dueMs = clock.nowMs() + everyMs
    })
}

/** A new store cannot undo its first block, not even for a moment. */
function hasStayed({ number, hash }: BlockRef, snapshot: Snapshot): boolean {
  return snapshot.hashAt(number) === hash && removedFrame(snapshot, hash) === undefined
}

/**
 * Needs no store, so a replica that has lost its store can start from its own join point.
 * @throws Fault copy/not-now
 */
export function offeredJoinPoint(tx: ReadTx): Uint8Array {
  const point = getParts(tx, 'side', OFFERED)
  if (point !== undefined) return point
  throw notNow(
    'the replica has no join point yet: that needs the whole state, and a later block that is final',
  )
}
