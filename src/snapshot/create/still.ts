/** One block of a store that keeps moving. Each read is a short transaction, which first checks that the block still counts. */
import { describeBlock } from '#chain/block/block-ref.ts'
import { Fault } from '#lib/fault.ts'
import { decodeState } from '#feed/fork-choice/machine-state.ts'
import { isEnd } from '#store/base-state/entries.ts'
import type { JoinPoint } from '#store/base-state/join-point.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import { removedFrame } from '#store/progress/removed-blocks.ts'
import { branchesAt, planIn } from '#store/progress/switch-plan.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { inSnapshot, type Store } from '#store/store.ts'

export interface Still {
  readonly point: JoinPoint
  /** @throws Fault snapshot/moved */
  read<T>(read: (view: Snapshot) => T): T
}

/**
 * Uses the head, because a store has the feed machine's state only at its head.
 * @throws Fault snapshot/not-now
 */
export function stillOfHead(store: Pick<Store, 'snapshot'>): Still {
  const { point, revision } = inSnapshot(store, (view) => ({
    point: pointOf(view),
    revision: trustIn(view).revision,
  }))
  const { number, hash } = point.header
  return {
    point,
    read: (read) =>
      inSnapshot(store, (view) => {
        // Each transaction of a large switch leaves whole blocks, so the blocks below the switch can be read.
        const plan = planIn(view)
        if (view.catchingUpTo !== undefined && plan === undefined)
          throw moved('the replica is between two blocks')
        const willGo = plan !== undefined && branchesAt(plan) < number
        // A new store cannot undo its first block, not even for a moment.
        if (willGo || view.hashAt(number) !== hash || removedFrame(view, hash) !== undefined)
          throw moved(`block ${describeBlock(point.header)} was reorganised`)
        if (trustIn(view).revision !== revision) throw moved('a master was fenced')
        return read(view)
      }),
  }
}

function pointOf(view: Snapshot): JoinPoint {
  if (view.holds !== 'all')
    throw new Fault(
      'store/part',
      `a store of --serve ${view.holds} is not whole: take the snapshot of another replica`,
    )
  if (view.machine() === undefined)
    throw notNow('the store has not read a feed: give the --datadir of a replica')
  if (view.catchingUpTo !== undefined) throw notNow('the replica is catching up')
  const { dispute, voidFrom } = trustIn(view)
  if (dispute !== undefined || voidFrom !== undefined) throw notNow('masters dispute a block')
  const copied = view.copied()
  if (view.hasHoles && !view.baseMark() && !(copied && isEnd(copied.next)))
    throw notNow('the replica does not have the whole state: let it finish with --state-sync or --state-from')
  const point = view.joinPoint()
  if (point === undefined) throw notNow('the store has too many blocks beside its chain')
  return point
}

export function trustIn(view: Snapshot) {
  return decodeState(decodeFeedProgress(view.machine() as Uint8Array).machine).state
}

export function notNow(why: string): Fault {
  return new Fault('snapshot/not-now', `no snapshot can be taken now: ${why}`)
}

export function moved(why: string): Fault {
  return new Fault('snapshot/moved', `the snapshot was given up: ${why}`)
}
