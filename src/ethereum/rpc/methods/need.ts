/**
 * Works out a call's *need*: the kind of data and the blocks that it reads. Gateways route and pin by it,
 * replicas look up those blocks, and masters decide from it what they may cache (docs/internals/routing.md).
 *
 * It expects the parameters that will be sent (`toClientParams`). A value that is not understood here is left
 * for the server to validate, and the call then counts as one that may read any block.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { NeededPart } from '#ethereum/chain/part.ts'
import { fieldNames, isPlainObject, nameOf } from '#ethereum/rpc/decode/go-struct.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { hasTrait, methodOf } from './method-table.ts'
import type { BlockParam } from '#ethereum/rpc/pass-through/table.ts'
import type { BlockRange } from '#ethereum/rpc/server/size-errors.ts'

export interface Need {
  /** What a node must have retained. `receipts` includes logs. */
  readonly resource: 'blocks' | 'receipts' | 'state' | 'stateproofs'
  /** The blocks that the parameters select, including by default. */
  readonly blocks: readonly SelectedBlock[]
  /**
   * True if the call may also read blocks outside `blocks`: the server's own head, `pending`, or a block
   * whose selector is not understood.
   */
  readonly isOpen: boolean
  /** True if it reads the pending block, or nothing but the transaction pool. */
  readonly isPending: boolean
  /** Present if the numbers of all blocks that it reads are known. */
  readonly range: BlockRange | undefined
  /** Present if a single hash selects everything that the call reads. */
  readonly named: NamedHash | undefined
}

export interface SelectedBlock {
  readonly param: BlockParam
  readonly value: unknown
  readonly number?: number | undefined
  readonly named?: NamedHash
  /** Set if servers may resolve the value differently, so that it must be replaced with `number`. */
  readonly isTag?: true
}

export interface NamedHash {
  readonly hash: BlockHash
  readonly by: BlockParam['by']
}

/**
 * The knowledge with which tags and hashes are resolved. Without `head`, a call that has a tag gets `isOpen`.
 */
export interface KnownChain {
  readonly head?: Readonly<Record<'head' | 'safe' | 'finalized', { readonly number: number }>>
  readonly numberOf?: (named: NamedHash) => number | undefined
}

interface Call {
  readonly method: string
  readonly params?: unknown
}

const HASH = /^0x[\da-f]{64}$/i
const QUANTITY = /^0x[\da-f]{1,16}$/i
const OLDER_TAGS: readonly unknown[] = ['safe', 'finalized', 'earliest']
const FILTER_END = /^(from|to)Block$/
/** The namespaces in which even an unlisted method is about the server. */
const ABOUT_THE_SERVER = /^(net|web3|admin|rpc)_|^portable\./
const RESOURCES: Readonly<Record<string, Need['resource']>> = {
  headers: 'blocks',
  blocks: 'blocks',
  receipts: 'receipts',
  proofs: 'stateproofs',
}

/**
 * Describes what a call reads. It accepts any parameters, and a method that is in no table.
 *
 * @param blockParams the parameters that select a block, if they are not those in the method's row
 */
export function needOf(
  { method, params }: Call,
  chain: KnownChain = {},
  blockParams = methodOf(method)?.blocks ?? [],
): Need {
  const { data = ABOUT_THE_SERVER.test(method) ? 'server' : 'all' } = methodOf(method) ?? {}
  const list = params ?? []
  const blocks = Array.isArray(list) ? blockParams.flatMap((one) => select(one, list[one.index], chain)) : []

  // A call that selects no block may read any, unless it is only about the server, as `net_version` is.
  const hasUnresolvedBlock = blocks.some((one) => (one.number ?? one.named) === undefined)
  const mayReadAnyBlock = blocks.length === 0 ? data !== 'server' : hasUnresolvedBlock
  const isOpen = hasTrait(method, 'readsHead') || mayReadAnyBlock

  // If it is unknown which parameter selects the block, search all of them for `pending`, which has no other use.
  const selectors = blocks.length > 0 ? blocks.map(({ value }) => value) : list
  // A range or a single hash describes the call only if it reads nothing outside `blocks`.
  const first = isOpen ? undefined : blocks[0]

  return {
    resource: RESOURCES[data] ?? 'state',
    blocks,
    isOpen,
    isPending: data === 'pool' || (isOpen && JSON.stringify(selectors).includes('"pending"')),
    range: first && rangeOf(blocks),
    named: blocks.every(({ value }) => value === first?.value) ? first?.named : undefined,
  }
}

