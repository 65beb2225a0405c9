/**
 * The *local head*: the newest head that this gateway's own replicas have, whether or not it is served.
 * Callers must never learn of it, so it is used only for reads whose results are the same at the served head
 * (`request/finalized-reads.ts`, `forward/earlier-head.ts`).
 */
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Entry } from './machine/streams.ts'
import { Outages } from './outages.ts'
import { createWaitQueue } from './waits.ts'

/**
 * Creates a `HeadView` of the local head. That is the interface through which a request gets its head
 * (`bind`), finds the replicas that have it (`holders`), and waits for either to change.
 *
 * @param served returns the local head
 * @param holdersOf returns the replicas that have a head, with one entry for each of their RPC threads
 * (*streams*)
 */
export function createLocalHead<H extends DecidedHead>(
  served: () => H | undefined,
  holdersOf: (head: H) => readonly Entry[],
  clock: Clock,
) {
  const waits = createWaitQueue(clock)
  const outages = new Outages()
  let holders: readonly string[] = []

  const streams = (): readonly Entry[] => {
    const head = served()
    return head === undefined ? [] : holdersOf(head)
  }

  return {
    served,
    bind: (_arrivedMs: number, minBlock: number) =>
      (served()?.head.number ?? -1) >= minBlock ? served() : undefined,
    holders(): readonly string[] {
      // Return the same array while the holders are the same.
      const current = streams().map(([address]) => address)
      if (current.join() !== holders.join()) holders = current
      return holders
    },
    outages,
    wait: waits.wait,
    watch: waits.watch,
    /** Wakes the requests that wait. Call it whenever the replicas may have changed. */
    changed(): void {
      outages.update(streams(), clock.nowMs())
      waits.wake()
    },
  }
}
