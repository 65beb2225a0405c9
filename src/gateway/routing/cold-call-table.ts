/**
 * Learns which calls an on-demand replica serves, and which it hands over because they read keys that are not worth
 * fetching. The latter go straight to the complete replicas, apart from a few probes that show when this changes.
 *
 * A body is not parsed, so its kind is only a hint. A wrong one costs a detour, and never a wrong result.
 */
import { LRUCache } from 'lru-cache'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'

/** Callers choose the kinds. */
const KINDS_MAX = 4_096
/**
 * The weight of the newest request in a kind's share of calls that are handed over. A detour costs the complete replicas
 * nothing, and a replica warms up only on the calls that it gets, so one call that it serves outweighs several detours.
 */
const SMOOTHING = { rising: 1 / 8, falling: 1 / 2 }
const COLD_SHARE = 0.75
/** It is a prime, so that periodic traffic does not make every probe the same kind. */
const REQUESTS_PER_PROBE = 7
/** The fields of a call are in any order, so they are at either end of a body with long input. */
const END_BYTES = 256
const FIELDS = /"(?:method": ?"\w+|to": ?"0x[\da-f]{40}|(?:data|input)": ?"0x[\da-f]{8})/gi
const FIELDS_PER_CALL = 3

/** The share of calls that on-demand replicas have recently handed over, for each kind of body. */
export class ColdCallTable {
  readonly #shares = new LRUCache<string, number>({ max: KINDS_MAX })
  /** That of the kinds which were new, and the estimate for the next one. In a long tail, most are seen only once. */
  #newShare = 0
  #requests = 0

  /** Returns whether a body of this kind should be offered to the on-demand replicas. */
  suitsOnDemand(kind: string): boolean {
    const isCold = (this.#shares.get(kind) ?? this.#newShare) > COLD_SHARE
    return !isCold || ++this.#requests % REQUESTS_PER_PROBE === 0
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

/** Returns the method, contract and selector of a body's first call, and the body's order of size. */
export function kindOf(body: Uint8Array): string {
  const start = String.fromCharCode(...body.subarray(0, END_BYTES))
  const end = String.fromCharCode(...body.subarray(Math.max(END_BYTES, body.length - END_BYTES)))
  const fields = (start + end).match(FIELDS) ?? []
  return [Math.clz32(body.length), ...fields.slice(0, FIELDS_PER_CALL)].join()
}
