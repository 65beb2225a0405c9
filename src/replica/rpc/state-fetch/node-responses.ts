/**
 * Combines the responses of several nodes to one call that a replica has sent through the masters.
 *
 * A node's response that data does not exist, or is pruned, is accepted only under two conditions. That node
 * must have reached the feed's head, and no node that has failed to respond may keep older data than it does
 * (docs/internals/routing.md#whose-verdict-counts).
 */
import { hasHead, keepsMore, lookupOf, oldestAt, type Read } from '#cluster/link/client-data.ts'
import type { ClientStatus, HistoryMark, MasterStatus } from '#cluster/link/codec/master-status.ts'
import { classifyError, isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import type { ErrorKind } from '#ethereum/rpc/dialect/error-table.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import type { Need } from '#ethereum/rpc/methods/need.ts'

/** A node's JSON-RPC response, with the fields that its master adds. */
export interface ClientResponse {
  readonly result?: unknown
  readonly error?: RpcError
  readonly errorKind?: ErrorKind
  readonly history?: HistoryMark
}

/** A node's response that it lacks the requested data. */
interface Report {
  readonly result: unknown
  readonly client: ClientStatus | undefined
  readonly read: Read
  /** Set if the hash may be that of a removed block, which only some nodes have ever seen. */
  readonly isUnknownBlock: boolean
}

export class NodeResponses {
  readonly #need: Need
  readonly #statusOf: (address: string) => MasterStatus | undefined
  readonly #responded = new Set<string>()
  /** Set once there is a response that the node's lag, if it has any, cannot have affected. */
  #hasCurrentResponse = false
  /** A result from a node that may have pruned some of the data. It is used only if all other masters have responded. */
  #incomplete: unknown
  /** The last report that a node lacks the data. */
  #missing: Report | undefined

  /**
   * @param need the blocks and data that the call reads
   * @param statusOf returns the last status of a master, if there has been one
   */
  constructor(need: Need, statusOf: (address: string) => MasterStatus | undefined) {
    this.#need = need
    this.#statusOf = statusOf
  }

  /**
   * Records a master's response. Returns true if it is final, which means that no other node can improve on it.
   *
   * These responses are not final:
   * - one that the node's lag may explain
   * - a result from which the node may have pruned some data
   * - an error that the node lacks the method, or lacks the data
   * - "not found" from a node that does not keep such data back to genesis
   */
  add(address: string, { result, error, errorKind, history }: ClientResponse): boolean {
    const kind = error && (errorKind ?? classifyError(error))
    const status = this.#statusOf(address)
    this.#responded.add(address)

    // Ignore a node that is behind if its lag may explain the response: it found nothing, or the call depends on
    // the head (`isOpen`). Lag never explains a missing method.
    const isFound = result != null && history !== 'incomplete'
    const mayDependOnLag = kind !== 'unsupported' && (!isFound || this.#need.isOpen)
    if (isBehind(status) && mayDependOnLag) return false
    this.#hasCurrentResponse = true

    if (history === 'incomplete') {
      this.#incomplete = result
      return false
    }
    if (kind === 'unsupported') return false

    const isNotFound = result === null || error?.message.includes('not found') === true
    if (!isNotFound && !isMissingData(kind)) return true

    // Record what the node lacks. If the call names a hash (`named`) that was not found, that is the block or
    // transaction itself, and not the data that the call would have read from it.
    const client = status?.client
    const read = isNotFound && this.#need.named ? lookupOf(this.#need) : this.#need
    this.#missing = {
      result,
      client,
      read,
      isUnknownBlock: kind === 'unknownBlock' && read.named !== undefined,
    }

    // Accept "not found" as final only if the oldest block for which the node keeps such data is the genesis.
    if (isMissingData(kind)) return false
    return oldestAt(client, read) === 0
  }

  /**
   * Returns the call's result if `add` has accepted no response as final. Returns `unavailable` if a master that has not
   * responded might have had a better one.
   */
  conclude(masters: readonly string[]): { readonly result: unknown } | 'unavailable' {
    const unresponsive = masters.filter((address) => !this.#responded.has(address))

    const incomplete = this.#incomplete
    if (incomplete !== undefined) {
      if (unresponsive.length > 0) return 'unavailable'
      // Drop an incomplete list, because its reader could not tell that entries are missing.
      return { result: Array.isArray(incomplete) ? undefined : incomplete }
    }

    if (!this.#hasCurrentResponse) return 'unavailable'
    if (unresponsive.some((address) => this.#mayKeepMore(address))) return 'unavailable'
    return { result: this.#missing?.result }
  }

  /** Returns true if this master's node may have the data that another node has reported as missing. */
  #mayKeepMore(address: string): boolean {
    const missing = this.#missing
    const other = this.#statusOf(address)

    if (missing === undefined) return false
    if (missing.isUnknownBlock) return true
    if (oldestAt(missing.client, missing.read) === 0) return false
    return other === undefined || keepsMore(other.client, missing.client, missing.read)
  }
}

/**
 * Returns true if a master's node lacks the feed's head. If the master knows no head, its own count of the
 * node's lag decides. Without a status, the node is assumed to be current.
 */
function isBehind(status: MasterStatus | undefined): boolean {
  if (status?.client === undefined) return false

  const { client, head } = status
  return head ? !hasHead(client, head.head) : client.behind > 0
}
