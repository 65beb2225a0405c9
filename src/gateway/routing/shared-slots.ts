/**
 * Divides `--max-in-flight` and `--max-in-flight-per-caller` among a gateway's workers (docs/reference/gateway-processes.md). Each worker
 * can always use an equal share, without asking. At each heartbeat, the primary lends a busy worker what the others
 * leave unused, so that a single connection can reach the whole limit.
 *
 * A loan is not taken from the others' shares. If they start to use those, the limit is exceeded by that much until the
 * next heartbeats have reduced the loan and the borrower's requests have finished.
 */
import type { SlotUse } from '#ethereum/rpc/server/request-slots.ts'

/** A value for each caller by name, and for all callers together under `undefined`. */
type ByCaller<T> = ReadonlyMap<string | undefined, T>
export type SlotDemand = ByCaller<SlotUse>
/** The capacities that exceed a worker's share. */
export type SlotGrants = ByCaller<number>

/** Returns one worker's share of a limit. */
export function shareOf(limit: number, processes: number): number {
  return Math.ceil(limit / processes)
}

/** The primary's side. Workers are identified by their index. */
export class SlotAllocator {
  readonly #workers = new Map<number, { demand: SlotDemand; grants?: SlotGrants }>()
  readonly #limits

  constructor(limits: Readonly<Record<'processes' | 'requestsInFlightMax' | 'callerRequestsMax', number>>) {
    this.#limits = limits
  }

  report(worker: number, demand: SlotDemand): void {
    this.#workers.set(worker, { ...this.#workers.get(worker), demand })
  }

  /** Returns the grants that replace a worker's previous ones. */
  grant(worker: number): SlotGrants {
    const { processes, requestsInFlightMax, callerRequestsMax } = this.#limits
    const grants = new Map<string | undefined, number>()
    const own = this.#workers.get(worker)
    if (own === undefined) return grants
    for (const [caller, { held, wanted }] of own.demand) {
      const limit = caller === undefined ? requestsInFlightMax : callerRequestsMax
      const share = shareOf(limit, processes)
      if (2 * wanted <= share) continue
      // How much a waiting caller needs is unknown, because the gateway has stopped reading from it.
      const needed = wanted > held ? limit : 2 * held
      let left = limit
      for (const other of this.#workers.values())
        if (other !== own)
          left -= Math.max(other.demand.get(caller)?.held ?? 0, other.grants?.get(caller) ?? 0)
      if (left > share) grants.set(caller, Math.min(needed, left))
    }
    return (own.grants = grants)
  }

  workerExited(worker: number): void {
    this.#workers.delete(worker)
  }
}
