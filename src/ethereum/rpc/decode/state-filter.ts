/** Decodes the filter of `drover_getStateChanges` and of the `stateChanges` subscription (docs/develop/state-changes.md). */
import { exceeds } from '#ethereum/chain/client-settings.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { logFilter } from './filter.ts'
import { invalidArgument } from './geth-hex.ts'
import { isPlainObject } from './go-struct.ts'
import { type NumberSelector, storageKey } from './params.ts'

/** The keys that a caller wants, in lower case. An absent list matches every key. */
export interface StateFilter {
  readonly address?: readonly Hex[]
  /** Storage keys of 32 bytes. An empty list selects accounts only. */
  readonly slots?: readonly Hex[]
}

export interface StateQuery {
  readonly filter: StateFilter
  readonly from: NumberSelector | undefined
  readonly to: NumberSelector | undefined
}

const FIELDS = ['address', 'slots', 'fromBlock', 'toBlock']

/**
 * Decodes parameter `index`. Unlike a log filter it rejects unknown fields, because a misspelt one would select the
 * whole state.
 *
 * @throws RpcFailure if the filter is invalid
 */
export function stateQuery(value: unknown, index: number): StateQuery {
  if (!isPlainObject(value)) throw invalidArgument(index, 'expected a filter such as {"address": "0x…"}')

  const unknown = Object.keys(value).find((name) => !FIELDS.includes(name))
  if (unknown !== undefined)
    throw invalidArgument(
      index,
      `unknown field ${JSON.stringify(unknown.slice(0, 64))}: a filter of state changes has ${FIELDS.join(', ')}`,
    )

  const { where, addresses } = logFilter(value, index)
  const { slots = null } = value as { readonly slots?: unknown }
  if (slots !== null && !(Array.isArray(slots) && slots.every((slot) => /^0x/i.test(textOf(slot)))))
    throw invalidArgument(index, 'slots must be a list of hex storage keys, such as ["0x0"]')

  const { from, to } = where as Extract<typeof where, { kind: 'range' }>
  if ([from, to].some((end) => end?.kind === 'tag' && end.tag === 'pending'))
    throw invalidArgument(index, 'the pending block has no state changes: use "latest"')

  const filter = {
    ...(addresses.length > 0 && { address: sortedHex(addresses) }),
    ...(slots !== null && { slots: sortedHex((slots as string[]).map(storageKey)) }),
  }
  return { filter, from, to }
}

/**
 * Decodes the second parameter of the subscription, which is a query with the option `waiting`. That option
 * asks for a notice whenever events are delayed, and another when they have caught up.
 *
 * @throws RpcFailure if it is invalid
 */
export function stateOptions(value: unknown, index: number): StateQuery & { readonly wantsWaiting: boolean } {
  const { waiting = false, ...query } = Object(value) as { readonly waiting?: unknown }
  if (typeof waiting !== 'boolean') throw invalidArgument(index, 'waiting must be true or false')
  return { ...stateQuery(isPlainObject(value) ? query : value, index), wantsWaiting: waiting }
}

/**
 * Checks the filter's lists against the same limit as those of a log filter.
 *
 * @throws RpcFailure if a list exceeds it
 */
export function checkStateFilter({ address = [], slots = [] }: StateFilter, logQueryLimit: number): void {
  if (exceeds(Math.max(address.length, slots.length), logQueryLimit))
    throw failed(
      'server',
      `a filter may list ${logQueryLimit} addresses and as many slots: split it into several`,
    )
}

function textOf(value: unknown): string {
  return typeof value === 'string' ? value : ''
}

/** Converts keys to sorted hex without duplicates, so that equal filters have equal JSON. */
function sortedHex(keys: readonly Uint8Array[]): Hex[] {
  return [...new Set(keys.map((key) => toHex(key)))].sort()
}
