/**
 * Weighs the responses of several nodes to one call of a replica. That data does not exist, or is pruned, counts only
 * from a node at the feed's head, and only if no unheard node may keep more (docs/internals/routing.md#whose-verdict-counts).
 */
import { hasHead, keepsMore, lookupOf, oldestAt, type Read } from '#cluster/link/client-data.ts'
import type { ClientStatus, HistoryMark, MasterStatus } from '#cluster/link/codec/master-status.ts'
import { classifyError, isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import type { ErrorKind } from '#ethereum/rpc/dialect/error-table.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import type { Need } from '#ethereum/rpc/methods/need.ts'

export interface ClientResponse {
  readonly result?: unknown
  readonly error?: RpcError
  readonly errorKind?: ErrorKind
  readonly history?: HistoryMark
}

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
  /** Set once a node that could have known has responded. */
  #isHeard = false
  /** A result from a node that may have pruned the data. It counts only if all the others have responded. */
  #incomplete: unknown
  /** The last report that a node lacks the data. */
  #missing: Report | undefined

  /** @param statusOf returns the last status of a master, if there has been one */
  constructor(need: Need, statusOf: (address: string) => MasterStatus | undefined) {
    this.#need = need
    this.#statusOf = statusOf
  }

  /** Records a master's response. Returns true if no other node can improve on it. */
  add(address: string, { result, error, errorKind, history }: ClientResponse): boolean {
    const kind = error && (errorKind ?? classifyError(error))
    const { client, head } = this.#statusOf(address) ?? {}
    const isBehind = client !== undefined && (head ? !hasHead(client, head.head) : client.behind > 0)
    const isFound = result != null && history !== 'incomplete'
    this.#responded.add(address)
    if (isBehind && kind !== 'unsupported' && (!isFound || this.#need.isOpen)) return false
    this.#isHeard = true
    if (history === 'incomplete') this.#incomplete = result
    if (history === 'incomplete' || kind === 'unsupported') return false
    const isDenial = result === null || error?.message.includes('not found') === true
    if (!isDenial && !isMissingData(kind)) return true
    const read = isDenial && this.#need.named ? lookupOf(this.#need) : this.#need
    this.#missing = {
      result,
      client,
      read,
      isUnknownBlock: kind === 'unknownBlock' && read.named !== undefined,
    }
    return !isMissingData(kind) && oldestAt(client, read) === 0
  }

  /** Returns the result once no node has had a final one, or `unavailable` if one of these masters still may. */
  conclude(masters: readonly string[]): { readonly result: unknown } | 'unavailable' {
    const unheard = masters.filter((address) => !this.#responded.has(address))
    const incomplete = this.#incomplete
    // A list does not show what it lacks.
    if (incomplete !== undefined)
      return unheard.length > 0
        ? 'unavailable'
        : { result: Array.isArray(incomplete) ? undefined : incomplete }
    return !this.#isHeard || unheard.some((address) => this.#mayKeepMore(address))
      ? 'unavailable'
      : { result: this.#missing?.result }
  }

  #mayKeepMore(address: string): boolean {
    const missing = this.#missing
    const other = this.#statusOf(address)
    if (missing === undefined) return false
    if (missing.isUnknownBlock) return true
    if (oldestAt(missing.client, missing.read) === 0) return false
    return other === undefined || keepsMore(other.client, missing.client, missing.read)
  }
}
