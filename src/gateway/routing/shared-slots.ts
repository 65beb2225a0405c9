/**
 * Divides `--max-in-flight` and `--max-in-flight-per-caller` among a gateway's workers
 * (docs/reference/gateway-processes.md). A *slot* is the right to have one request in flight. Each worker can
 * always use an equal share, without asking. At each heartbeat, the main thread grants a busy worker what
 * the others leave unused, so that a single connection can reach the whole limit.
 *
 * A grant does not reduce the other workers' shares. If they start to use those, the limit is exceeded by
 * that much until the next heartbeats have reduced the grant, and the busy worker's requests have finished.
 */
import type { SlotUse } from '#ethereum/rpc/server/request-slots.ts'

/** A value for each caller by name, and for all callers together under `undefined`. */
type ByCaller<T> = ReadonlyMap<string | undefined, T>
/** The slots that a worker holds (`held`), and its requests that hold a slot or wait for one (`wanted`). */
export type SlotDemand = ByCaller<SlotUse>
/** How many slots a worker may use, for each limit of which it is granted more than its share. */
export type SlotGrants = ByCaller<number>

/** Returns one worker's share of a limit. */
export function shareOf(limit: number, workers: number): number {
  return Math.ceil(limit / workers)
}

/** Computes the grants in the main thread. Workers are identified by their index. */
export class SlotAllocator {
  readonly #workers = new Map<number, { demand: SlotDemand; grants?: SlotGrants }>()
  readonly #limits

  constructor(limits: Readonly<Record<'workers' | 'requestsInFlightMax' | 'callerRequestsMax', number>>) {
    this.#limits = limits
  }

  report(worker: number, demand: SlotDemand): void {
    this.#workers.set(worker, { ...this.#workers.get(worker), demand })
  }

  /**
   * Returns the grants that replace a worker's previous ones. A worker gets a grant for each limit of which
   * it wants more than half its share, provided that the other workers leave more than a share unused.
   */
  grant(worker: number): SlotGrants {
    const { workers, requestsInFlightMax, callerRequestsMax } = this.#limits
    const grants = new Map<string | undefined, number>()
    const own = this.#workers.get(worker)
    if (own === undefined) return grants

    for (const [caller, { held, wanted }] of own.demand) {
      const limit = caller === undefined ? requestsInFlightMax : callerRequestsMax
      const share = shareOf(limit, workers)
      const usesLittle = 2 * wanted <= share
      if (usesLittle) continue

      // Grant twice the current use. If requests are waiting, grant as much as possible: the gateway has
      // stopped reading from their caller, so its demand is unknown.
      const needed = wanted > held ? limit : 2 * held
      let unused = limit
      for (const other of this.#workers.values())
        if (other !== own)
          unused -= Math.max(other.demand.get(caller)?.held ?? 0, other.grants?.get(caller) ?? 0)
      if (unused > share) grants.set(caller, Math.min(needed, unused))
    }

    own.grants = grants
    return grants
  }

  workerExited(worker: number): void {
    this.#workers.delete(worker)
  }
}
