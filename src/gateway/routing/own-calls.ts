/**
 * Tells a body's own calls from the extra requests that they cause at a node (P12 in docs/internals/promises.md).
 *
 * Without Drover, a node would get each call once. So a body may send each node as many requests as it has calls,
 * and the master pays for any further one from its budget (master/forwarding/extra-requests.ts). Counting them here
 * covers retries, lookups, polls and derived calls alike, and a request without a body is always an extra one.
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

  /** Counts a request to this master's node, and returns false if the body has had all of its own there. */
  take(master: Link): boolean {
    const sent = this.#sent?.get(master) ?? 0
    if (sent >= this.#count) return false

    this.#sent ??= new Map()
    this.#sent.set(master, sent + 1)
    return true
  }
}
