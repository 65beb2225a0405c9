/**
 * The newest head that this gateway's own replicas have, whether or not the group has leased it. Other gateways may
 * serve an earlier or a later one, so callers must never learn of it: it serves only reads of finalized blocks, whose
 * results are the same at every head (`finalized-reads.ts`).
 */
import type { Clock } from '#io/clock.ts'
import { bindTo, type HeadView } from '#gateway/head/head.ts'
import { type GroupHead, isLater } from '#gateway/head/leases/messages.ts'
import type { Entry } from '#gateway/head/machine/streams.ts'
import { Outages } from '#gateway/head/outages.ts'
import { createWaitQueue } from '#gateway/head/waits.ts'
import type { Feeds } from './feeds.ts'

export interface LocalHead extends HeadView {
  /** Wakes the requests that wait. Call it whenever the replicas may have changed. */
  changed(): void
}

interface Deps {
  /** Returns the head of the last lease, even if that has expired. */
  readonly leased: () => GroupHead | undefined
  /** Returns the head that this gateway would serve if it were standalone. */
  readonly own: () => GroupHead | undefined
  readonly feeds: Pick<Feeds, 'holders'>
  readonly clock: Clock
}

/** Creates the local head. It follows the replicas, because they soon prune the state of the last leased head. */
export function createLocalHead({ leased, own, feeds, clock }: Deps): LocalHead {
  const waits = createWaitQueue(clock)
  const outages = new Outages()
  let holders: readonly string[] = []
  const served = (): GroupHead | undefined => {
    const [last, newest] = [leased(), own()]
    const isAhead =
      last && newest && isLater(newest, last) && newest.finalized.number >= last.finalized.number
    return isAhead ? newest : last
  }
  const streams = (): readonly Entry[] => {
    const head = served()
    return head === undefined ? [] : feeds.holders(head)
  }
  return {
    served,
    bind: (_arrivedMs, minBlock) => bindTo(served(), minBlock, undefined),
    holders() {
      const now = streams().map(([address]) => address)
      if (now.join() !== holders.join()) holders = now
      return holders
    },
    outages,
    wait: waits.wait,
    watch: waits.watch,
    changed() {
      outages.update(streams(), clock.nowMs())
      waits.wake()
    },
  }
}