/**
 * Returns the part of the chain that a replica must store for a method. An unlisted method needs `all`.
 *
 * @param params those of a call, which may need more than its method usually does
 */
export function partReadBy(method: string, params?: unknown): NeededPart {
  // An `eth_callMany` at a transaction index also needs the block, because the transactions before that index
  // are replayed.
  const index: unknown = method === 'eth_callMany' && Array.isArray(params) && params[1]?.transactionIndex
  return typeof index === 'number' && index >= 0 ? 'all' : (methodOf(method)?.part ?? 'all')
}

/** Returns true if a call names each block that it reads by number or by hash, so that no head affects it. */
export function isExplicit({ isOpen, blocks }: Need): boolean {
  // Exclude an `earliest` that is not replaced with a number, because a server that has pruned blocks
  // resolves it to its own first block.
  return !isOpen && blocks.length > 0 && blocks.every((one) => one.value !== 'earliest' || one.isTag)
}

/**
 * Returns the first and the last block of a range query at a head, to check it against the limits on ranges.
 * If the start is unknown, it counts as block 0, and an unknown end counts as the head. A query by block
 * hash, or one that has no range, yields the single block 0.
 */
export function queriedRange(call: Call, head: NonNullable<KnownChain['head']>): BlockRange {
  const numberOf = ({ value, number }: SelectedBlock): number | undefined => {
    if (number !== undefined) return number
    if (value === 'pending') return head.head.number
    return OLDER_TAGS.includes(value) ? 0 : undefined
  }

  const { blocks, named } = needOf(call, { head })
  const ends = blocks.filter(({ param }) => param.field !== 'blockHash')
  const lacksStart = ends[0]?.param.field === 'toBlock'
  const hasRange = ends.length >= 2 || lacksStart
  if (named !== undefined || !hasRange) return { from: 0, to: 0 }

  const numbers = ends.map(numberOf)
  const [from = 0, to = head.head.number] = lacksStart ? [0, ...numbers] : numbers
  return { from, to }
}

/** Returns the parameters of a call with numbers in place of its tags, including those that it leaves out. */
export function withoutTags(params: unknown, { blocks }: Need): unknown {
  return blocks.reduce((list, { param, number = 0, isTag }) => {
    if (!isTag) return list
    const given = (list as unknown[] | undefined)?.[param.index]
    const value = quantityText(number)
    if (!isNested(param, given)) return withParam(list, param.index, value)

    // Replace every spelling of the field, such as `ToBlock` for `toBlock`, with one that has the number.
    const { field = 'blockNumber' } = param
    const names = fieldNames(field)
    const others = Object.entries(given ?? {}).filter(([key]) => nameOf(names, key) === undefined)
    return withParam(list, param.index, Object.fromEntries([...others, [field, value]]))
  }, params)
}

/** Returns a copy of a list of parameters in which one is replaced or added. Any gap is filled with null. */
export function withParam(params: unknown, index: number, value: unknown): unknown[] {
  const list = (params ?? []) as readonly unknown[]
  const length = Math.max(list.length, index + 1)
  return Array.from({ length }, (_, i) => (i === index ? value : (list[i] ?? null)))
}

/** Returns the range that spans these blocks, or undefined if the number of one is unknown. */
function rangeOf(blocks: readonly SelectedBlock[]): BlockRange | undefined {
  const numbers = blocks.flatMap(({ number }) => number ?? [])
  if (numbers.length < blocks.length) return undefined
  const lacksStart = blocks[0]?.param.field === 'toBlock'
  return { from: lacksStart ? 0 : Math.min(...numbers), to: Math.max(...numbers) }
}

