/**
 * A query: a request about a chain that keeps growing during the test.
 *
 * The cluster receives it first, with the tags and numbers that users write, and reports its head in the
 * response. The archive then receives the same request, pinned to exactly that block.
 */
import type { Hex } from '#base/lib/bytes.ts'
import type { BlockId } from '#test/e2e/geth/attached/rig.ts'
import { Fields, fields } from '#test/differential/json-text.ts'
import type { Request } from '#test/differential/requests.ts'

export type Tag = 'latest' | 'safe' | 'finalized'

/** A block parameter: the block that it selects, and the form in which it is sent to the cluster. */
export class BlockSelector {
  readonly names: Tag | number | Hex
  readonly param: unknown

  constructor(names: Tag | number | Hex, param: unknown) {
    this.names = names
    this.param = param
  }
}

export interface Query {
  readonly method: string
  /** May contain block selectors. */
  readonly params: readonly unknown[]
  /**
   * What the response depends on: a block and its ancestors, which the archive can find by hash; the whole
   * chain up to the head; or the head alone, which cannot be requested from the archive later.
   */
  readonly about: 'block' | 'chain' | 'head'
}

/** Maps methods that take a number or tag to their equivalents that take a hash. */
const BY_HASH: Readonly<Record<string, string>> = {
  debug_traceBlockByNumber: 'debug_traceBlockByHash',
  eth_getBlockByNumber: 'eth_getBlockByHash',
  eth_getHeaderByNumber: 'eth_getHeaderByHash',
  eth_getBlockTransactionCountByNumber: 'eth_getBlockTransactionCountByHash',
  eth_getTransactionByBlockNumberAndIndex: 'eth_getTransactionByBlockHashAndIndex',
  eth_getRawTransactionByBlockNumberAndIndex: 'eth_getRawTransactionByBlockHashAndIndex',
}

/** Returns the request as a user would write it. */
export function asSent({ method, params }: Query): Request {
  return { method, params: mapSelectors(params, ({ param }) => param) }
}

/**
 * Returns the request for the archive, with each selector replaced by the block that the cluster resolved it
 * to. The request is unchanged if any selector resolves to no block.
 */
export function asPinned(query: Query, resolve: (selector: BlockSelector) => BlockId | undefined): Request {
  const { method, params, about } = query
  const resolved = new Map(selectorsOf(params).map((selector) => [selector, resolve(selector)]))
  if ([...resolved.values()].includes(undefined)) return asSent(query)
  const blockOf = (selector: BlockSelector): BlockId => resolved.get(selector) as BlockId
  if (about !== 'block')
    return {
      method,
      params: mapSelectors(params, (selector) => `0x${blockOf(selector).number.toString(16)}`),
    }
  const byHash = BY_HASH[method]
  const takesHash = byHash !== undefined || method.includes('ByHash') || method.includes('ByBlockHash')
  const named = (selector: BlockSelector): unknown =>
    takesHash ? blockOf(selector).hash : fields({ blockHash: blockOf(selector).hash })
  return { method: byHash ?? method, params: mapSelectors(params, named) }
}

export function selectorsOf(value: unknown): BlockSelector[] {
  const found: BlockSelector[] = []
  mapSelectors(value, (selector) => found.push(selector))
  return found
}

/** Replaces each selector in `value`. A block parameter can be omitted only at the end. */
function mapSelectors(value: unknown, change: (selector: BlockSelector) => unknown): unknown {
  if (value instanceof BlockSelector) return change(value)
  if (Array.isArray(value)) {
    const changed = value.map((each) => mapSelectors(each, change))
    return changed.at(-1) === undefined ? changed.slice(0, -1) : changed
  }
  if (!(value instanceof Fields)) return value
  const entries = value.entries.map(([key, each]) => [key, mapSelectors(each, change)] as const)
  return new Fields(entries.filter(([, each]) => each !== undefined))
}
