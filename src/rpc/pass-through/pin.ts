/**
 * Pins the block parameters of a pass-through call to the served chain.
 *
 * Tags and missing values become numbers, which every client accepts. The master then checks that the served head
 * is canonical on its client before and after the call, so a number means the same block there. A value that is
 * not understood here is left for the client to judge, and the call counts as unpinned.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { fieldNames, isPlainObject, nameOf } from '#rpc/decode/go-struct.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { BlockParam, PassThroughMethod } from './table.ts'

export interface ServedChain {
  readonly head: HeadContext
  /** Returns the number of the block with this hash or this transaction, if it is known without the client. */
  readonly numberOf?: (hash: BlockHash, by: BlockParam['by']) => number | undefined
}

export type Pinning =
  /** `isPinned` is false if the result may still depend on a block after the served head. */
  | { readonly kind: 'forward'; readonly params: unknown; readonly isPinned: boolean }
  /** The call selects block `number`, which is not served yet. `message` is geth's error for that. */
  | {
      readonly kind: 'beyondHead'
      readonly number: number
      readonly isByNumber: boolean
      readonly message: string
    }

const HASH = /^0x[\da-f]{64}$/i
const OLDER_TAGS: readonly unknown[] = ['safe', 'finalized', 'earliest']
const FILTER_END = /^(from|to)Block$/
const QUANTITY = /^0x[\da-f]{1,16}$/i

/** Rewrites the parameters of a call so that it reads only blocks up to the served head. */
export function pinParams(method: PassThroughMethod, params: unknown, chain: ServedChain): Pinning {
  const given = params ?? []
  if (!Array.isArray(given)) return { kind: 'forward', params, isPinned: false }
  const pinned: unknown[] = [...given]
  const selectors = method.blocks.flatMap((param) => selectorAt(param, pinned[param.index]) ?? [])
  let isPinned = method.readsHead !== true && (selectors.length > 0 || method.blocks.length === 0)
  for (const { param, value, replace } of selectors) {
    const isIgnored = param.ignoresTags === true && OLDER_TAGS.includes(value)
    const tagged = param.isHashOnly ? undefined : taggedNumber(isIgnored ? 'latest' : value, chain.head)
    const number = tagged ?? numberOf(value, param, chain)
    if (number === undefined) isPinned = false
    else if (number > chain.head.head.number)
      return {
        kind: 'beyondHead',
        number,
        isByNumber: !HASH.test(String(value)),
        message: notFound(value, param, number),
      }
    if (tagged !== undefined) pinned[param.index] = replace(pinned[param.index], quantityText(tagged))
  }
  return { kind: 'forward', params: Array.from(pinned, (value) => value ?? null), isPinned }
}

/** Returns the lowest number among the blocks that a call selects, or that of the served head. */
export function oldestSelected(
  method: PassThroughMethod,
  params: readonly unknown[],
  chain: ServedChain,
): number {
  const numbers = method.blocks.flatMap((param) => {
    const value = selectorAt(param, params[param.index])?.value
    return taggedNumber(value, chain.head) ?? numberOf(value, param, chain) ?? []
  })
  return Math.min(chain.head.head.number, ...numbers)
}

/**
 * Lists the blocks that a call names by number, or by the hash of a block or of a transaction.
 *
 * @returns undefined if the call names no block, has a tag, or may read the head
 */
export function selectedBlocks(
  method: PassThroughMethod,
  params: unknown,
): (number | { readonly hash: string; readonly by: BlockParam['by'] })[] | undefined {
  const selectors = selectorsOf(method, params) ?? []
  const blocks = selectors.flatMap(
    ({ param: { by }, value }): NonNullable<ReturnType<typeof selectedBlocks>> => {
      if (typeof value !== 'string') return []
      if (HASH.test(value)) return [{ hash: value.toLowerCase(), by }]
      return by === 'block' && QUANTITY.test(value) ? [Number(value)] : []
    },
  )
  return blocks.length > 0 && blocks.length === selectors.length ? blocks : undefined
}

