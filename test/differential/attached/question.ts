/**
 * A query: a request about a chain that keeps growing during the test.
 *
 * The cluster receives it first, with the tags and numbers that users write, and reports its head in the
 * response. The archive then receives the same request, pinned to exactly that block.
 */
import type { Hex } from '#lib/bytes.ts'
import type { BlockName } from '#test/e2e/geth/attached/rig.ts'
import { Fields, fields } from '#test/differential/json-text.ts'
import type { Request } from '#test/differential/requests.ts'

export type Tag = 'latest' | 'safe' | 'finalized'

/** A block parameter: the block that it selects, and the form in which it is sent to the cluster. */
export class Place {
  readonly names: Tag | number | Hex
  readonly said: unknown

  constructor(names: Tag | number | Hex, said: unknown) {
    this.names = names
    this.said = said
  }
}

export interface Question {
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
export function asAsked({ method, params }: Question): Request {
  return { method, params: withPlaces(params, ({ said }) => said) }
}

/**
 * Returns the request for the archive, with each selector replaced by the block that the cluster resolved it
 * to. The request is unchanged if any selector resolves to no block.
 */
export function asPinned(question: Question, meaning: (place: Place) => BlockName | undefined): Request {
  const { method, params, about } = question
  const meant = new Map(placesOf(params).map((place) => [place, meaning(place)]))
  if ([...meant.values()].includes(undefined)) return asAsked(question)
  const blockOf = (place: Place): BlockName => meant.get(place) as BlockName
  if (about !== 'block')
    return { method, params: withPlaces(params, (place) => `0x${blockOf(place).number.toString(16)}`) }
  const byHash = BY_HASH[method]
  const takesHash = byHash !== undefined || method.includes('ByHash') || method.includes('ByBlockHash')
  const named = (place: Place): unknown =>
    takesHash ? blockOf(place).hash : fields({ blockHash: blockOf(place).hash })
  return { method: byHash ?? method, params: withPlaces(params, named) }
}

export function placesOf(value: unknown): Place[] {
  const found: Place[] = []
  withPlaces(value, (place) => found.push(place))
  return found
}

/** Replaces each selector in `value`. A block parameter can be omitted only at the end. */
function withPlaces(value: unknown, change: (place: Place) => unknown): unknown {
  if (value instanceof Place) return change(value)
  if (Array.isArray(value)) {
    const changed = value.map((each) => withPlaces(each, change))
    return changed.at(-1) === undefined ? changed.slice(0, -1) : changed
  }
  if (!(value instanceof Fields)) return value
  const entries = value.entries.map(([key, each]) => [key, withPlaces(each, change)] as const)
  return new Fields(entries.filter(([, each]) => each !== undefined))
}