/**
 * Returns the block that a parameter selects. Returns an empty list, for `flatMap`, if the call leaves the
 * block out and it has no default.
 */
function select(param: BlockParam, given: unknown, chain: KnownChain): SelectedBlock | [] {
  if (isNested(param, given)) return selectInObject(param, given, chain)

  const value = given ?? param.fallback
  const isListInPlaceOfObject = param.field !== undefined && Array.isArray(value)
  if (value === undefined || isListInPlaceOfObject) return []
  return resolve(param, value, chain)
}

/**
 * Like {@link select}, for a block in a field of an object, as in `{ "toBlock": "0x10" }`. If nodes may
 * disagree about which block the object selects, the result is unresolved: it has no number and no hash.
 */
function selectInObject(param: BlockParam, given: unknown, chain: KnownChain): SelectedBlock | [] {
  const { field, fallback } = param

  // Find the fields that select the block, under any spelling. A null under the exact name counts as absent.
  const names = fieldNames(field ?? 'blockNumber', 'blockHash')
  const entries = Object.entries(given ?? {}).filter(
    ([key, value]) => nameOf(names, key) && (value !== null || nameOf(names, key) !== key),
  )
  const [spelling, value = fallback] = entries[0] ?? []
  if (value === undefined) return []

  const block = resolve(param, value, chain)
  const name = spelling && nameOf(names, spelling)

  // Nodes differ in which of several values counts.
  if (entries.length > 1) return { param, value: given }

  // Nodes accept `blockHash` in place of another field in an EIP-1898 object or a filter, but differ in other
  // objects, such as the context of `eth_callMany`. A tag is not a valid hash anywhere.
  if (name === 'blockHash' && field !== 'blockHash') {
    const acceptsHash = field === undefined || FILTER_END.test(field)
    if (!acceptsHash || block.isTag) return { param, value: given }
  }

  // Nodes differ in whether they read `ToBlock` as `toBlock`. That does not matter for a tag, because
  // `withoutTags` rewrites it under the exact name.
  if (spelling !== name && !block.isTag) return { param, value: given }

  return block
}

/**
 * Returns true if the block is in a field of the parameter, as in a filter or an EIP-1898 object. A parameter
 * that should be an object may also be a plain block, because Nethermind accepts that.
 */
function isNested({ field }: BlockParam, given: unknown): boolean {
  return isPlainObject(given) || (field !== undefined && given == null)
}

/**
 * Resolves a hash, tag or number to a block number, as far as the known chain allows. `earliest` is always
 * block 0, but is marked for replacement only if it is the parameter's default.
 */
function resolve(param: BlockParam, value: unknown, { head, numberOf }: KnownChain): SelectedBlock {
  if (typeof value === 'string' && HASH.test(value)) {
    const named = { hash: value.toLowerCase() as BlockHash, by: param.by }
    return { param, value, named, number: numberOf?.(named) }
  }
  if (param.by === 'transaction' || param.isHashOnly) return { param, value }

  const tag = param.ignoresTags && OLDER_TAGS.includes(value) ? 'latest' : value
  if (tag === 'earliest') return { param, value, number: 0, ...(param.fallback === tag && { isTag: true }) }
  if (tag === 'latest' && head !== undefined) return { param, value, number: head.head.number, isTag: true }
  // Leave the tag unresolved if its number is 0, which means that the node has not reported it yet. The node
  // has its own error for that.
  if ((tag === 'safe' || tag === 'finalized') && head?.[tag].number)
    return { param, value, number: head[tag].number, isTag: true }

  const isNumber = typeof value === 'string' ? QUANTITY.test(value) : Number.isSafeInteger(value)
  return { param, value, number: isNumber && Number(value) >= 0 ? Number(value) : undefined }
}