/** Lists the values that select a call's blocks, with their defaults. Returns undefined if it may read other blocks. */
export function selectorsOf(
  method: PassThroughMethod,
  params: unknown,
): readonly Pick<Selector, 'param' | 'value'>[] | undefined {
  if (method.readsHead === true || !Array.isArray(params)) return undefined
  if (method.blocks.some((param) => hasOtherSpelling(param, params[param.index]))) return undefined
  return method.blocks.flatMap((param) => selectorAt(param, params[param.index]) ?? [])
}

/** Returns true if a block is selected by a key such as `ToBlock`, which only some decoders read as `toBlock`. */
function hasOtherSpelling({ field = 'blockNumber' }: BlockParam, parameter: unknown): boolean {
  const names = fieldNames(field, 'blockHash')
  return isPlainObject(parameter) && Object.keys(parameter).some((key) => (nameOf(names, key) ?? key) !== key)
}

/** A value that selects a block. */
interface Selector {
  readonly param: BlockParam
  readonly value: unknown
  /** Returns the parameter with the value replaced. */
  readonly replace: (parameter: unknown, value: string) => unknown
}

/** Returns undefined if the call leaves this selector out, and clients do not default it to a tag. */
function selectorAt(param: BlockParam, parameter: unknown): Selector | undefined {
  const { field, defaultsToLatest } = param
  // An object in place of a block is EIP-1898's. Nethermind takes a block in place of the others' objects.
  const isNested =
    field === undefined ? isPlainObject(parameter) : parameter == null || isPlainObject(parameter)
  if (!isNested) {
    const value = parameter ?? (defaultsToLatest ? 'latest' : undefined)
    const isAbsent = value === undefined || (field !== undefined && Array.isArray(value))
    return isAbsent ? undefined : { param, value, replace: (_, pinned) => pinned }
  }
  const name = field ?? 'blockNumber'
  const hashes = name === 'blockHash' || param.ignoresBlockHash ? [] : valuesOf(parameter, 'blockHash')
  const values = [...valuesOf(parameter, name), ...hashes]
  // Clients differ in which of several values counts, and in whether a call's context may have a hash.
  if (values.length > 1 || (hashes.length > 0 && field !== undefined && !FILTER_END.test(field)))
    return { param, value: parameter, replace: (same) => same }
  const value = values[0] ?? (defaultsToLatest ? 'latest' : undefined)
  const replace = (object: unknown, pinned: string): object => {
    const names = fieldNames(name)
    const others = Object.entries(object ?? {}).filter(([key]) => nameOf(names, key) === undefined)
    return Object.fromEntries([...others, [name, pinned]])
  }
  return value === undefined ? undefined : { param, value, replace }
}

/** Returns the values of a field that are set, in every spelling that Go accepts. */
function valuesOf(object: unknown, field: string): unknown[] {
  const names = fieldNames(field)
  return Object.entries(object ?? {})
    .filter(([key, value]) => value !== null && nameOf(names, key) !== undefined)
    .map(([, value]) => value)
}

function taggedNumber(value: unknown, { head, safe, finalized }: HeadContext): number | undefined {
  if (value === 'latest') return head.number
  const tagged = value === 'safe' ? safe : value === 'finalized' ? finalized : undefined
  // Block 0 stands for a tag that the client has not reported yet. It has its own error for that.
  return tagged?.number || undefined
}

function numberOf(value: unknown, { by }: BlockParam, chain: ServedChain): number | undefined {
  if (typeof value === 'string' && HASH.test(value))
    return chain.numberOf?.(value.toLowerCase() as BlockHash, by)
  if (by === 'transaction') return undefined
  if (value === 'earliest') return 0
  if (typeof value === 'string') return QUANTITY.test(value) ? Number(value) : undefined
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0 ? value : undefined
}

function notFound(value: unknown, { by }: BlockParam, number: number): string {
  if (by === 'transaction') return 'transaction not found'
  const text = String(value).toLowerCase()
  return `block ${HASH.test(text) ? text : `#${typeof value === 'string' ? BigInt(text) : number}`} not found`
}
