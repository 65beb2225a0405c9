/**
 * Distinguishes the calls of a request *body*, which is a single call or a batch, from the extra requests
 * that they cause at a node (P12 in docs/internals/promises.md).
 *
 * Without Drover, a node would get each call once. So a body may send each node as many requests as it has
 * calls. Any further request is an *extra* one, and the master limits the rate of those
 * (master/forwarding/extra-requests.ts). Counting them here covers retries, lookups, polls and derived calls
 * alike. A request that belongs to no body is always an extra one.
 */
import type { Link } from '#cluster/link/client.ts'

/** Counts the requests that one body has sent to each node. */
export class OwnCalls {
  readonly #count: number
  #sent: Map<Link, number> | undefined

  /** @param count the number of calls in the body */
  constructor(count: number) {
    this.#count = count
  }

  /**
   * Counts a request to this master's node. Returns false if it is an extra one, because the body has already
   * sent that node as many requests as it has calls.
   */
  take(master: Link): boolean {
    const sent = this.#sent?.get(master) ?? 0
    if (sent >= this.#count) return false

    this.#sent ??= new Map()
    this.#sent.set(master, sent + 1)
    return true
  }
}
