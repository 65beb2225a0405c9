/**
 * Keeps a join point for new replicas (state/base/join-point.ts). A candidate waits in memory until its head is final.
 * Then it replaces the one that is offered, which is stored with the copy.
 */
import { utf8 } from '#kernel/bytes.ts'
import type { Clock } from '#ports/clock.ts'
import type { KeyValue, ReadTx } from '#ports/storage/key-value.ts'
import { putMark } from '#state/base/copy-mark.ts'
import { encodeJoinPoint, type JoinPoint } from '#state/base/join-point.ts'
import { getParts, replaceParts } from '#state/parts.ts'
import type { Store } from '#state/store.ts'
import { withCopy } from '#roles/copying/steady.ts'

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
  let candidate: JoinPoint | undefined
  let dueMs = clock.nowMs()
  return () =>
    withCopy(store, (snapshot, mark) => {
      if (clock.nowMs() < dueMs) return
      const point = candidate
      if (point === undefined || snapshot.hashAt(point.header.number) !== point.header.hash) {
        candidate = snapshot.joinPoint()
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

export function offeredJoinPoint(tx: ReadTx): Uint8Array | undefined {
  return getParts(tx, 'side', OFFERED)
}
