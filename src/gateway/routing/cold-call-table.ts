/**
 * Learns which calls an on-demand replica serves, and which it hands over to a complete replica because they
 * read keys that are not worth fetching. The latter are *cold*. They go straight to the complete replicas,
 * apart from a few probes that detect when this changes.
 *
 * Calls are grouped into *kinds* by their size, method, contract and function selector. That is done without
 * parsing the request body, so a kind is only a hint. A wrong one costs an extra attempt, but never causes a
 * wrong result.
 */
import { LRUCache } from 'lru-cache'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'

/**
 * The number of kinds that are remembered. It needs a limit, because callers can create any number of them.
 */
const KINDS_MAX = 4_096
/**
 * The weight of the newest request in a kind's share of calls that are handed over. The share falls faster
 * than it rises, because a handover costs the complete replicas nothing, and a replica warms up only on the
 * calls that it gets.
 */
const SMOOTHING = { rising: 1 / 8, falling: 1 / 2 }
/** The share above which a kind counts as cold. */
const COLD_SHARE = 0.75
/**
 * One in this many cold requests is a probe. The number is prime, so that periodic traffic does not make
 * every probe the same kind.
 */
const REQUESTS_PER_PROBE = 7
/**
 * How much of each end of a body is searched. A call's fields are in any order, so they may precede or follow
 * a long input.
 */
const END_BYTES = 256
/** Matches a call's method, its contract and the selector in its input. */
const FIELDS = /"(?:method": ?"\w+|to": ?"0x[\da-f]{40}|(?:data|input)": ?"0x[\da-f]{8})/gi
const FIELDS_PER_CALL = 3

/** The share of calls that on-demand replicas have recently handed over, for each kind of body. */
export class ColdCallTable {
  readonly #shares = new LRUCache<string, number>({ max: KINDS_MAX })
  /**
   * The share among kinds that were seen for the first time. It is the estimate for the next new kind, which
   * matters because most kinds of a long tail are seen only once.
   */
  #newShare = 0
  #requests = 0

  /** Returns whether a body of this kind should be offered to the on-demand replicas. */
  suitsOnDemand(kind: string): boolean {
    const isCold = (this.#shares.get(kind) ?? this.#newShare) > COLD_SHARE
    if (!isCold) return true

    this.#requests++
    return this.#requests % REQUESTS_PER_PROBE === 0
  }

  /** Records the response of an on-demand replica. */
  record(kind: string, items: readonly ResponseItem[]): void {
    if (items.length === 0) return
    const handedOver = items.filter((item) => item.kind === 'forward' && item.reason === 'missing_state')

    const before = this.#shares.get(kind)
    const estimate = before ?? this.#newShare
    const change = handedOver.length / items.length - estimate
    const share = estimate + change * SMOOTHING[change > 0 ? 'rising' : 'falling']

    this.#shares.set(kind, share)
    if (before === undefined) this.#newShare = share
  }
}

/**
 * Returns the kind of a body: its size as a power of two, and the method, contract and selector of its first
 * call.
 */
export function kindOf(body: Uint8Array): string {
  const start = String.fromCharCode(...body.subarray(0, END_BYTES))
  const end = String.fromCharCode(...body.subarray(Math.max(END_BYTES, body.length - END_BYTES)))
  const fields = (start + end).match(FIELDS) ?? []
  return [Math.clz32(body.length), ...fields.slice(0, FIELDS_PER_CALL)].join()
}
